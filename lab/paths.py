"""Paths of labs and of the programs that labs use.

Invariant: every path of a lab lies below `run_dir(name)`, `disk_dir(name)` or the cgroup `CGROUP/<name>`. So `down` can
remove everything, however far `up` came.
"""

import contextlib
import os
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TOOLS = ROOT / ".tools"
NEWER = TOOLS / "newer"
"""Docker's programs of Debian's next release."""
NEWEST = TOOLS / "newest"
"""Docker's programs of Debian's unstable release, if `script/bootstrap --newest` could have them."""
HTTP_TOOLS = TOOLS / "http/launchers"
"""haproxy, pebble and wrk of Debian 12. Engines on lab hosts find this haproxy."""
NEWER_HTTP_TOOLS = TOOLS / "newer-http/launchers"
"""haproxy of Debian 13."""
KEEPALIVED = TOOLS / "keepalived/launchers/keepalived"
NEWER_RSYNC = TOOLS / "newer-rsync/launchers"
"""rsync of Debian 13."""
WIREGUARD_TOOLS = TOOLS / "wireguard/launchers"
"""Debian 13's `wg` and `wireguard-go`."""
XFS_TOOLS = TOOLS / "xfs/launchers"
VENV_BIN = Path(sys.prefix) / "bin"

# Unix socket paths stay under 108 bytes: keep these short.
RUN = Path("/run/shoal-lab")
DISK = Path(os.environ.get("SHOAL_LAB_DISK", "/var/lib/shoal-lab"))
CGROUP = "shoal-lab"
PARENT_TRIES = 20


class LabError(Exception):
    """Something the person at the keyboard can understand and act upon."""


def run_dir(lab: str) -> Path:
    """State file, sockets and each host's /run; gone after a reboot, as the lab is."""
    return RUN / lab


def disk_dir(lab: str) -> Path:
    """Each host's /var/lib and logs; survives the power loss of a host, not `lab down`."""
    return DISK / lab


def program(name: str) -> Path:
    """Path of a program: installed on the machine, or else unpacked in .tools. Raises LabError if there is neither."""
    found = shutil.which(name) or shutil.which(name, path=str(TOOLS / "bin"))
    if found is None:
        raise LabError(f"{name} not found: run script/bootstrap --test")
    return Path(found)


def tool(name: str) -> Path:
    """Path of a program in .tools, even if the machine has it installed (in another version)."""
    path = TOOLS / "bin" / name
    if not path.exists():
        raise LabError(f"{path} is missing: run script/bootstrap --test")
    return path


def newer(name: str) -> Path:
    """Path of a program of today's Docker: docker, dockerd, containerd."""
    for directory in ("usr/bin", "usr/sbin"):
        if (path := NEWER / directory / name).exists():
            return path
    raise LabError(f"{name} is not in {NEWER}: run script/bootstrap --test")


def newest(name: str) -> Path:
    """As `newer`, of the newest Docker with a tested API. Raises LabError if Debian has it no longer."""
    for directory in ("usr/bin", "usr/sbin"):
        if (path := NEWEST / directory / name).exists():
            return path
    raise LabError(f"{name} is not in {NEWEST}: run script/bootstrap --newest")


def tool_environment() -> dict[str, str]:
    """Environment in which the programs of .tools find each other and their libraries."""
    libraries = [str(path) for top in ("usr/lib", "lib") for path in sorted((TOOLS / "root" / top).glob("*-linux-gnu"))]
    plugins = next((TOOLS / "root/usr/lib").glob("*-linux-gnu/xtables"), None)
    environment = {
        "PATH": f"{TOOLS / 'bin'}:{base_environment()['PATH']}",
        "LD_LIBRARY_PATH": ":".join(libraries),
    }
    if plugins is not None:
        environment["XTABLES_LIBDIR"] = str(plugins)
    return environment


def newer_environment(programs: Path = NEWER) -> dict[str, str]:
    """As `tool_environment`, with the programs of a later Docker first."""
    environment = tool_environment()
    return environment | {"PATH": f"{programs / 'usr/sbin'}:{programs / 'usr/bin'}:{environment['PATH']}"}


def base_environment() -> dict[str, str]:
    """The part of the caller's environment that a host inherits: no proxies, and of the DOCKER_* settings only the API
    version."""
    path = os.environ.get("PATH", "/usr/bin:/bin")
    for directory in ("/usr/local/sbin", "/usr/sbin", "/sbin"):
        if directory not in path.split(":"):
            path += f":{directory}"
    return {
        "PATH": path,
        "HOME": os.environ.get("HOME", "/root"),
        "TERM": os.environ.get("TERM", "dumb"),
        "LANG": os.environ.get("LANG", "C.UTF-8"),
        **{name: os.environ[name] for name in ("DOCKER_API_VERSION",) if name in os.environ},
    }


def make_directory(directory: Path) -> None:
    """Make a directory and its parents. Another lab that ends may remove the shared parents at the same time."""
    for _ in range(PARENT_TRIES):
        with contextlib.suppress(FileNotFoundError):
            directory.mkdir(parents=True, exist_ok=True, mode=0o755)
            return
    directory.mkdir(parents=True, exist_ok=True, mode=0o755)
