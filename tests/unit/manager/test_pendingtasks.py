"""A task without a node follows its service."""

from msgspec.structs import replace

from api.types.objects import TaskState
from manager.updates.pendingtasks import sync_with_service
from tests.unit.manager import make


def test_only_the_present_template_gets_new_privileges():
    service, labels = make.service(), {"shoal.run.privileged": "true"}
    task = make.task(service, state=TaskState.PENDING, on="")
    outdated = replace(task, spec=replace(task.spec, force_update=1), spec_version=0)
    service = replace(service, spec=replace(service.spec, labels=labels))
    assert [sync_with_service(pending, service).labels for pending in (task, outdated)] == [labels, {}]
