"""Beginning again with the log of a single member, after the majority is lost for good.

This breaks Raft's promise on purpose, and only a human may ask for it: entries held only by other members are gone.
Everything on this member's disk is kept, the uncommitted end too: the member's commit mark lags, so apparently
uncommitted entries may have been acknowledged.
"""

from raft.core.membership import Membership, decode, encode
from raft.core.messages import Entry, EntryKind, HardState, Stored
from raft.errors import StorageCorrupt
from raft.storage.interfaces import Storage


def force_new_cluster(storage: Storage, addr: str) -> None:
    """Make the owner of this log the only voter, listening at `addr`. Durable on return.

    All other members count as removed, and a returning member without a quorum is notified (raft/core/removal.py). The
    storage must not be in use. Raises StorageCorrupt for a broken log and for a log without owner.
    """
    raft_id = storage.raft_id()
    if raft_id is None:
        raise StorageCorrupt("there is no raft log to start a new cluster from")
    hard_state, entry = forced_change(storage.load(), raft_id, addr)
    storage.save(hard_state, None, (entry,))


def forced_change(stored: Stored, raft_id: int, addr: str) -> tuple[HardState, Entry]:
    """The state and the entry that make `raft_id` the only voter. Pure."""
    now = latest_membership(stored)
    others = sorted(set(now.all()) - {raft_id})
    last = stored.entries[-1].index if stored.entries else stored.base_index
    last_term = stored.entries[-1].term if stored.entries else stored.base_term
    evicted = now.evicted | dict.fromkeys(others, (last_term, last))
    alone = Membership(voters={raft_id: addr}, removed=(*now.removed, *others), evicted=evicted)
    term = stored.hard_state.term + 1
    return HardState(term=term, vote=raft_id, commit=last + 1), Entry(last + 1, term, EntryKind.CHANGE, encode(alone))


def latest_membership(stored: Stored) -> Membership:
    """The last membership in the log, committed or not."""
    changes = [entry for entry in stored.entries if entry.kind is EntryKind.CHANGE]
    return decode(changes[-1].data) if changes else stored.snapshot.membership
