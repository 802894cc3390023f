"""What the timeline says of changes and problems."""

import pytest
from msgspec.structs import replace

from api.types.alerts import AlertReceiver, AlertSettings, Destination, Mailbox, Silence
from api.types.labelstate import CanaryStatus
from api.types.objects import MISPLACED, Meta, NodeState, TaskState, TaskStatus, UpdateStatus
from api.types.overview import FAULT, WARNING, Problem, ProblemEntry
from api.types.stacks import StackRevision
from api.types.swarm import ContainerSpec, PinnedImage, RestartPolicy, TaskSpec
from api.types.volumeidentity import Member, VolumeIdentity
from api.types.volumesets import TransferKind, VolumeSet
from base.clock import NS, rfc3339nano
from daemon.features.history.entries import entries_of_changes
from daemon.features.history.merge import merge_entries
from daemon.features.history.problems import ProblemTracker
from manager.store.memory import Change
from manager.store.view import View
from manager.volumes import transfers
from tests.unit.manager import make

WEB = make.service(2)
NEXT = make.service(2, task=TaskSpec(container_spec=ContainerSpec(image="web:2", env=["PASSWORD=hunter2"])))


class OneNode:
    node_name = View.node_name

    def get(self, kind, node_id):
        return make.node(node_id, away_until=1300 * NS if node_id == "rebooting" else 0)

    def service_named(self, name):
        return WEB


def entries(table, old, new, now=7):
    return list(entries_of_changes(OneNode(), [Change(1, table, (new or old).id, old, new)], now))


def texts(table, old, new):
    return [(entry.text, entry.reason, entry.severity) for entry in entries(table, old, new)]


def test_an_update_entry_lists_changed_fields_without_variable_values():
    changes = "changed image from busybox to web:2, Placement, Resources, variable PASSWORD"
    assert texts("services", WEB, NEXT) == [("updated", changes, "")]
    assert texts("services", WEB, make.service(5)) == [("scaled from 2 to 5", "", "")]
    assert texts("services", WEB, replace(WEB, meta=Meta(version=9))) == []


@pytest.mark.parametrize(
    ("message", "text", "severity"),
    [("manually requested rollback", "rolled back", ""), ("a task failed", "rolled back automatically", WARNING)],
)
def test_a_rollback_says_who_wanted_it(message, text, severity):
    back = replace(WEB, update_status=UpdateStatus(state="rollback_started", message=message))
    [entry] = entries("services", NEXT, back)
    assert (entry.action, entry.text, entry.severity) == ("rollback", text, severity)


def test_a_canary_is_deployed_and_promoted():
    waiting = replace(NEXT, canary=CanaryStatus(promoted_spec=WEB.spec))
    assert texts("services", WEB, waiting)[0][0] == "canary deployed"
    assert texts("services", waiting, NEXT) == [("canary promoted", "", "")]


def test_a_scheduled_run_is_no_deployment():
    cron = replace(WEB, spec=replace(WEB.spec, labels={"shoal.schedule": "@daily"}))
    run = replace(cron, spec=replace(cron.spec, task_template=replace(cron.spec.task_template, force_update=1)))
    assert texts("services", cron, run) == []


def test_a_node_joins_goes_down_and_returns():
    up, down = make.node("n1"), make.node("n1", state=NodeState.DOWN)
    nameless = replace(up, description=None)
    steps = [(None, nameless), (nameless, up), (up, down), (down, up), (up, None)]
    found = [(entry.name, entry.text) for old, new in steps for entry in entries("nodes", old, new)]
    assert found == [("host-n1", text) for text in ("joined", "is down", "is ready", "removed")]


def test_tasks_that_fail_or_are_restarted_are_recorded():
    def ended(state, error="", of=WEB):
        task = make.task(of)
        return texts("tasks", task, replace(task, status=TaskStatus(state=state, err=error)))

    assert ended(TaskState.FAILED, "out of memory") == [("web.1 failed on host-n1", "out of memory", FAULT)]
    assert ended(TaskState.COMPLETE) == [("web.1 exited on host-n1", "exit status 0", "")]
    once = make.service(task=make.template(restart=RestartPolicy(condition="none")))
    assert ended(TaskState.COMPLETE, of=once) == ended(TaskState.SHUTDOWN) == ended(TaskState.REJECTED, MISPLACED) == []


def problem(severity, since_s=100, **more):
    return Problem(about="nodes", what="down", key="k", severity=severity, since=rfc3339nano(since_s * NS), **more)


def test_a_problem_is_written_when_it_starts_worsens_and_ends():
    tracker = ProblemTracker()
    steps = [(101, WARNING), (120, WARNING), (125, WARNING), (130, FAULT), (135, WARNING), (140, ""), (145, "")]
    written = [entry for at, level in steps for entry in tracker.observe([problem(level)] * bool(level), at * NS)]
    assert [(entry.last_seen_ns // NS, entry.severity, entry.ongoing) for entry in written] == [
        (120, WARNING, True),
        (130, FAULT, True),
        (140, FAULT, False),
    ]
    assert len({(entry.key, entry.time_ns) for entry in written}) == 1


@pytest.mark.parametrize(
    ("reason", "expected"),
    [("its node is drained", [(130, "its node is drained"), (100, "exit 3")]), ("exit 3", [(100, "exit 3")])],
)
def test_a_problem_that_returns_with_another_cause_has_its_own_entry(reason, expected):
    tracker, stored = ProblemTracker(), {}
    for at, why in [(110, "exit 3"), (120, ""), (130, reason), (140, reason), (150, ""), (160, reason), (170, "")]:
        # The managers keep the start time of a problem that returns within a minute.
        stored |= {entry.key: entry for entry in tracker.observe([problem(FAULT, why=why)] * bool(why), at * NS)}
    assert [(entry.time_ns // NS, entry.reason) for entry in merge_entries(stored.values())] == expected


def test_consequences_are_in_the_timelines_of_their_services():
    effect = ProblemEntry(about="tasks", id="svc", what="", key="e", severity=FAULT, since=rfc3339nano(NS))
    assert [entry.id for entry in ProblemTracker().observe([problem(FAULT, consequences=[effect])], 200 * NS)] == [
        "",
        "svc",
    ]


def test_managers_agree_on_one_entry():
    def seen(since_s, until_s):
        return replace(ProblemTracker().observe([problem(FAULT, since_s)], until_s * NS)[0], ongoing=False)

    found = merge_entries([seen(100, 200), seen(103, 260), seen(900, 950)])
    assert [(entry.time_ns // NS, entry.last_seen_ns // NS) for entry in found] == [(900, 950), (100, 260)]
    removals = [*entries("services", WEB, None, now=500), *entries("services", WEB, None, now=20)]
    assert [entry.time_ns for entry in merge_entries(removals)] == [20]


def test_a_planned_reboot_is_no_failure():
    node = make.node("n1", away_until=1300 * NS, meta=Meta(updated_at=1020 * NS))
    down = replace(node, status=replace(node.status, state=NodeState.DOWN, message="heartbeat failure"))
    assert texts("nodes", node, down) == [("was stopped", "it has announced its return", "")]
    for on, code, kind in (("rebooting", 143, "event"), ("rebooting", 1, "task"), ("n1", 143, "task")):
        status = TaskStatus(state=TaskState.FAILED, timestamp=1001 * NS, exit_code=code, err="task: non-zero exit")
        [entry] = entries("tasks", None, replace(make.task(WEB, on=on), status=status))
        assert (entry.kind, entry.severity) == (kind, FAULT if kind == "task" else "")


def test_a_deployment_names_its_revision_user_and_build():
    revision = StackRevision(id="shop/7", stack="shop", number=7, user="ann", commit="1a2b3c")
    assert texts("stack_revisions", None, revision) == [("began a deployment", "revision 7, by ann, commit 1a2b3c", "")]
    template = replace(WEB.spec.task_template, pinned_image=PinnedImage(id="sha256:1"))
    built = replace(WEB, spec=replace(WEB.spec, task_template=template, labels={"com.docker.compose.image": "1"}))
    assert texts("services", WEB, built) == [("updated", "changed the build of image busybox", "")]


def test_moves_silences_and_sent_alerts_leave_entries():
    data = VolumeSet(id="set", members=[Member(service="web", slot=1)], volumes=["data"], node_id="n1")
    moved = texts("volumesets", data, replace(data, node_id="n2"))
    assert moved == [("has its data on host-n2 instead of host-n1", "volume data", "")]

    silenced = AlertSettings(silences=[Silence(target="w1", until=3600 * NS, comment="private")])
    assert texts("alert_settings", None, silenced) == [("Silenced w1 until 1970-01-01T01:00:00Z", "", "")]
    assert texts("alert_settings", silenced, None) == [("Ended the silence of w1", "", "")]

    receiver = AlertReceiver(id="ops", destination=Destination(url="https://hidden"))
    sent = replace(receiver, mailbox=Mailbox(delivered_at=5, delivered_title="Fault: x"))
    assert texts("alert_receivers", receiver, sent) == [("Sent to ops", "Fault: x", "")]
    assert texts("alert_receivers", sent, sent) == texts("alert_receivers", sent, None) == []


def test_a_restore_leaves_an_entry_once_it_has_replaced_the_data():
    identities = {"data": VolumeIdentity(created_ns=1)}
    data = VolumeSet(
        id="set", members=[Member(service="web", slot=1)], volumes=["data"], node_id="n1", identities=identities
    )
    begun = transfers.begin_transfer(data, TransferKind.RESTORE, "n1", 60 * NS, "t1")
    begun = transfers.update_transfer(begun, restored={"data": "copy"})
    assert texts("volumesets", data, begun) == []
    assert texts("volumesets", begun, transfers.fail_transfer(begun, "no space", 61 * NS)) == []
    done = transfers.finish_transfer(OneNode(), begun, identities, 61 * NS)
    reason = "volume data on host-n1; host-n1 keeps the replaced data as data.old-19700101T000100Z"
    assert texts("volumesets", begun, done) == [("was restored from a backup", reason, "")]
    assert texts("volumesets", transfers.update_transfer(begun, adopts=True), done) == [("adopted copy", reason, "")]


def test_a_problem_does_not_end_before_its_start_when_the_clock_goes_back():
    tracker, problem = (
        ProblemTracker(),
        Problem(about="", what="x", key="k", severity=FAULT, since=rfc3339nano(9000 * NS)),
    )
    tracker.observe([problem], 9010 * NS)
    [entry] = tracker.observe([], 2000 * NS)
    assert entry.time_ns <= entry.last_seen_ns
