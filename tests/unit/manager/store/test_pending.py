"""Transactions that are decided while others are on their way: what they see, and what becomes of them."""

import asyncio
import random
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from api import errors
from api.types.objects import Meta, Service, Task, TaskState
from api.types.swarm import ServiceSpec
from base.supervise import TaskOwner
from manager.store.proposer import MemoryProposer
from manager.store.store import TRANSACTION_BYTES_MAX, Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from tests.unit.manager.make import Clock

replace = msgspec.structs.replace


class HeldProposer(MemoryProposer):
    """Agrees, or loses all that is on its way, when it is told."""

    def __init__(self) -> None:
        super().__init__()
        self.held: list[tuple[int, bytes, asyncio.Future[Any]]] = []

    def submit(self, data: bytes) -> tuple[int, asyncio.Future[Any]]:
        self.index += 1
        self.log.append(data)
        outcome: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.held.append((self.index, data, outcome))
        return self.index, outcome

    def agree_to(self, count: int) -> None:
        for index, data, outcome in self.held[:count]:
            outcome.set_result(self.agree(index, data))
        del self.held[:count]

    def lose(self) -> None:
        for _, _, outcome in self.held:
            outcome.set_exception(errors.Unavailable("lost"))
        self.index -= len(self.held)
        self.held.clear()


class Writers:
    """A store whose proposals are held, and its writers."""

    def __init__(self) -> None:
        self.store, self.proposer = Store(Clock()), HeldProposer()
        self.proposer.apply = self.store.apply
        self.store.bind(self.proposer)
        self._owner = TaskOwner("writers")

    async def write(self, change: Callable[[Batch], Any], by: Component = Component.CONTROL_API) -> asyncio.Task[Any]:
        """A writer that has decided."""
        task = self._owner.spawn(self._outcome(change, by), name="writer")
        await asyncio.sleep(0)
        return task

    async def _outcome(self, change: Callable[[Batch], Any], by: Component) -> Any:
        try:
            return await self.store.update(by, change)
        except errors.ShoalError as error:
            return error


def create(service_id: str, name: str) -> Callable[[Batch], None]:
    return lambda batch: batch.put(Service(id=service_id, spec=ServiceSpec(name=name)))


def label(service_id: str, text: str) -> Callable[[Batch], None]:
    def change(batch: Batch) -> None:
        known = batch.view.get(Service, service_id)
        assert known is not None
        batch.put(replace(known, spec=replace(known.spec, labels={**known.spec.labels, text: ""})))

    return change


def names(batch: Batch) -> list[str]:
    return [service.spec.name for service in batch.view.all(Service)]


async def test_each_transaction_sees_the_pending_ones_before_it() -> None:
    writers = Writers()
    tasks = [await writers.write(change) for change in (create("a", "web"), label("a", "x"), label("a", "y"))]
    assert len(writers.proposer.held) == 3, "nobody waits for another's commit"
    assert writers.store.view().all(Service) == [], "nobody else sees what is not applied"
    writers.proposer.agree_to(3)
    assert await asyncio.gather(*tasks) == [None, None, None]
    service = writers.store.view().all(Service)[0]
    assert (service.meta.version, list(service.spec.labels)) == (3, ["x", "y"])
    assert service.spec_version == 1


async def test_a_refused_transaction_does_not_affect_others() -> None:
    writers = Writers()
    first = await writers.write(create("a", "web"))
    twin = await writers.write(create("b", "web"))
    late = await writers.write(lambda batch: batch.put(Service(id="a", spec=ServiceSpec(name="web"))))
    large = await writers.write(create("c", "x" * TRANSACTION_BYTES_MAX))
    other = await writers.write(create("d", "db"))
    assert len(writers.proposer.held) == 4
    writers.proposer.agree_to(3)
    assert await first is None
    assert isinstance(await twin, errors.Conflict)
    assert isinstance(await late, errors.OutOfSequence)
    assert isinstance(await large, errors.InvalidArgument)
    assert not other.done()
    writers.proposer.agree_to(1)
    assert await other is None
    assert [service.id for service in writers.store.view().all(Service)] == ["a", "d"]


async def test_an_error_is_raised_only_once_the_state_that_caused_it_is_committed() -> None:
    writers = Writers()

    def refuse(batch: Batch) -> None:
        if names(batch):
            raise errors.Conflict("there is a service")

    await writers.write(create("a", "web"))
    refused = await writers.write(refuse)
    assert not refused.done()
    writers.proposer.agree_to(1)
    assert isinstance(await refused, errors.Conflict)


async def test_readers_see_no_uncommitted_change() -> None:
    writers = Writers()
    await writers.write(create("a", "web"))
    reader = await writers.write(names)
    assert not reader.done()
    writers.proposer.agree_to(1)
    assert await reader == ["web"]


async def test_dropped_proposal_fails_dependent_transactions() -> None:
    writers = Writers()
    kept = await writers.write(create("a", "web"))
    writers.proposer.agree_to(1)
    tasks = [await writers.write(change) for change in (create("b", "db"), label("b", "x"), create("c", "db"), names)]
    writers.proposer.lose()
    assert await kept is None
    assert [type(await task) for task in tasks] == [errors.Unavailable] * 4
    again = await writers.write(names)
    assert await again == ["web"], "what was lost is not seen any more"
    created = await writers.write(create("c", "db"))
    writers.proposer.agree_to(1)
    assert await created is None
    assert writers.store.view().all(Service)[1].meta.version == 2


async def test_the_next_writer_sees_the_transaction_of_a_cancelled_writer() -> None:
    writers = Writers()
    first = await writers.write(create("a", "web"))
    first.cancel()
    second = await writers.write(names)
    assert not second.done()
    writers.proposer.agree_to(1)
    assert await second == ["web"]
    assert first.cancelled()


async def test_a_snapshot_replaces_pending_changes() -> None:
    writers, source = Writers(), Writers()
    await source.write(create("z", "other"))
    source.proposer.agree_to(1)
    await writers.write(create("a", "web"))
    writers.store.restore(7, source.store.snapshot())
    writers.proposer.lose()
    assert await (await writers.write(names)) == ["other"]


@pytest.mark.parametrize("seed", range(20))
async def test_the_pending_view_equals_the_later_committed_view(seed: int) -> None:
    """Whatever is on its way: a transaction reads exactly what will be applied before it."""
    rng, writers = random.Random(seed), Writers()
    seen: list[Any] = []

    def act(batch: Batch) -> None:
        seen.append(overview(batch.view))
        tasks = batch.view.all(Task)
        for task in rng.sample(tasks, min(len(tasks), rng.randrange(3))):
            if rng.random() < 0.4:
                batch.delete(task)
            else:
                batch.put(replace(task, node_id=rng.choice("mn")))
        for _ in range(rng.randrange(1, 3)):
            batch.put(Task(id=f"{rng.getrandbits(40):x}", service_id=rng.choice("ab"), slot=rng.randrange(1, 3)))
        if tasks and rng.random() < 0.2:
            batch.put(replace(tasks[0], meta=Meta(version=10**6)))  # refused, and all of the transaction with it

    for _ in range(60):
        await writers.write(act, Component.ORCHESTRATOR)
        if rng.random() < 0.3:
            writers.proposer.agree_to(rng.randrange(len(writers.proposer.held) + 1))
    writers.proposer.agree_to(len(writers.proposer.held))
    replayed = Writers().store
    for index, data in enumerate(writers.proposer.log):
        assert seen[index] == overview(replayed.view())
        replayed.apply(index + 1, data)


def overview(view: View) -> list[Any]:
    """All that can be read of the tasks, in its order."""
    return [
        view.all(Task),
        [view.tasks_of_service(service_id) for service_id in "ab"],
        [view.tasks_on_node(node_id) for node_id in "mn"],
        view.tasks_of_slot("a", 1),
        view.tasks_in_state(TaskState.NEW),
        view.index,
    ]
