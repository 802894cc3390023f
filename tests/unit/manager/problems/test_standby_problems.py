"""When a standby copy is a fault, and the hints that concern it."""

import pytest
from msgspec.structs import replace

from api.types.lease import EXCLUSIVE
from api.types.objects import Hold, NodeState, TaskState
from api.types.overview import FAULT, WARNING
from api.types.volumesets import Member, Phase, Standby, Transfer, TransferKind, VolumeSet
from base.clock import NS
from cli.swarm import volumetext
from daemon.features.volumes.listing import transfer_view
from manager.data.volumesets import find_placement
from tests.unit.manager import make
from tests.unit.manager.problems.test_incidents import listed, with_labels
from tests.unit.manager.problems.test_problems import DATABASE, NOW, slot_history, view

SERVICE = with_labels(DATABASE, {"shoal.volumes": "move", "shoal.volumes.standby": "1m"})
COPY = Standby(target="n1", node_id="n1", taken_at=NOW)


def volume_set(standby):
    return VolumeSet(id="set", members=[Member(service="web", slot=1)], volumes=["data"], node_id="n2", standby=standby)


@pytest.mark.parametrize(("target", "action"), [("", "--availability active"), ("n1", "on host-n1 and host-n2")])
@pytest.mark.parametrize(("age_s", "severity"), [(38, WARNING), (179, WARNING), (181, FAULT)])
def test_a_copy_that_is_not_refreshed_is_a_fault_once_it_is_late(target, action, age_s, severity):
    now = NOW + age_s * NS
    failing = replace(COPY, target=target, since=now, error="it failed")
    (problem,) = listed(make.node("n2"), SERVICE, volume_set(failing), now=now)
    assert (problem.what, problem.severity) == ("The standby copy of data is not refreshed", severity)
    assert action in problem.hint


def test_a_first_copy_that_cannot_be_made_is_a_fault_at_once():
    (problem,) = listed(make.node("n2"), SERVICE, volume_set(Standby(error="the swarm has no other node")))
    assert problem.severity == FAULT


@pytest.mark.parametrize(
    ("standby", "advised"),
    [(COPY, True), (None, False), (Standby(target="n1"), False), (replace(COPY, node_id="gone"), False)],
)
def test_the_hint_for_a_lost_node_names_the_failover_to_a_usable_copy(standby, advised):
    tasks = [replace(task, home="n2") for task in slot_history(SERVICE, "n2")]
    (problem,) = listed(make.node("n2", state=NodeState.DOWN), SERVICE, volume_set(standby), *tasks)
    assert problem.hint.startswith("start its shoald: it has the local volumes of web")
    assert ("shoal volume failover web" in problem.hint) == advised


@pytest.mark.parametrize(
    ("state", "labels", "warned"),
    [(TaskState.RUNNING, {}, True), (TaskState.SHUTDOWN, {}, False), (TaskState.RUNNING, {EXCLUSIVE: "true"}, False)],
)
def test_a_failover_warns_of_further_writes_unless_the_task_is_known_to_end(state, labels, warned):
    task = replace(make.task(SERVICE, on="n2", state=state), labels=labels)
    items = make.node("n2", state=NodeState.DOWN), SERVICE, task
    (problem,) = listed(*items, volume_set(COPY))
    assert ("may still take writes" in problem.hint) == warned
    transfer = Transfer(
        id="t", kind=TransferKind.FAILOVER, target="n1", phase=Phase.STOPPING, started_at=NOW, generation=1
    )
    shown = transfer_view(view(make.node("n1"), *items), replace(volume_set(COPY), transfer=transfer))
    assert ("host-n2 may still take writes" in volumetext.describe_loss(shown, NOW)) == warned
    assert "stopping" not in volumetext.transfer(shown)


@pytest.mark.parametrize(("kind", "hold"), [(TransferKind.MOVE, Hold.MOVE), (TransferKind.FAILOVER, Hold.NONE)])
def test_only_a_move_is_a_planned_wait(kind, hold):
    transfer = Transfer(id="t", kind=kind, target="n1", phase=Phase.STOPPING, started_at=NOW, generation=1)
    task = replace(make.task(SERVICE, on="", state=TaskState.PENDING), labels=SERVICE.spec.labels)
    found = find_placement(view(SERVICE, replace(volume_set(COPY), transfer=transfer)), task)
    assert (found.hold, found.reason) == (hold, f"waiting for the {kind.value} of its volume data")
