"""Programs and files on the lab's nodes."""

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from benchmarks.peers.isolation import PRIVATE_DIRECTORIES
from benchmarks.peers.system import TIMEOUT_S
from lab import hosts
from lab.lab import Lab
from lab.paths import NEWEST, LabError, newer_environment
from lab.wait import until

Argument = str | Path
_cancelled = threading.Event()
"""Ends the waits in the other threads of `on_each` after a failure or Ctrl-C."""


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
    pool = ThreadPoolExecutor()
    try:
        for done in as_completed([pool.submit(action, node) for node in nodes]):
            done.result()
    finally:
        _cancelled.set()
        pool.shutdown()
        _cancelled.clear()


def wait(condition: Callable[[], object], what: str) -> None:
    """Wait for a true value. A command that fails counts as false, and its last error is reported at the deadline."""
    last = ""

    def look() -> bool:
        nonlocal last
        if _cancelled.is_set():
            raise LabError(f"cancelled while waiting for {what}")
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
