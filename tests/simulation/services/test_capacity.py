"""What the managers cannot hold is refused, and no step of a loop grows with what is asked of it."""

import asyncio
from collections import Counter
from contextlib import closing
from unittest import mock

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.objects import Service, Task
from api.types.swarm import EndpointSpec, PortConfig, ReplicatedJob, ServiceMode, ServiceSpec
from manager.orchestrator import plan
from manager.scheduler import loop as scheduler
from manager.spec.capacity import REPLICAS_MAX, TASKS_MAX
from manager.store.store import ACTIONS_MAX
from manager.throttle import STEP_TASKS
from tests.simulation.services.scenarios import Scenario, spec_of
from tests.simulation.services.specs import with_image, with_replicas
from tests.support.calls import counted_calls

NOWHERE = "node.labels.pool==none"
MILLION = 1_000_000


def job_of(count: int) -> ServiceSpec:
    job = ReplicatedJob(max_concurrent=count, total_completions=count)
    return spec_of(mode=ServiceMode(replicated_job=job), constraint=NOWHERE)


def store_as_earlier_release(swarm: Scenario, spec: ServiceSpec) -> None:
    """Past the checks of the API."""
    swarm.write(lambda batch: batch.put(replace(swarm.service("web"), spec=spec)))


@pytest.mark.parametrize(
    ("spec", "cause"),
    [
        (spec_of(replicas=MILLION), "Number of replicas must be at most 10000"),
        (job_of(REPLICAS_MAX + 1), "Total completed jobs must be at most 10000"),
        (spec_of({"shoal.scale": "1-999999 cpu=50%"}), "shoal.scale: the number of replicas must be at most 10000"),
        (
            spec_of(
                {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@daily", "swarm.cronjob.replicas": "99999"}
            ),
            "swarm.cronjob.replicas must be at most 10000",
        ),
        (spec_of({"notes": "x" * 200_000}, replicas=1000), "1000 replicas has a copy of its spec"),
        (
            replace(spec_of(), endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=80)] * 30_000)),
            "too large .* its 30000 published ports",
        ),
    ],
)
def test_too_much_is_refused(swarm: Scenario, spec: ServiceSpec, cause: str) -> None:
    with pytest.raises(InvalidArgument, match=cause):
        swarm.create(spec)
    assert swarm.store.view().all(Service) == []


def test_services_together_have_a_limit(swarm: Scenario) -> None:
    swarm.depose()
    for number in range(TASKS_MAX // REPLICAS_MAX):
        swarm.create(spec_of(name=f"s{number}", replicas=REPLICAS_MAX))
    with pytest.raises(InvalidArgument, match="30001 replicas in total"):
        swarm.create(spec_of())
    swarm.update(with_image, "v2", name="s0")
    swarm.update(with_replicas, REPLICAS_MAX - 1, name="s0")
    swarm.create(spec_of())
    with pytest.raises(InvalidArgument, match="30001 replicas in total"):
        swarm.update(with_replicas, 2)


def test_a_new_service_does_not_measure_all_the_others_again(swarm: Scenario) -> None:
    for number in range(10):
        swarm.create(spec_of(name=f"s{number}", replicas=0))
    with counted_calls("manager/controlapi") as calls:
        swarm.create(spec_of())
        swarm.create(spec_of(name="other"))
        first = calls["_demand_of"]
        swarm.create(spec_of(name="third"))
    assert calls["_demand_of"] - first == 2, "the new one, and the one before it"


def test_a_service_that_was_stored_beyond_the_limit_can_be_changed_scaled_down_and_removed(swarm: Scenario) -> None:
    swarm.create(spec_of(replicas=50, constraint=NOWHERE))
    with mock.patch("manager.spec.capacity.REPLICAS_MAX", 30):
        store_as_earlier_release(swarm, with_replicas(swarm.service("web").spec, MILLION))
        swarm.wait(5)
        assert sorted(task.slot for task in swarm.tasks("web")) == list(range(1, 31))
        swarm.create(spec_of(name="other"))
        swarm.update(with_image, "v2")
        swarm.update(with_replicas, MILLION // 2)
        with pytest.raises(InvalidArgument, match="at most 10000"):
            swarm.update(with_replicas, MILLION)
        swarm.update(with_replicas, 2)
    assert len(swarm.tasks("web")) == 2
    swarm.run(swarm.control.remove_service("web"))
    swarm.wait(5)
    assert [task.service_name for task in swarm.store.view().all(Task)] == ["other"]


def test_tasks_beyond_the_limit_keep_running(swarm: Scenario) -> None:
    swarm.create(spec_of(replicas=50))
    before = swarm.ids()
    with mock.patch("manager.spec.capacity.REPLICAS_MAX", 30):
        store_as_earlier_release(swarm, with_replicas(swarm.service("web").spec, MILLION))
        swarm.wait(5)
    assert swarm.ids() == before


def test_tasks_beyond_the_limit_are_restarted_and_updated(swarm: Scenario) -> None:
    swarm.create(spec_of(replicas=6))
    with mock.patch("manager.spec.capacity.REPLICAS_MAX", 3):
        swarm.crash(swarm.running()[-1])
        swarm.wait(30)
        assert swarm.images() == ["v1"] * 6
        swarm.update(with_image, "v2", wait_s=120)
        assert swarm.images() == ["v2"] * 6


def test_a_job_that_was_stored_beyond_the_limit_gets_no_more_tasks(swarm: Scenario) -> None:
    swarm.create(job_of(1))
    with mock.patch("manager.spec.capacity.REPLICAS_MAX", 30):
        store_as_earlier_release(swarm, replace(swarm.service("web").spec, mode=job_of(MILLION).mode))
        swarm.wait(5)
    assert len(swarm.tasks("web")) == 30


class Steps:
    """The most tasks that the orchestrator has changed, that it has examined, and that the scheduler has decided,
    without a turn of the event loop."""

    def __init__(self) -> None:
        self.most: Counter[str] = Counter()
        self._present: Counter[str] = Counter()
        self._decide = scheduler.decide

    def _count(self, **counts: int) -> None:
        if not self._present:
            asyncio.get_running_loop().call_soon(self._present.clear)
        self._present.update(counts)
        self.most |= self._present

    def plan_service(self, context, tasks, steady):
        made = plan.plan_service(context, tasks, steady)
        self._count(changed=len(made.groups), examined=len(tasks))
        return made

    def decide(self, pending, *others):
        self._count(decided=len(pending))
        return self._decide(pending, *others)


@pytest.fixture
def counted():
    steps = Steps()
    with (
        closing(Scenario()) as swarm,
        mock.patch("manager.orchestrator.loop.plan_service", steps.plan_service),
        mock.patch.object(scheduler, "decide", steps.decide),
    ):
        yield swarm, steps


@pytest.mark.parametrize("spec", [spec_of(replicas=3 * ACTIONS_MAX, constraint=NOWHERE), job_of(3 * ACTIONS_MAX)])
def test_a_large_service_is_created_and_scheduled_in_steps(counted, spec: ServiceSpec) -> None:
    swarm, steps = counted
    swarm.create(spec)
    assert [task.status.err[:16] for task in swarm.tasks("web")] == ["no suitable node"] * 3 * ACTIONS_MAX
    assert (steps.most["changed"], steps.most["decided"]) == (ACTIONS_MAX, STEP_TASKS)
    swarm.run(swarm.control.remove_service("web"))
    swarm.wait(5)
    assert swarm.store.view().all(Task) == []


def test_a_large_service_is_updated_and_scaled_down_in_steps(counted) -> None:
    swarm, steps = counted
    spec = spec_of(replicas=3 * ACTIONS_MAX, constraint=NOWHERE)
    swarm.create(replace(spec, update_config=replace(spec.update_config, parallelism=0)))
    swarm.update(with_image, "v2")
    assert Counter(task.spec.container_spec.image for task in swarm.tasks("web")) == {"v2": 3 * ACTIONS_MAX}
    swarm.update(with_replicas, 1)
    assert len(swarm.tasks("web")) == 1
    assert steps.most["changed"] == ACTIONS_MAX


def test_a_new_leader_examines_many_services_in_steps(counted) -> None:
    swarm, steps = counted
    for number in range(30):
        swarm.create(spec_of(name=f"s{number}", replicas=STEP_TASKS // 10), wait_s=0)
    swarm.wait(15)
    swarm.depose()
    steps.most.clear()
    swarm.elect()
    swarm.wait(1)
    assert steps.most["examined"] == STEP_TASKS
