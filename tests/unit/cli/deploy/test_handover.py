"""A deployment waits for the writers of a removed service, and a restore or an adoption for its task."""

from __future__ import annotations

import argparse

import msgspec
import pytest

from api.errors import Conflict, Unavailable
from cli.swarm import volume, volumestart
from cli.swarm.deploy import handover
from tests.unit.data.stacks import mounting, plan, stack_of


class Manager:
    """Has one task of the service `old`, whose state changes with each request."""

    def __init__(self, *states, services=(), node="ready", replicas=1):
        self.states, self.services, self.node, self.replicas = list(states), services, node, replicas

    def get(self, path, kind):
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
def test_other_tasks_do_not_hold_a_deployment_up(keys, source) -> None:
    manager = Manager("running", "unread", **keys)
    handover.wait_for_removed_writers(manager, {source}, -1)
    assert manager.states == ["unread"]


def test_only_a_missing_build_excuses_a_task_that_does_not_start_on_restored_data(monkeypatch, capsys) -> None:
    unbuilt = "No such image: app (failed to fetch build 0f3a from other nodes: no node has a copy)"
    failures = ["db.1 does not run: task: non-zero exit (1)", unbuilt]
    monkeypatch.setattr(volume, "start_failure", lambda *_: failures.pop(0))
    with pytest.raises(Unavailable, match=r"restored data, but db\.1 does not run"):
        volume._require_start(None, "db", None, "restored data")
    volume._require_start(None, "db", None, "restored data")
    assert unbuilt in capsys.readouterr().err


def test_a_service_at_scale_0_is_not_expected_to_run_on_restored_data(monkeypatch) -> None:
    status = argparse.Namespace(state="orphaned", err="")
    orphan = argparse.Namespace(id="t1", slot=1, desired_state="shutdown", status=status)
    monkeypatch.setattr(volumestart, "tasks_of", lambda *_: [orphan])
    for replicas, awaited in ((0, []), (1, [orphan])):
        service = argparse.Namespace(id="db", spec={"Name": "db", "Mode": {"Replicated": {"Replicas": replicas}}})
        assert volumestart._tasks_on_volumes(None, service, argparse.Namespace(slots=["db.1"])) == awaited
