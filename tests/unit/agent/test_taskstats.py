"""The use of single tasks, from the counters of their containers."""

from api.types.usage import CounterSample, TaskUsage
from base.clock import NS
from tests.unit.manager.make import Clock
from worker.agent.taskstats import TaskStats
from worker.engine.containers.inspect.stats import read_counters
from worker.engine.runtime.cgroups import find_groups


async def test_usage_is_the_difference_of_two_readings() -> None:
    clock, counters = Clock(), {7: CounterSample(5 * NS, 100), 8: CounterSample(0, 50)}
    usages = TaskStats(counters.get, clock)
    assert await usages.measure_usage({"a": 7, "b": 8}) == {}
    clock.seconds += 5
    counters[7] = CounterSample(10 * NS, 200)
    del counters[8]
    found = await usages.measure_usage({"a": 7, "b": 8})
    assert found == {"a": TaskUsage(nano_cpus=NS, memory_bytes=200)}
    clock.seconds += 0.5
    counters[7] = CounterSample(20 * NS, 300)
    assert await usages.measure_usage({"a": 7}) == found, "too soon for another rate"
    clock.seconds += 4.5
    assert await usages.measure_usage({"a": 7}) == {"a": TaskUsage(nano_cpus=2 * NS, memory_bytes=300)}


async def test_a_restarted_container_begins_again() -> None:
    clock, counters = Clock(), {7: CounterSample(5 * NS, 100), 9: CounterSample(NS, 100)}
    usages = TaskStats(counters.get, clock)
    await usages.measure_usage({"a": 7})
    clock.seconds += 5
    assert await usages.measure_usage({"a": 9}) == {}
    clock.seconds += 5
    assert await usages.measure_usage({"a": 9}) == {"a": TaskUsage(nano_cpus=0, memory_bytes=100)}


def test_the_counters_of_a_container_that_has_ended_are_unknown() -> None:
    assert read_counters(find_groups("/")) is not None
    assert read_counters(find_groups("/shoal/ended")) is None
