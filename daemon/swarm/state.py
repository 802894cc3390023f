"""What a node writes down of its membership besides its certificates: `state.json`, and the mark of a membership that
is half made.

The directory of a membership is never removed because a file is missing. Only what carries the mark is: `init` and
`join` write it before anything else and take it away when the membership counts, `leave` writes it before it removes
anything.
"""

import logging
import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from base import decoding
from base.atomicfile import sync_directory, write_durably
from base.mirroredfile import MirroredFile, set_aside

log = logging.getLogger(__name__)

STATE_FILE = "state.json"
STATE_MODE = 0o644
MARK = "entering"


class NodeState(msgspec.Struct, frozen=True, kw_only=True):
    """`<data-root>/swarm/state.json`."""

    listen_addr: str
    advertise_addr: str
    remote_managers: list[str] = []
    """Where to ask first after a restart, or for promotion."""
    requested_listen: str = msgspec.field(name="listen_asked", default="")
    requested_advertise: str = msgspec.field(name="advertise_asked", default="")
    """As the user wrote them: an interface's name, and nothing, are looked up again at each start."""
    advertise_local: bool = False
    """The advertised address was this host's own, not one that others translate."""
    data_path_addr: str = ""
    """Where others send this node's overlay traffic, if not where it is reached otherwise."""
    default_advertise: str = ""
    """The daemon's setting of that time: another one at a later start moves the node."""
    moved_from: str = ""
    """A manager's advertised address before it changed, until the manager has started at the new one. A manager that
    still answers there has not moved: this host is its clone."""


def _state_file(directory: Path) -> MirroredFile:
    return MirroredFile(directory / STATE_FILE, directory / f"{STATE_FILE}.copy")


def write_state(directory: Path, state: NodeState) -> None:
    """Replace state.json and its mirror copy; durable on return."""
    _state_file(directory).write(msgspec.json.encode(state), STATE_MODE)


def read_state(directory: Path) -> NodeState | None:
    """None when this node is in no swarm, or neither copy can be read."""
    return next((state for _, state in _iter_readable_states(directory)), None)


def repair_state(directory: Path) -> None:
    """Have both copies be the one that can be read, or neither be there: what can't be read is set aside."""
    file = _state_file(directory)
    for content, _ in _iter_readable_states(directory):
        file.repair(content, STATE_MODE)
        return
    for path in file:
        if path.exists():
            log.warning("set aside an unreadable file file=%s kept=%s", path, set_aside(path).name)


def _iter_readable_states(directory: Path) -> Iterator[tuple[bytes, NodeState]]:
    for content in _state_file(directory).contents():
        with suppress(msgspec.MsgspecError):
            yield content, decoding.from_json(content, NodeState)


def is_member(directory: Path) -> bool:
    """Whether this node is in a swarm, judging by file names alone."""
    return _state_file(directory).there


def holds_anything(directory: Path) -> bool:
    """Whether any file is there: of a node in no swarm there is none."""
    return any(not path.is_dir() for path in directory.rglob("*"))


def begin_membership(directory: Path) -> None:
    """Make the directory of a new membership. Until `commit_membership` a restart removes it again."""
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_durably(directory / MARK, b"")


def is_half_made(directory: Path) -> bool:
    return (directory / MARK).exists()


def commit_membership(directory: Path) -> None:
    """The membership counts from here on. Durable on return."""
    (directory / MARK).unlink(missing_ok=True)
    sync_directory(directory)


def remove(directory: Path, rescue: Callable[[Path], None] | None = None) -> None:
    """Remove a membership. A crash in the middle leaves the mark, so that the next start goes on.

    `rescue` first moves out of the directory what must be kept.
    """
    if not directory.exists():
        return
    with suppress(OSError):  # a disk that is full is no reason to keep all of it
        begin_membership(directory)
    _state_file(directory).remove()
    if rescue is not None:
        rescue(directory)
    for path in directory.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.name != MARK:
            path.unlink()
    shutil.rmtree(directory)
