"""A 32-bit host is refused at the start."""

import subprocess
import sys
from pathlib import Path

import pytest

from api.rules.specs.architectures import why_unsupported


@pytest.mark.parametrize(
    ("machine", "bits", "reason"),
    [("armv7l", 32, "32-bit system"), ("i686", 32, "32-bit system"), ("aarch64", 32, "32-bit programs on a 64-bit")],
)
def test_a_32_bit_host_is_refused_with_the_reason(machine: str, bits: int, reason: str) -> None:
    assert reason in why_unsupported(machine, bits)


def test_64_bit_hosts_are_accepted() -> None:
    assert [why_unsupported(machine, 64) for machine in ("x86_64", "aarch64")] == ["", ""]


def test_the_daemon_stops_before_it_writes_anything(tmp_path: Path) -> None:
    (tmp_path / "file").touch()  # without the check, the daemon still could not start there
    command = ["linux32", sys.executable, "-m", "daemon.main", "--data-root", str(tmp_path / "file/lib")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1
    assert done.stderr.startswith("shoald: this host is a 32-bit system")
