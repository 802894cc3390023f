"""The state machine behind the log: tables with indexes, changed by whole transactions only.

Pure: `apply` is a function of the state and the transaction, so every manager comes to the same response, also when the
response is a refusal. A refused transaction changes nothing.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import msgspec

from api.types.base import Record
from api.types.objects import Meta, Service, Task
from base import decoding
from manager.store import futuretimes
from manager.store.addresses import AddressHistory, AddressUse
from manager.store.tables import DECODERS, TABLES, StoreObject, Table, encode
from manager.store.transitions import Component, why_forbidden


class Action(Record, frozen=True, kw_only=True):
    """Put `data`, or delete for None. `base` is the version seen by the writer; 0: the object must be new."""

    table: str
    id: str
    base: int
    data: bytes | None = None


class Transaction(Record, frozen=True, kw_only=True):
    """All or nothing. `time` (ns) is the leader's clock; it becomes the objects' stamps."""

    component: str
    time: int
    actions: list[Action]


class Snapshot(Record, frozen=True, kw_only=True):
    index: int
    time: int
    tables: dict[str, list[bytes]]
    addresses: list[AddressUse] = []
    highest_vni: int = 0


class Rejection(msgspec.Struct, frozen=True):
    """Why a transaction changed nothing."""

    reason: str
    """`sequence`: someone else was first; `name`: a name is taken; `transition`: not the writer's to do."""
    message: str


class Change(msgspec.Struct, frozen=True):
    """A change of an object for watchers. `old` None: created; `new` None: deleted."""

    index: int
    table: str
    id: str
    old: Any
    new: Any


class Rows:
    """The objects of a table and their indexes."""

    def __init__(self, table: Table) -> None:
        self.table = table
        self.by_id: dict[str, Any] = {}
        self._indexes: dict[str, dict[str, dict[str, Any]]] = {name: {} for name in table.indexes}

    def get(self, item_id: str) -> Any:
        return self.by_id.get(item_id)

    def all(self) -> list[Any]:
        """In the order of creation."""
        return list(self.all_by_id().values())

    def all_by_id(self) -> Mapping[str, Any]:
        """The same by id. Valid until the next change."""
        return self.by_id

    def put(self, item: Any) -> None:
        self._unindex(self.by_id.get(item.id))
        self.by_id[item.id] = item
        for name, key_of in self.table.indexes.items():
            key = key_of(item)
            if key is not None:
                self._indexes[name].setdefault(key, {})[item.id] = item

    def delete(self, item_id: str) -> None:
        self._unindex(self.by_id.pop(item_id, None))

    def copy(self) -> Rows:
        """Shares the objects, which are frozen."""
        rows = Rows(self.table)
        rows.by_id = dict(self.by_id)
        rows._indexes = {name: {k: dict(ids) for k, ids in index.items()} for name, index in self._indexes.items()}
        return rows

    def find(self, index: str, key: str) -> Iterator[Any]:
        return iter(list(self.find_by_id(index, key).values()))

    def find_by_id(self, index: str, key: str) -> Mapping[str, Any]:
        """The same by id. Valid until the next change."""
        return self._indexes[index].get(key, {})

    def _unindex(self, item: Any) -> None:
        if item is None:
            return
        for name, key_of in self.table.indexes.items():
            key = key_of(item)
            ids = self._indexes[name].get(key) if key is not None else None
            if ids is not None and key is not None:
                ids.pop(item.id, None)
                if not ids:
                    del self._indexes[name][key]


_transaction = decoding.msgpack_decoder(Transaction)
_snapshot = decoding.msgpack_decoder(Snapshot)


Decoded = list[tuple[Action, StoreObject | None]]
"""A transaction's actions, each with its object."""


class Decided(NamedTuple):
    """A transaction in its maker's form."""

    component: Component
    time: int
    actions: Decoded


def decode_transaction(data: bytes) -> Decided:
    """A transaction from its bytes, for all other managers."""
    transaction = _transaction.decode(data)
    objects = (
        None if action.data is None else DECODERS[action.table].decode(action.data) for action in transaction.actions
    )
    return Decided(
        Component(transaction.component), transaction.time, list(zip(transaction.actions, objects, strict=True))
    )


class Tables:
    """All tables at an index, and the effects of transactions on them."""

    def __init__(self, rows: Mapping[str, Rows]) -> None:
        self.index = 0
        self.time = 0
        """Stamp of the last transaction. It is later than every stored stamp of a task, whatever the leaders' clocks
        say, so creation times order the tasks of a slot."""
        self.rows = rows
        self.addresses = AddressHistory()
        """Of applied transactions only."""

    def why_rejected(self, component: Component, actions: Decoded) -> Rejection | None:
        """The reason against a transaction now; None for an acceptable transaction."""
        taken: dict[tuple[str, str], str] = {}
        for action, new in actions:
            rows = self.rows[action.table]
            old = rows.get(action.id)
            if action.base != (old.meta.version if old is not None else 0):
                return Rejection("sequence", "update out of sequence")
            if isinstance(new, Task) and (why := why_forbidden(component, old, new)):
                return Rejection("transition", why)
            if new is not None and rows.table.unique is not None:
                name = rows.table.unique(new)
                holder = taken.setdefault((action.table, name), action.id)
                others = [item.id for item in rows.find("name", name) if item.id != action.id]
                if holder != action.id or others:
                    return Rejection("name", "name conflicts with an existing object")
        return None

    def apply_transaction(self, index: int, time: int, actions: Decoded) -> list[Change]:
        """Make the changes of an accepted transaction; `time` is its leader's clock."""
        self.index, self.time = index, max(time, self.time + 1)
        changes = [self._apply_action(action, new) for action, new in actions]
        if self.time > time + futuretimes.TOLERANCE_NS:
            return self._correct_times(time, changes)
        return changes

    def _correct_times(self, now: int, changes: list[Change]) -> list[Change]:
        """Returns `changes` together with the corrections, with one change for each object."""
        by_object = {(change.table, change.id): change for change in changes}
        stored = [(table, item) for table in futuretimes.TABLES for item in self.rows[table].all()]
        corrected, self.time = futuretimes.clamp_future_times([item for _, item in stored], now)
        for (table, old), new in zip(stored, corrected, strict=True):
            if new is not old:
                self.rows[table].put(new)
                earlier = by_object.get((table, new.id))
                by_object[table, new.id] = Change(self.index, table, new.id, earlier.old if earlier else old, new)
        return list(by_object.values())

    def _apply_action(self, action: Action, new: StoreObject | None) -> Change:
        rows = self.rows[action.table]
        old = rows.get(action.id)
        if new is None:
            rows.delete(action.id)
            return Change(self.index, action.table, action.id, old, None)
        created = old.meta.created_at if old is not None else self.time
        new = msgspec.structs.replace(new, meta=Meta(version=self.index, created_at=created, updated_at=self.time))
        if isinstance(new, Service) and has_template_changed(old, new):
            new = msgspec.structs.replace(new, spec_version=self.index)
        rows.put(new)
        return Change(self.index, action.table, action.id, old, new)


class Memory(Tables):
    """The state after the log's applied entries."""

    def __init__(self) -> None:
        super().__init__({name: Rows(table) for name, table in TABLES.items()})

    def apply(self, index: int, transaction: Decided) -> list[Change] | Rejection:
        """Apply a log entry: returns its changes, or the reason for none."""
        self.index = index
        rejection = self.why_rejected(transaction.component, transaction.actions)
        if rejection is not None:
            return rejection
        time_before = self.time
        changes = self.apply_transaction(index, transaction.time, transaction.actions)
        if self.time < time_before:
            self.addresses.limit_times(transaction.time)
        for change in changes:
            if change.table in ("services", "tasks", "guests"):
                self.addresses.record_change(change.old, change.new, index, self.time)
            elif change.table == "networks":
                self.addresses.follow_network(change.new or change.old, removed=change.new is None)
        self.addresses.prune(self.rows["nodes"].by_id, self.time)
        return changes

    def snapshot(self) -> bytes:
        """Everything, at the current index. Empty tables are left out, because an older manager may not know them."""
        nonempty = {name: rows for name, rows in self.rows.items() if rows.by_id}
        tables = {name: [encode(item) for item in rows.all()] for name, rows in nonempty.items()}
        addresses, vni = list(self.addresses.uses.values()), self.addresses.highest_vni
        return encode(Snapshot(index=self.index, time=self.time, tables=tables, addresses=addresses, highest_vni=vni))

    def restore(self, index: int, data: bytes) -> None:
        """Replace everything. Unknown tables are an error: never drop state silently."""
        snapshot = _snapshot.decode(data)
        unknown = set(snapshot.tables) - set(TABLES)
        if unknown:
            raise ValueError(f"the snapshot has tables of a newer version: {', '.join(sorted(unknown))}")
        rows = {name: Rows(table) for name, table in TABLES.items()}
        for name, items in snapshot.tables.items():
            for item in items:
                rows[name].put(DECODERS[name].decode(item))
        self.rows, self.index, self.time = rows, index, snapshot.time
        self.addresses = AddressHistory(snapshot.addresses, snapshot.highest_vni)


def has_template_changed(old: Service | None, new: Service) -> bool:
    """Whether tasks made from `old` are out of date: the task template has changed."""
    return old is None or old.spec.task_template != new.spec.task_template or old.spec.networks != new.spec.networks
