"""The kernel's settings of networks."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

NET = Path("/proc/sys/net")
"""The files below belong to the network namespace of the thread that opens them."""


def write_sysctl(path: str, value: str) -> None:
    """Write /proc/sys/net/`path` of the calling thread's namespace, unless the file has this value already."""
    file = NET / path
    if file.read_text().strip() != value:
        file.write_text(value)


def find_differing(wanted: Mapping[str, str]) -> dict[str, str]:
    """Those of the settings that have another value now. Both are by path, as for `write_sysctl`."""
    differing = {}
    for path, value in wanted.items():
        with suppress(FileNotFoundError):  # its link or its module is gone
            if (NET / path).read_text().strip() != value:
                differing[path] = value
    return differing
