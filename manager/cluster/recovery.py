"""Work on a manager's state while no manager runs: finding an unusable log and laying it aside, and beginning a swarm
again with a single manager.

The leader puts the other managers' records right (`Membership._demote_removed_members`): they become workers.
"""

import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from api.errors import Internal, NotFound, ShoalError, Unauthorized, Unavailable
from api.types.access import ApiClient
from api.types.stacks import StackRevision
from api.types.swarm import SwarmSpec
from base.clock import Clock
from ca.autolock import KeySealer
from manager.cluster import logarchive, raftkeys
from manager.cluster.logfiles import CERTIFICATES, LOG_FILE
from manager.cluster.raftkeys import raft_keys
from manager.controlapi.swarmspec import merged, with_spec
from raft import recovery
from raft.core.messages import Entry, EntryKind
from raft.errors import StorageCorrupt
from raft.storage.sqlite import SqliteStorage

if TYPE_CHECKING:
    from manager.store.store import Batch


def check_log(state_dir: Path, clock: Clock, sealer: KeySealer | None = None) -> int:
    """Read the whole log, with checksums and keys; returns its last index. Blocks; raises as `force_new_cluster`."""
    storage = SqliteStorage(state_dir / LOG_FILE, raft_keys(state_dir, clock, sealer).ring)
    try:
        if storage.raft_id() is None:
            raise NotFound("the raft log is empty: this node has not become a manager yet")
        stored = storage.load()
    finally:
        storage.close()
    return stored.entries[-1].index if stored.entries else stored.base_index


def fault_of_log(state_dir: Path, clock: Clock, sealer: KeySealer | None = None) -> str:
    """The reason against going on with a log after a restart; empty for a good log. Changes nothing; blocks.

    Only cheap checks: damaged entries are found by loading the log (`StorageCorrupt`).
    """
    path = state_dir / LOG_FILE
    if _is_empty(path):  # opening an empty file would make a new log, and remove the remains of the old log beside it
        return f"{path} is missing or empty"
    try:
        raft_keys(state_dir, clock, sealer)
        storage = SqliteStorage(path, use_reserve=True)
    except (StorageCorrupt, Internal, Unavailable, Unauthorized) as error:
        return error.message
    except sqlite3.OperationalError:
        return ""  # the disk is full, or the like: the manager says so itself
    try:
        if storage.raft_id() is None:
            return f"{path} is empty"
        return f"{path} is older than the entries that this manager has acknowledged" if storage.was_rolled_back else ""
    finally:
        storage.close()


def lay_log_aside(state_dir: Path, clock: Clock, sealer: KeySealer | None = None) -> None:
    """Rename an unusable log, so this node can join its managers as a new member; likewise unreadable keys. Blocks."""
    logarchive.set_aside(state_dir)
    try:
        raft_keys(state_dir, clock, sealer)
    except Internal, Unauthorized:
        raftkeys.set_aside(state_dir / CERTIFICATES)


def retire_log(state_dir: Path) -> None:
    """Set the log of a former manager aside with its keys; a later promotion begins with new keys."""
    logarchive.set_aside(state_dir)
    raftkeys.forget(state_dir / CERTIFICATES)


def read_manager_addresses(state_dir: Path, clock: Clock, sealer: KeySealer | None = None) -> tuple[str, list[str]]:
    """This manager's address, and the others' addresses, by its log. Empty for an unreadable log; blocks."""
    if _is_empty(state_dir / LOG_FILE):
        return "", []
    try:
        storage = SqliteStorage(state_dir / LOG_FILE, raft_keys(state_dir, clock, sealer).ring)
        try:
            raft_id = storage.raft_id()
            members = recovery.latest_membership(storage.load()).all() if raft_id is not None else {}
        finally:
            storage.close()
    except ShoalError, sqlite3.Error:
        return "", []
    return members.get(raft_id or 0, ""), [addr for member, addr in members.items() if member != raft_id]


def force_new_cluster(state_dir: Path, addr: str, clock: Clock, sealer: KeySealer | None = None) -> None:
    """Make the owner of this state the only manager, at `addr`. Durable on return; blocks.

    Raises the log's fault, and Unavailable for a missing key; nothing is changed then.
    """
    if _is_empty(state_dir / LOG_FILE):
        raise NotFound(f"{state_dir / LOG_FILE} is missing or empty: there is no raft log to start a new cluster from")
    storage = SqliteStorage(state_dir / LOG_FILE, raft_keys(state_dir, clock, sealer).ring)
    try:
        recovery.force_new_cluster(storage, addr)
    finally:
        storage.close()


def change_swarm_spec(
    state_dir: Path, requested: SwarmSpec, clock: Clock, sealer: KeySealer | None = None, *, dry_run: bool = False
) -> None:
    """Apply the settings that came with `force_new_cluster`. Raises what an update of the swarm would. Only `dry_run`
    is safe while the log still has other members."""

    def change(batch: Batch) -> None:
        if (cluster := batch.view.cluster()) is None:
            return
        changed = with_spec(cluster, merged(cluster.spec, requested), batch.now)
        if changed != cluster and not dry_run:
            batch.put(changed)

    # `force_new_cluster` reports a missing log.
    if requested != SwarmSpec() and not _is_empty(state_dir / LOG_FILE):
        _append_to_log(state_dir, clock, sealer, change)


def suspend_clients(state_dir: Path, clock: Clock, sealer: KeySealer | None = None) -> list[str]:
    """Suspend the certificates of `shoal access` in the log, after `force_new_cluster`. Returns their names. It is
    done here, so that the manager never accepts them."""

    def suspend(batch: Batch) -> list[str]:
        for client in batch.view.all(ApiClient):
            if not client.suspended_expiry:
                batch.put(replace(client, expires_at=0, suspended_expiry=client.expires_at))
        return sorted(client.id for client in batch.view.all(ApiClient))

    return _append_to_log(state_dir, clock, sealer, suspend)


def drop_pending_verdicts(state_dir: Path, clock: Clock, sealer: KeySealer | None = None) -> None:
    """After a restore. Whether the restored site works says nothing about a deployment that was under way."""

    def drop(batch: Batch) -> None:
        for revision in batch.view.all(StackRevision):
            if revision.pending is not None:
                batch.put(replace(revision, pending=None))

    _append_to_log(state_dir, clock, sealer, drop)


def _append_to_log[T](state_dir: Path, clock: Clock, sealer: KeySealer | None, change: Callable[[Batch], T]) -> T:
    from manager.store.store import Batch, Store, encode_batch  # late: a worker does not load the store
    from manager.store.transitions import Component

    storage = SqliteStorage(state_dir / LOG_FILE, raft_keys(state_dir, clock, sealer).ring)
    try:
        stored, store = storage.load(), Store(clock)
        if stored.snapshot.index:
            store.restore(stored.snapshot.index, stored.snapshot.data)
        for entry in stored.entries:
            if entry.kind is EntryKind.DATA and entry.index > stored.snapshot.index:
                store.apply(entry.index, entry.data)
        batch = Batch(store.view(), clock.now_ns())
        result = change(batch)
        if batch.actions:
            last = stored.entries[-1]
            entry = Entry(last.index + 1, last.term, EntryKind.DATA, encode_batch(Component.CONTROL_API, batch))
            storage.save(replace(stored.hard_state, commit=entry.index), None, (entry,))
        return result
    finally:
        storage.close()


def _is_empty(path: Path) -> bool:
    return not path.exists() or path.stat().st_size == 0
