"""The pending view: the store with all proposals of this leader applied, on which the next transaction is based.

Invariant: this state is right as long as no proposal is lost. Raft loses all proposals after a lost one with it, so no
decision on a state that never came to be is ever committed.
"""

from collections.abc import Mapping
from typing import Any

from manager.store.memory import Change, Decided, Memory, Rows, Tables
from manager.store.view import View


class PendingRows(Rows):
    """The changing objects of a table, over the applied objects."""

    def __init__(self, applied: Rows) -> None:
        super().__init__(applied.table)
        self._applied = applied
        self._changed: set[str] = set()
        """Ids with a row here; a changed id without a row is to be deleted."""

    def get(self, item_id: str) -> Any:
        return self.by_id.get(item_id) if item_id in self._changed else self._applied.get(item_id)

    def all_by_id(self) -> Mapping[str, Any]:
        if not self._changed:
            return self._applied.by_id
        items = self._applied.by_id | self.by_id
        for item_id in self._changed - self.by_id.keys():
            items.pop(item_id, None)
        return items

    def find_by_id(self, index: str, key: str) -> Mapping[str, Any]:
        applied = self._applied.find_by_id(index, key)
        if not self._changed:
            return applied
        items = dict(applied)
        for item_id in items.keys() & self._changed:
            del items[item_id]
        items.update(super().find_by_id(index, key))
        return items

    def put(self, item: Any) -> None:
        self._changed.add(item.id)
        super().put(item)

    def delete(self, item_id: str) -> None:
        self._changed.add(item_id)
        super().delete(item_id)

    def forget(self, item_id: str) -> None:
        """The applied rows count again."""
        self._changed.discard(item_id)
        super().delete(item_id)


class PendingView(Tables):
    """All tables, with all proposals on their way. A proposal is performed here only for a look before its application:
    most writers are alone."""

    rows: dict[str, PendingRows]

    def __init__(self, memory: Memory) -> None:
        super().__init__({})
        self._memory = memory
        self.clear()

    def clear(self) -> None:
        """No proposal is on its way any more, or the applied state was replaced."""
        self.index, self.time = self._memory.index, self._memory.time
        self.addresses = self._memory.addresses
        self.rows = {name: PendingRows(rows) for name, rows in self._memory.rows.items()}
        self._proposed: dict[int, Decided] = {}
        self._performed: dict[int, list[Change]] = {}
        self._latest: dict[tuple[str, str], int] = {}

    def propose(self, index: int, transaction: Decided) -> None:
        """The transaction is on its way, as the entry at `index`."""
        self._proposed[index] = transaction

    def current_view(self) -> View:
        """The state for the next transaction."""
        self.time = max(self.time, self._memory.time)
        for index, (component, time, actions) in self._proposed.items():
            self.index = index
            if self.why_rejected(component, actions) is None:
                changes = self._performed[index] = self.apply_transaction(index, time, actions)
                self._latest.update(dict.fromkeys(((change.table, change.id) for change in changes), index))
        self._proposed.clear()
        return View(self)

    def mark_applied(self, index: int) -> None:
        """The entry at `index` was applied: its changed objects are looked up there, unless a later entry changes them
        again."""
        self.index = max(self.index, index)
        self._proposed.pop(index, None)
        for change in self._performed.pop(index, ()):
            if self._latest.get((change.table, change.id)) == index:
                del self._latest[change.table, change.id]
                self.rows[change.table].forget(change.id)
