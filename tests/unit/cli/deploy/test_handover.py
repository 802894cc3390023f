"""A deployment waits for the writers of a removed service, and a restore or an adoption for its task."""

import argparse

import msgspec
import pytest

from api.errors import Conflict, Unavailable
from cli.swarm import volume, volumestart
from cli.swarm.deploy.apply import handover
from tests.unit.data.stacks import mounting, plan, stack_of


class Manager:
    """Has one task of the service `old`, whose state changes with each request."""

    def __init__(self, *states, services=(), node="ready", replicas=1):
        self.states, self.services, self.node, self.replicas = list(states), services, node, replicas

    def get(self, path, kind, filters=None):
        if path == "/services":
            mode = {"Replicated": {"Replicas": self.replicas}}
            return [argparse.Namespace(id=name, spec={"Name": name, "Mode": mode}) for name in self.services]
        if path == "/nodes":
            return [argparse.Namespace(id="w1", status=argparse.Namespace(state=self.node))]
        status = argparse.Namespace(state=self.states.pop(0) if len(self.states) > 1 else self.states[0])
        spec = msgspec.to_builtins(stack_of({"old": mounting("v")}).services[0].spec.task_template)
        return [argparse.Namespace(id="t1", service_id="old", node_id="w1", status=status, spec=spec)]


def test_a_renamed_service_waits_until_the_old_task_has_ended() -> None:
    sources = plan({"new": mounting("v")}, before={"old": mounting("v")}).gained["s_new"]
    manager = Manager("running", "running", "shutdown", "unread")
    handover.wait_for_removed_writers(manager, sources, 60)
    assert manager.states == ["unread"]
    with pytest.raises(Conflict, match="t1 of a removed service still writes"):
        handover.wait_for_removed_writers(Manager("running"), sources, -1)


def test_a_deployment_waits_for_the_task_of_a_service_that_is_scaled_to_0() -> None:
    with pytest.raises(Conflict, match="t1 of the stopped service old still writes"):
        handover.wait_for_removed_writers(Manager("running", services=["old"], replicas=0), {"v"}, -1)


@pytest.mark.parametrize(("keys", "source"), [({"services": ["old"]}, "v"), ({"node": "down"}, "v"), ({}, "other")])
def test_only_removed_writers_of_the_same_volume_on_live_nodes_are_waited_for(keys, source) -> None:
    manager = Manager("running", "unread", **keys)
    handover.wait_for_removed_writers(manager, {source}, -1)
    assert manager.states == ["unread"]


def test_a_service_at_scale_0_is_not_expected_to_run_on_restored_data(monkeypatch) -> None:
    status = argparse.Namespace(state="orphaned", err="")
    orphan = argparse.Namespace(id="t1", slot=1, desired_state="shutdown", status=status)
    monkeypatch.setattr(volumestart, "tasks_of", lambda *_: [orphan])
    for replicas, awaited in ((0, []), (1, [orphan])):
        service = argparse.Namespace(
            id="db", stopped_at="", spec={"Name": "db", "Mode": {"Replicated": {"Replicas": replicas}}}
        )
        assert volumestart._tasks_on_volumes(None, service, argparse.Namespace(slots=["db.1"])) == awaited


class Restored:
    """A manager whose service `db` has one task. Its volume moves on for so many requests, and then the task runs."""

    def __init__(self, state, *, missing=(), moves_for=0):
        self.state, self.missing, self.moves_for = state, list(missing), moves_for

    def tasks(self, service):
        status = argparse.Namespace(state=self.state, err="any words")
        desired = "running" if self.state in ("pending", "running") else "shutdown"
        return [argparse.Namespace(id="t1", slot=1, desired_state=desired, status=status, hint="")]

    def get(self, path, kind, **query):
        if path != "/swarm/volumes":
            return argparse.Namespace(
                id="db", stopped_at="", spec={"Name": "db"}, pinned_image=argparse.Namespace(id="sha256:1")
            )
        self.moves_for -= 1
        if self.moves_for == 0:
            self.state = "running"
        return argparse.Namespace(volumes=[argparse.Namespace(transfer=self.moves_for >= 0, slots=["db.1"])])

    def post(self, path, kind, body):
        return kind(images=[image for image in body.images if image in self.missing])


@pytest.fixture
def require_start(monkeypatch):
    monkeypatch.setattr(volumestart, "tasks_of", Restored.tasks)
    monkeypatch.setattr(volumestart, "UNSCHEDULABLE_S", -1)
    transfer = argparse.Namespace(slots=["db.1"], way_back="")
    return lambda manager: volume._require_start(manager, "db", transfer, "restored data")


def test_only_a_missing_build_excuses_a_task_that_does_not_start_on_restored_data(require_start, capsys) -> None:
    for manager in (Restored("rejected"), Restored("failed", missing=["sha256:1"]), Restored("pending")):
        with pytest.raises(Unavailable, match=r"restored data, but db\.1 does not run"):
            require_start(manager)
    require_start(Restored("rejected", missing=["sha256:1"]))
    assert "db.1 does not run: any words" in capsys.readouterr().err


def test_a_restore_waits_while_the_volume_moves_on(require_start) -> None:
    manager = Restored("pending", moves_for=2)
    require_start(manager)
    assert manager.state == "running"
