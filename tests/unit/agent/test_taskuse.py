"""The use of single tasks, from the counters of their containers."""

from __future__ import annotations

import os

from api.types.usage import Spent, TaskUse
from base.clock import NS
from tests.unit.manager.make import Clock
from worker.agent.taskstats import TaskUses
from worker.engine.containers.inspect.stats import read_spent


async def test_a_use_is_the_difference_of_two_readings() -> None:
    clock, spent = Clock(), {7: Spent(5 * NS, 100), 8: Spent(0, 50)}
    uses = TaskUses(spent.get, clock)
    assert await uses.since({"a": 7, "b": 8}) == {}
    clock.seconds += 5
    spent[7] = Spent(10 * NS, 200)
    del spent[8]
    found = await uses.since({"a": 7, "b": 8})
    assert found == {"a": TaskUse(nano_cpus=NS, memory_bytes=200)}
    clock.seconds += 0.5
    spent[7] = Spent(20 * NS, 300)
    assert await uses.since({"a": 7}) == found, "too soon for another rate"
    clock.seconds += 4.5
    assert await uses.since({"a": 7}) == {"a": TaskUse(nano_cpus=2 * NS, memory_bytes=300)}


async def test_a_restarted_container_begins_anew() -> None:
    clock, spent = Clock(), {7: Spent(5 * NS, 100), 9: Spent(NS, 100)}
    uses = TaskUses(spent.get, clock)
    await uses.since({"a": 7})
    clock.seconds += 5
    assert await uses.since({"a": 9}) == {}
    clock.seconds += 5
    assert await uses.since({"a": 9}) == {"a": TaskUse(nano_cpus=0, memory_bytes=100)}


def test_the_counters_of_a_process_that_has_ended_are_unknown() -> None:
    assert read_spent(os.getpid()) is not None
    assert read_spent(2**22 + 1) is None
