"""What the web UI says of a drain, and which change its rollback undoes."""

from types import SimpleNamespace

import msgspec
import pytest

from api.client.dryrun import Change
from api.client.stackplan import format_plan
from api.types.servicestatus import PlannedResult
from api.types.stacks import StackHistory
from base import decoding
from daemon.ui.drain import describe_effect, is_affected
from daemon.ui.handchanges import choose_target, list_hand_changes, list_rejections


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
    assert [expected in line.text for line in lines] == ([True] if expected else [])


@pytest.mark.parametrize(
    ("mount", "expected"),
    [
        ({"Source": "/srv/pg"}, "starts without the data"),
        ({"Source": "/srv/pg", "ReadOnly": True}, "down while it moves"),
        ({"Source": "/run/app.sock"}, "down while it moves"),
    ],
)
def test_a_drain_names_the_data_of_a_host_directory(mount, expected):
    report = SimpleNamespace(id="s", name="db", mode="replicated", schedule=None, volumes=None)
    task = SimpleNamespace(node_id="a", spec={"ContainerSpec": {"Mounts": [{"Type": "bind"} | mount]}})
    (line,) = describe_effect(report, {}, [task], "a", is_last=False)
    assert expected in line.text


@pytest.mark.parametrize(
    ("node", "state", "desired", "expected"),
    [
        ("a", "running", "running", True),
        ("a", "starting", "running", True),
        ("a", "ready", "ready", True),
        ("a", "running", "shutdown", False),
        ("a", "complete", "complete", False),
        ("b", "running", "running", True),
        ("b", "starting", "running", False),
    ],
)
def test_a_drain_counts_starting_tasks_but_not_those_that_have_moved(node, state, desired, expected):
    task = SimpleNamespace(node_id=node, desired_state=desired, status=SimpleNamespace(state=state))
    assert is_affected(task, "a") is expected


def spec(image, replicas=1, restarts=0, **labels):
    mounts = [{"Type": "volume", "Source": "rows", "Target": "/data"}]
    task = {"ContainerSpec": {"Image": image, "Mounts": mounts}, "ForceUpdate": restarts}
    return {"Name": "web", "Labels": labels, "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": replicas}}}


def job(image):
    return spec(image) | {"Mode": {"ReplicatedJob": {}}}


def revision(service, result="succeeded", **fields):
    return {"Time": "2026-01-31T14:00:00Z", "Result": result, "Services": [service], **fields}


RELEASES = [revision(spec("1")), revision(spec("2"))]
ROUTE = {"shoal.http.host": "shop.test", "shoal.http.port": "80"}
TARGETS = {
    "as deployed": (RELEASES, spec("2"), 0),
    "image": (RELEASES, spec("3"), 2),
    "label": (RELEASES, spec("2", team="a"), 2),
    "count": (RELEASES, spec("2", 3), 0),
    "restart": (RELEASES, spec("2", restarts=1), 0),
    "image and count": (RELEASES, spec("3", 3), 2),
    "backups": (RELEASES, spec("2", **{"shoal.backup": "@daily"}), 0),
    "volume policy": (RELEASES, spec("2", **{"shoal.volumes": "stay"}), 0),
    "access rule": ([revision(spec("1", **ROUTE))], spec("1", **ROUTE, **{"shoal.http.allow": "10.0.0.0/8"}), 0),
    "job": ([revision(job("1"))], job("2"), 0),
    "ended canary": ([revision(spec("1")), revision(spec("2"), Unpromoted=["web"])], spec("1"), 0),
    "not deployed": ([*RELEASES, revision(spec("3"), "failed")], spec("2"), 0),
    "after a failure": ([*RELEASES, revision(spec("3"), "failed")], spec("4"), 0),
    "reverted": ([*RELEASES, revision(spec("3"), "reverted")], spec("2"), 0),
    "after a reversion": ([*RELEASES, revision(spec("3"), "reverted")], spec("4"), 2),
    "rolled back by the swarm": ([*RELEASES, revision(spec("3"), "submitted")], spec("2"), 0),
    "rolled back by docker": (RELEASES, spec("1"), 0),
    "rolled back and scaled": (RELEASES, spec("1", 3), 0),
    "rolled back to a change by hand": ([revision(spec("1"), "found"), revision(spec("2"))], spec("1"), 0),
    "undone change made again": (
        [*RELEASES, revision(spec("3"), "found"), revision(spec("2"), RollbackTo=2)],
        spec("3"),
        4,
    ),
    "no history": ([], spec("1"), 0),
}


def history_of(revisions, *present, promoted=()):
    recorded = [{"Number": number, "Changed": ["web"]} | each for number, each in enumerate(revisions, 1)]
    fields = {"Revisions": recorded, "Present": present, "Promoted": promoted}
    return decoding.from_json(msgspec.json.encode(fields), StackHistory)


@pytest.mark.parametrize(("revisions", "present", "target"), TARGETS.values(), ids=TARGETS)
def test_a_change_by_hand_is_told_from_a_deployment(revisions, present, target):
    history = history_of(revisions, present)
    assert (bool(list_hand_changes(history)), choose_target(history)) == (bool(target), target)


@pytest.mark.parametrize("unpromoted", [[], ["web"]])
def test_a_change_to_another_service_does_not_bring_a_rejected_version_back(unpromoted):
    db = spec("1") | {"Name": "db"}
    releases = [
        revision(None, Services=[spec("1"), db]),
        revision(None, Services=[spec("2"), db], Unpromoted=unpromoted),
    ]
    assert choose_target(history_of(releases, spec("1"), spec("9") | {"Name": "db"})) == 0


CANARY = revision(spec("3"), Unpromoted=["web"])
REJECTIONS = {
    "as deployed": (history_of(RELEASES, spec("2")), []),
    "changed by hand": (history_of(RELEASES, spec("3")), []),
    "rolled back": (history_of(RELEASES, spec("1")), [(2, True)]),
    "in part": (history_of([*RELEASES, revision(spec("3"), Changed=["db", "web"])], spec("2")), [(3, False)]),
    "waiting canary": (history_of([*RELEASES, CANARY], spec("3"), promoted=[spec("2")]), []),
    "two canaries": (history_of([*RELEASES, CANARY, CANARY], spec("2")), [(4, True), (3, True)]),
}


@pytest.mark.parametrize(("history", "expected"), REJECTIONS.values(), ids=REJECTIONS)
def test_a_revision_whose_services_were_rolled_back_is_rejected(history, expected):
    assert [(each.revision, each.is_whole) for each in list_rejections(history)] == expected


def test_a_plan_does_not_depend_on_the_order_of_the_docker_cli():
    def plan(*names):
        changes = [Change("create", "networks" if name == "net" else "services", "", {}) for name in names]
        return [line.split()[1] for line in format_plan(changes, [PlannedResult(name=name) for name in names])]

    assert plan("net", "web", "db") == plan("net", "db", "web") == ["net", "db", "web"]
