"""Services whose number of tasks follows their use."""

import random
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.labels import SCALE
from api.types.objects import Service, Task, UpdateStatus
from api.types.swarm import ReplicatedService, ResourceRequirements, Resources, ServiceMode, ServiceSpec
from api.types.usage import TaskUsage
from base.clock import NS
from manager.autoscaler import decide as autoscaling
from manager.autoscaler.decide import (
    Sample,
    check_scale,
    keep_replica_count,
    next_step,
    parse_scale_policy,
    take_sample,
)
from manager.controlapi import validate
from manager.events import attributes_of
from manager.spec import updatestatus
from manager.store.memory import Change
from tests.unit.manager import make
from tests.unit.manager.swarm import Swarm, service_spec

pytestmark = pytest.mark.virtual_time

WISH = "2-10 cpu=60%"


def scaled(count: int | None, label: str = WISH, **more: object) -> Service:
    service = make.service(count, **more)  # type: ignore[arg-type]
    return replace(service, spec=replace(service.spec, labels={SCALE: label}))


@pytest.mark.parametrize(
    ("label", "fault"),
    [
        ("", "not a range of replicas"),
        ("10-2 cpu=60%", "not a range of replicas"),
        ("0-2 cpu=60%", "not a range of replicas"),
        ("2-10", "has no cpu or memory target"),
        ("2-10 cpu=0%", "not a cpu or memory target"),
        ("2-10 cpu=120%", "not a cpu or memory target"),
        ("2-10 load=60%", "not a cpu or memory target"),
        ("2-10 cpu=60% cpu=70%", "not a cpu or memory target"),
        ("2-10 memory=60%", "set --limit-memory"),
    ],
)
def test_a_wrong_label_is_refused_with_the_valid_form(label: str, fault: str) -> None:
    with pytest.raises(InvalidArgument, match=fault):
        check_scale(scaled(2, label).spec)


def test_a_limit_under_its_older_name_counts() -> None:
    limited = replace(make.template(), resources=ResourceRequirements(limits=Resources(memory=2**28)))
    found = validate.service_spec(scaled(2, "2-10 memory=60%", task=limited).spec)
    assert found.task_template.resources is not None


def test_only_a_service_with_a_number_of_tasks_is_scaled() -> None:
    check_scale(scaled(2).spec)
    with pytest.raises(InvalidArgument, match="only a replicated service"):
        check_scale(scaled(2, mode=ServiceMode(global_={})).spec)


def test_a_spec_without_a_number_keeps_the_present_number() -> None:
    unsaid = replace(scaled(2).spec, mode=ServiceMode(replicated=ReplicatedService()))
    assert count(keep_replica_count(unsaid, None)) == 2
    assert count(keep_replica_count(unsaid, scaled(7).spec)) == 7
    assert count(keep_replica_count(scaled(3).spec, scaled(7).spec)) == 3
    assert count(keep_replica_count(replace(unsaid, labels={}), scaled(7).spec)) is None


def count(spec: ServiceSpec) -> int | None:
    assert spec.mode.replicated is not None
    return spec.mode.replicated.replicas


def seen(service: Service, *busy: float, started: float = 9_000, wish: str = WISH) -> Sample:
    """A look at tasks that keep so much of a CPU busy."""
    tasks = [make.task(service, slot, updated=started) for slot in range(1, len(busy) + 1)]
    usages = {task.id: TaskUsage(nano_cpus=int(NS * use)) for task, use in zip(tasks, busy, strict=True)}
    found = parse_scale_policy({SCALE: wish})
    assert found is not None
    return take_sample(service, found, tasks, usages, 10_000 * NS, 0)


def test_a_measurement_gives_the_number_of_tasks_that_the_load_needs() -> None:
    assert seen(scaled(2), 0.9, 0.9) == Sample(0, 3, 3, "cpu at 90%, 60% wanted")
    assert seen(scaled(2), 0.65, 0.65).least == 2, "a little more than wanted is no reason"
    assert seen(scaled(4), 0.1, 0.1, 0.1, 0.1).most == 1
    half = make.template()
    half = replace(half, resources=ResourceRequirements(limits=Resources(nano_cpus=NS // 2)))
    assert seen(scaled(2, task=half), 0.45, 0.45) == Sample(0, 3, 3, "cpu at 90%, 60% wanted")


def test_tasks_without_metrics_are_no_reason_for_any_change() -> None:
    assert seen(scaled(3))[1:3] == (0, 3)
    assert seen(scaled(3), 1.0, started=9_990)[1:3] == (0, 3), "it has just started"
    assert seen(scaled(3), 0.1)[1:3] == (1, 3)


class World(NamedTuple):
    """A service under a load, looked at every five seconds."""

    counts: list[tuple[float, int]]
    """When the number changed, and to what."""


def run(load: list[float], *, first: int, lost_at: frozenset[int] = frozenset()) -> World:
    """`load`: CPUs' worth of work at each look. `lost_at`: looks at which another leader begins."""
    wish = parse_scale_policy({SCALE: WISH})
    assert wish is not None
    now, looks, counts = first, list[Sample](), list[tuple[float, int]]()
    for turn, work in enumerate(load):
        at = turn * 5.0
        if turn in lost_at:
            looks = []
        service = scaled(now)
        tasks = [make.task(service, slot, updated=0) for slot in range(1, now + 1)]
        usages = {task.id: TaskUsage(nano_cpus=int(NS * min(1.0, work / now))) for task in tasks}
        looks.append(take_sample(service, wish, tasks, usages, 10_000 * NS, at))
        if (step := next_step(wish, now, looks)) is not None:
            now, looks = step[0], []
            counts.append((at, now))
    return World(counts)


def test_a_service_scales_up_within_seconds_and_down_after_minutes() -> None:
    grown = run([5.0] * 60, first=2).counts
    assert [number for _, number in grown] == [4, 7, 9]
    assert grown[0][0] == autoscaling.GROW_S
    assert grown[-1][0] < 60
    shrunk = run([0.5] * 300, first=9).counts
    assert [number for _, number in shrunk] == [5, 3, 2]
    assert [at for at, _ in shrunk] == [300, 605, 910]


def test_a_short_peak_or_lull_does_not_scale_the_service() -> None:
    assert run([1.2, 1.2, 2.0, 2.0, 1.2] * 100, first=2).counts == []
    assert run(([0.1] * 50 + [4.2]) * 10, first=7).counts == []


@pytest.mark.parametrize("seed", range(20))
def test_the_replica_count_settles_under_steady_load_across_leader_changes(seed: int) -> None:
    rng = random.Random(seed)
    work = rng.uniform(0.1, 8.0)
    steady = [work * rng.uniform(0.97, 1.03) for _ in range(600)]
    lost = frozenset(rng.sample(range(300), 3))
    counts = run(steady, first=rng.randint(2, 10), lost_at=lost).counts
    assert all(2 <= number <= 10 for _, number in counts)
    assert all(at < 2_500 for at, _ in counts), "the number still moves under the same load"
    for turn in lost:
        assert not any(turn * 5 <= at < turn * 5 + autoscaling.GROW_S for at, _ in counts), "a new leader has jumped"


def test_a_number_out_of_range_is_brought_back_at_once() -> None:
    wish = parse_scale_policy({SCALE: WISH})
    assert wish is not None
    assert next_step(wish, 1, []) == (2, "2 to 10 tasks are allowed")
    assert next_step(wish, 12, []) == (10, "2 to 10 tasks are allowed")
    assert next_step(wish, 5, []) is None


def test_nothing_moves_during_an_update_or_after_scaling_to_zero() -> None:
    assert autoscaling.may_scale(scaled(2))
    assert not autoscaling.may_scale(scaled(0))
    for state, may in ((updatestatus.UPDATING, False), (updatestatus.PAUSED, False), (updatestatus.COMPLETED, True)):
        assert autoscaling.may_scale(scaled(2, update_status=UpdateStatus(state=state))) is may


def test_a_step_is_reported_with_its_reason_and_outlives_a_rollback() -> None:
    before = replace(scaled(2), previous_spec=scaled(2).spec)
    after = autoscaling.with_replica_count(before, 4, "cpu at 90%, 60% wanted", 5)
    assert count(after.spec) == 4
    assert after.previous_spec is not None
    assert count(after.previous_spec) == 4
    told = attributes_of(Change(1, "services", "svc", before, after))
    assert (told["replicas.old"], told["replicas.new"], told["reason"]) == ("2", "4", "cpu at 90%, 60% wanted")
    later = replace(after, registry_auth="x")
    assert "reason" not in attributes_of(Change(2, "services", "svc", after, later))


async def test_autoscaler_adds_replicas_after_leader_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """From the counters of containers to the number in the service."""
    for name, value in (("GROW_S", 1.0), ("WARM_UP_S", 0.0)):
        monkeypatch.setattr(autoscaling, name, value)
    monkeypatch.setattr("manager.autoscaler.loop.LOOK_EVERY_S", 0.3)
    async with Swarm(tmp_path) as swarm:
        second = await swarm.add_manager("m2")
        await swarm.add_manager("m3")
        spec = replace(service_spec("web", 1), labels={SCALE: "1-4 cpu=50%"})
        for host in swarm.hosts.values():
            host.engine.busy = 0.8
        await swarm.first.control().create_service(spec)
        await swarm.until_running("web", 2)
        await swarm.first.kill()
        tasks: list[Task] = await swarm.until_running("web", 4, through=second)
        assert len({task.slot for task in tasks}) == 4
        service = await second.control().get_service("web")
        assert service.last_scaling is not None
        assert service.last_scaling.reason == "cpu at 80%, 50% wanted"
