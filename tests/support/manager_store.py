"""Shared by the tests of manager store."""

from api.types.objects import Node, Service, Task
from manager.store.proposer import MemoryProposer
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from tests.unit.manager.make import Clock


def new_store() -> tuple[Store, MemoryProposer]:
    store, proposer = Store(Clock()), MemoryProposer()
    proposer.apply = store.apply
    store.bind(proposer)
    return store, proposer


async def put(store: Store, *items: Service | Node | Task, by: Component = Component.CONTROL_API) -> None:
    def change(batch: Batch) -> None:
        for item in items:
            batch.put(item)

    await store.update(by, change)
