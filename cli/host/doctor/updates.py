"""Installed updates that are not in effect yet."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from base import interpreter
from base.hostsocket import DOCKER
from base.oldcode import replaced_files
from base.programs import ProgramError, run_program
from cli.host.doctor.findings import Finding, warning
from cli.rebootcheck import NEEDS_REBOOT

CHECK_S = 10.0
NAMED_MAX = 3
DAEMON, MONITORS, HTTP_PROXY = "shoald", "container monitors", "a process of the HTTP proxy"
_HELPERS = {
    "/engine/runtime/zygote.py": MONITORS,
    "/networks/proxy/main.py": "the userland proxy",
    "/networks/kernel/nfthelper.py": DAEMON,
    "/base/unprivileged_main.py": DAEMON,
}
"""By the end of an argument. A helper that each new daemon replaces counts as the daemon."""
_RESTART = (
    f"sudo systemctl restart shoald. Containers keep running; a manager with autolock needs {DOCKER} swarm unlock"
)
_HINTS = {
    MONITORS: "they accept no network connections. To replace them, run shoal node reboot",
    HTTP_PROXY: "unless shoal http shows an error, a new process takes over, and this one finishes its connections",
}


def check(daemon: int, exec_root: Path) -> list[Finding]:
    """`daemon`: its process ID, or 0. Blocking."""
    findings = list(diagnose(old_code(daemon, exec_root)))
    with suppress(ProgramError):
        run_program(["/bin/sh", "-c", NEEDS_REBOOT], timeout_s=CHECK_S)
        findings.append(warning("host", "installed updates need a reboot", "shoal node reboot --if-required"))
    return findings


def old_code(daemon: int, exec_root: Path) -> dict[str, set[str]]:
    """The replaced files that Shoal's processes still run, by the kind of process."""
    outdated: dict[str, set[str]] = {}
    for process in Path("/proc").glob("[0-9]*"):
        pid = int(process.name)
        with suppress(OSError):  # it has ended
            kind = DAEMON if pid == daemon else _helper_kind(process, exec_root)
            files = replaced_files(pid) if kind else set()
            if kind == MONITORS:
                # Each upgrade of the package replaces its Python, and monitors are meant to outlive an upgrade.
                files = {file for file in files if not Path(file).is_relative_to(interpreter.ROOT)}
            if files:
                outdated.setdefault(kind, set()).update(files)
    return outdated


def _helper_kind(process: Path, exec_root: Path) -> str:
    if os.readlink(process / "ns/pid") != os.readlink("/proc/self/ns/pid"):  # in a container
        return ""
    for argument in (process / "cmdline").read_text(errors="replace").split("\0"):
        if argument.startswith(f"{exec_root}/") and argument.endswith("/haproxy.cfg"):
            return HTTP_PROXY
        for ending, kind in _HELPERS.items():
            if argument.endswith(ending):
                return kind
    return ""


def diagnose(replaced: Mapping[str, set[str]]) -> Iterator[Finding]:
    for kind, files in sorted(replaced.items()):
        names = ", ".join(os.path.basename(path) for path in sorted(files)[:NAMED_MAX])
        if len(files) > NAMED_MAX:
            names += f" and {len(files) - NAMED_MAX} more"
        yield warning("updates", f"the update of {names} has not reached {kind}", _HINTS.get(kind, _RESTART))
