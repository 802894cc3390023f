"""Programs and files on the lab's nodes."""

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.peers.isolation import PRIVATE_DIRECTORIES
from benchmarks.peers.system import TIMEOUT_S
from lab import hosts
from lab.lab import Lab
from lab.paths import NEWEST, LabError, newer_environment
from lab.wait import until

Argument = str | Path


def run(lab: Lab, node: str, *argv: Argument) -> str:
    """Run a command and return its output. Raises LabError."""
    command = ["timeout", str(TIMEOUT_S), *map(str, argv)]
    return hosts.run_in(lab.name, lab.host(node), command, env=_environment())


def start(lab: Lab, node: str, *argv: Argument) -> None:
    """Start a daemon. It ends with the lab."""
    hosts.start_in(lab.name, lab.host(node), [*map(str, argv)], env=_environment())


def outside(lab: Lab, node: str, path: str) -> Path:
    """The machine's path of a file in the node's /var/lib."""
    return hosts.host_lib(lab.name, node) / Path(path).relative_to("/var/lib")


def write(lab: Lab, node: str, path: str, text: str) -> str:
    """Write a file in the node's /var/lib, and return `path`."""
    file = outside(lab, node, path)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return path


def on_each(nodes: Iterable[str], action: Callable[[str], object]) -> None:
    """Run an action for all nodes at the same time."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, nodes))


def wait(condition: Callable[[], object], what: str) -> None:
    """Wait for a true value. A command that fails counts as false, and its last error is reported at the deadline."""
    last = ""

    def look() -> bool:
        nonlocal last
        try:
            return bool(condition())
        except LabError as error:
            last = f"; last error: {error}"
            return False

    try:
        until(look, timeout_s=TIMEOUT_S, what=what, interval_s=0.1)
    except LabError as error:
        raise LabError(f"{error}{last}") from None


def _environment() -> dict[str, str]:
    return newer_environment(NEWEST) | PRIVATE_DIRECTORIES | {"CHECKPOINT_DISABLE": "1"}  # Nomad's update check
