"""Raft logs that are set aside. A log is never deleted: it may hold the only copy of a swarm's state.

`raft.db.unused-<time>` keeps its other files under the same prefix, with the keys that open it (`.keys`) and, under
autolock, the lock file that opens those keys (`.lock`). So it is protected as the live log was. Every call blocks.
"""

import logging
import os
from collections.abc import Iterable
from pathlib import Path

from base.atomicfile import sync_directory, write_durably
from base.mirroredfile import MirroredFile, aside_name
from ca.autolock import FILE as LOCK_FILE
from ca.autolock import KeySealer
from manager.cluster import raftkeys
from manager.cluster.logfiles import ASIDE_PATTERN, CERTIFICATES, KEYS, LOCK, LOG_FILE, PARTS, logs_set_aside

log = logging.getLogger(__name__)


def set_aside(state_dir: Path) -> None:
    """Rename the log, if there is one. Durable on return."""
    path = state_dir / LOG_FILE
    parts = [part for part in PARTS if _path_with_suffix(path, part).exists()]
    if not parts:
        return
    aside = _free_name(state_dir)
    for name, suffix in ((raftkeys.FILE, KEYS), (LOCK_FILE, LOCK)):
        _link_or_copy(MirroredFile.beside(state_dir / CERTIFICATES, name), _path_with_suffix(aside, suffix))
    # The database goes first: without the other files it would be an older log without any sign of its age.
    for part in parts:
        _path_with_suffix(path, part).rename(_path_with_suffix(aside, part))
    sync_directory(state_dir)
    log.warning("raft log set aside; it holds the swarm's secrets, delete it when it is not needed file=%s", aside)


def move_out(state_dir: Path) -> None:
    """Before the state directory is removed: set its log aside, and move all such logs to the directory above."""
    set_aside(state_dir)
    for aside in logs_set_aside(state_dir):
        target = state_dir.parent / aside.name
        if target.exists():
            target = _free_name(state_dir.parent)
        for suffix in (KEYS, LOCK, *reversed(PARTS)):  # the database goes last, so that a crash leaves work to find
            if _path_with_suffix(aside, suffix).exists():
                _path_with_suffix(aside, suffix).rename(_path_with_suffix(target, suffix))
        sync_directory(state_dir.parent)
        log.warning("raft log of the former swarm kept file=%s", target)


def reseal(state_dir: Path, sealer: KeySealer) -> None:
    """Autolock was turned on, or its key has changed: the present unlock key, and no other, opens the logs that this
    manager has set aside. Keys that are sealed by an earlier lock stay as they are."""
    lock = next(iter(MirroredFile.beside(state_dir / CERTIFICATES, LOCK_FILE).contents()), None)
    if lock is None:
        return
    for path in state_dir.glob(ASIDE_PATTERN + KEYS):
        sealed = raftkeys.reseal_keys(path.read_bytes(), sealer)
        if sealed is not None:
            write_durably(path.with_suffix(LOCK), lock)
            write_durably(path, sealed)


def _free_name(directory: Path) -> Path:
    return aside_name(directory / LOG_FILE, "unused")


def _path_with_suffix(path: Path, suffix: str) -> Path:
    return path.with_name(path.name + suffix)


def _link_or_copy(copies: Iterable[Path], target: Path) -> None:
    """By a hard link where possible, which a full disk allows. The original is only ever replaced, not rewritten."""
    source = next((path for path in copies if path.exists()), None)
    if source is None:
        return
    try:
        os.link(source, target)
    except OSError:
        write_durably(target, source.read_bytes())
