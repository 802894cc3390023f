"""The work of the orchestrator and the scheduler for one task does not depend on the number of other tasks."""

from collections import Counter
from collections.abc import Callable
from contextlib import closing
from unittest import mock

import pytest
from msgspec.structs import replace

from api.types.objects import UpdateStatus
from manager.convergence import is_service_settled
from manager.orchestrator.plan import plan_service
from tests.simulation.services.scenarios import Scenario, spec_of
from tests.simulation.services.specs import with_image, with_replicas
from tests.support.calls import counted_calls


def add_a_task(swarm: Scenario) -> None:
    swarm.update(with_replicas, len(swarm.running()) + 1)


def crash_a_task(swarm: Scenario) -> None:
    swarm.kill("v1")


def calls_for(change: Callable[[Scenario], None], replicas: int) -> Counter[str]:
    with closing(Scenario()) as swarm, mock.patch("manager.orchestrator.loop.plan_service", plan_service):
        swarm.create(spec_of(replicas=replicas))
        add_a_task(swarm)  # the loops read the tasks that have started since their last decision
        before = swarm.ids()
        with counted_calls("manager/orchestrator", "manager/scheduler") as calls:
            change(swarm)
        assert len(swarm.ids() - before) == 1
        return calls


@pytest.mark.parametrize("change", [add_a_task, crash_a_task])
def test_one_task_costs_the_same_beside_6_and_60_others(change: Callable[[Scenario], None]) -> None:
    few, many = calls_for(change, 6), calls_for(change, 60)
    assert few["plan_slot"] > 0
    assert few["decide"] > 0
    assert many == few


@pytest.mark.parametrize(
    ("scaled", "status", "settled"), [(True, None, True), (True, "paused", False), (False, None, False)]
)
def test_the_response_to_scaling_waits_for_no_task_unless_an_update_resumes(
    swarm: Scenario, scaled: bool, status: str | None, settled: bool
) -> None:
    swarm.create(spec_of(replicas=3))
    running = swarm.service("web")
    spec = with_image(running.spec, "v2")
    before = replace(running, spec=spec, update_status=UpdateStatus(state=status) if status else None)
    after = replace(running, spec=with_replicas(spec, 4), spec_version=running.spec_version + 1)
    with counted_calls("manager/orchestrator") as calls:
        assert is_service_settled(swarm.store.view(), after, before if scaled else running) is settled
    assert ("is_dirty" not in calls) is settled
