"""The values of an interrupted `shoal env set` go back only if no service has them any more."""

import pytest

from api.types.stacks import LockView, Origin, Result, RevisionView, StackHistory
from cli.swarm.deploy.apply.interruptions import find_undone_values
from tests.unit.cli.deploy.test_translation import stack_of

NOW = "2027-01-15T08:00:00Z"


def specs_with(web, worker):
    stack, _ = stack_of({"web": {"environment": {"KEY": web}}, "worker": {"environment": {"KEY": worker}}})
    return [service.spec for service in stack.services]


@pytest.mark.parametrize(("present", "undone"), [(("old", "old"), [2]), (("new", "old"), []), (("new", "new"), [])])
def test_an_interrupted_value_is_undone_once_all_services_have_the_earlier_one(present, undone):
    facts = {"time": NOW, "user": "ann", "commit": "", "rollback_to": 0, "changed": []}
    change = {"planned": ["s_web", "s_worker"], "origin": Origin(changed_values=["KEY"])}
    revisions = [
        RevisionView(number=1, result=Result.SUCCEEDED, services=specs_with("old", "old"), **facts),
        RevisionView(number=2, result=Result.INTERRUPTED, services=specs_with("new", "new"), **change, **facts),
        RevisionView(number=3, result=Result.RUNNING, **facts),
    ]
    lock = LockView(holder="ann", since=NOW, expires_at=NOW)
    history = StackHistory(revisions=revisions, present=specs_with(*present), lock=lock)
    assert [revision.number for revision in find_undone_values(history)] == undone
