"""What the web UI says of a drain, and which change its rollback undoes."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest

from api.client.dryrun import Change
from api.client.stackplan import format_plan
from api.types.servicestatus import PlannedResult
from api.types.stacks import StackHistory
from base import decoding
from daemon.ui.drain import describe_effect
from daemon.ui.handchanges import choose_target, list_hand_changes


@pytest.mark.parametrize(
    ("labels", "report", "nodes", "is_last", "expected"),
    [
        ({}, {}, "b", False, ""),
        ({}, {}, "ab", False, "db moves 1 of its 2 tasks"),
        ({}, {}, "a", False, "down while it moves"),
        ({}, {}, "a", True, "because no other node takes tasks"),
        ({}, {"mode": "global"}, "ab", False, "stops on this node"),
        ({}, {"volumes": True}, "a", False, "starts without the data"),
        ({"shoal.volumes": "stay"}, {"volumes": True}, "a", False, "db will be down until this node is active again"),
        ({"shoal.volumes": "stay"}, {"volumes": True}, "ab", False, "db will lack 1 of its 2 tasks until"),
        ({"shoal.volumes": "move"}, {"volumes": True}, "a", False, "moves with its volumes"),
    ],
)
def test_the_effect_of_a_drain(labels, report, nodes, is_last, expected):
    fields = {"id": "s", "name": "db", "mode": "replicated", "schedule": None, "volumes": None} | report
    tasks = [SimpleNamespace(node_id=node, spec={}) for node in nodes]
    lines = list(describe_effect(SimpleNamespace(**fields), {"Labels": labels}, tasks, "a", is_last=is_last))
    assert [expected in line for line in lines] == ([True] if expected else [])


def spec(image, replicas=1, **labels):
    task = {"ContainerSpec": {"Image": image}}
    return {"Name": "web", "Labels": labels, "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": replicas}}}


AUTOSCALED = {"shoal.scale": "1-3 cpu=60%"}


@pytest.mark.parametrize(
    ("revisions", "present", "is_by_hand", "target"),
    [
        ([("succeeded", spec("1")), ("succeeded", spec("2"))], spec("2"), False, 0),
        ([("succeeded", spec("1")), ("succeeded", spec("2"))], spec("3"), True, 2),
        ([("succeeded", spec("1"))], spec("1", 3), True, 0),
        ([("succeeded", spec("1", **AUTOSCALED))], spec("1", 3, **AUTOSCALED), False, 0),
        ([("succeeded", spec("1")), ("failed", spec("2"))], spec("1"), False, 0),
        ([("succeeded", spec("1")), ("failed", spec("2"))], spec("3"), False, 0),
        ([], spec("1"), False, 0),
    ],
    ids=["as deployed", "image", "count", "autoscaler", "not deployed", "after a failure", "no history"],
)
def test_a_change_by_hand_is_told_from_a_deployment(revisions, present, is_by_hand, target):
    recorded = [
        {"Number": number, "Time": "2026-01-31T14:00:00Z", "Result": result, "Services": [service]}
        for number, (result, service) in enumerate(revisions, 1)
    ]
    history = decoding.from_json(msgspec.json.encode({"Revisions": recorded, "Present": [present]}), StackHistory)
    assert (bool(list_hand_changes(history)), choose_target(history)) == (is_by_hand, target)


def test_a_plan_does_not_depend_on_the_order_of_the_docker_cli():
    def plan(*names):
        changes = [Change("create", "networks" if name == "net" else "services", "", {}) for name in names]
        return [line.split()[1] for line in format_plan(changes, [PlannedResult(name=name) for name in names])]

    assert plan("net", "web", "db") == plan("net", "db", "web") == ["net", "db", "web"]
