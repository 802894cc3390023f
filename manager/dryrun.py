"""The leader's operations on a private copy of the store, to learn what they would do (`shoal plan`)."""

from typing import Any

from manager import operations as ops
from manager.access.stack.transactions import with_scoped
from manager.allocator.loop import Allocator
from manager.controlapi.mutations import Mutations
from manager.controlapi.secrets import DependencyMutations
from manager.forward import execute_in_scope
from manager.store.store import Store


class DryRun:
    """Satisfies `manager.controlapi.control.Leader`. Nothing reaches the Raft log."""

    def __init__(self, store: Store) -> None:
        self.store = store.copy()
        mutations = Mutations(self.store, self, lambda root: "")
        self._handlers = with_scoped(self.store, mutations.handlers() | DependencyMutations(self.store).handlers())

    async def execute(self, operation: ops.Operation) -> Any:
        result = await execute_in_scope(lambda sent: self._handlers[type(sent)](sent), operation)
        if isinstance(operation, ops.CreateNetwork):  # the next network may conflict with its subnet
            await Allocator(self.store).allocate()
        return result

    async def read_barrier(self) -> None:
        """The copy is always current."""

    def is_safe_to_remove(self, raft_id: int) -> bool:
        """The copy has no Raft members to remove."""
        return False

    async def remove(self, raft_id: int) -> None:
        raise AssertionError("no member is safe to remove")
