"""The summary names the tasks that were killed at the end of their stop period."""

import pytest
from msgspec.structs import replace

from api.server.convert.swarm import task_view
from api.types.objects import TaskState
from base.clock import NS
from cli.swarm.deploy.apply.stops import describe_killed
from tests.unit.manager import make

SERVICE = make.service()


def ended(exit_code, slot=1, state=TaskState.SHUTDOWN):
    task = make.task(SERVICE, slot, state=state, desired=TaskState.SHUTDOWN)
    return task_view(replace(task, status=replace(task.status, container_id="c1", exit_code=exit_code)), first=False)


def test_the_last_stop_of_each_slot_counts():
    assert "and 1 more were killed 10 s after" in describe_killed(SERVICE.spec, [ended(137), ended(137, slot=2)])
    assert "was killed" in describe_killed(SERVICE.spec, [ended(137), ended(0, state=TaskState.RUNNING)])
    assert describe_killed(SERVICE.spec, [ended(137), ended(143)]) == ""
    assert describe_killed(SERVICE.spec, [ended(137, state=TaskState.FAILED)]) == ""


@pytest.mark.parametrize("setting", [{"stop_grace_period": 30 * NS}, {"stop_signal": "SIGKILL"}])
def test_a_user_who_has_decided_gets_no_advice(setting):
    template = SERVICE.spec.task_template
    template = replace(template, container_spec=replace(template.container_spec, **setting))
    assert describe_killed(replace(SERVICE.spec, task_template=template), [ended(137)]) == ""
