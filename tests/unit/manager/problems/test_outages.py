"""Outages are faults whatever their cause, and a manager without a leader says what it sees."""

import pytest
from msgspec.structs import replace

from api.types.container import HealthConfig
from api.types.labelstate import BackupStatus, ScheduledRun, ScheduleStatus, SlotStatus
from api.types.objects import JobStatus, ManagerStatus, NodeState, NodeStatus, TaskState, UpdateStatus
from api.types.overview import FAULT, flatten_problems
from api.types.swarm import GlobalJob, GlobalService, ServiceMode, UpdateConfig
from api.types.usage import HostFinding, NodeUsage
from api.types.volumesets import Member, Phase, Transfer, TransferKind, VolumeSet
from base.clock import NS, rfc3339nano
from manager.dispatcher import absences
from manager.problems import stalls
from manager.problems.causes import group_by_cause
from manager.problems.leaderless import Contacts
from manager.problems.rules import Observations, find_problems, is_sound
from manager.problems.starttimes import StartTimes
from tests.unit.manager import make
from tests.unit.manager.problems.test_incidents import GONE, JOB, N1, PINNED, ROUTE, WAITS, faults, listed, with_labels
from tests.unit.manager.problems.test_problems import (
    DATABASE,
    NOW,
    NOW_S,
    again,
    changed,
    ended,
    labelled,
    slot_history,
    view,
)

SITE = with_labels(make.service(), ROUTE)
DOWN = "The site shop.test is down"
DRAINED = make.node("n2", availability="drain")


def after(seconds, *items, observations=None):
    """The faults when this state has lasted so long, with grace periods."""
    store, times = view(*items), StartTimes()
    for now in range(NOW, NOW + seconds * NS + 1, 5 * NS):
        found = find_problems(store, store.all(type(SITE)), observations or Observations("n1"), now)
        problems = group_by_cause(store, times.add_start_times(found, now), now)
    return [problem for problem in flatten_problems(problems) if problem.severity == FAULT]


# --- sites ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("successor", [TaskState.READY, TaskState.PREPARING, TaskState.STARTING, None])
def test_a_site_that_has_served_and_stays_without_a_task_is_down(successor):
    tasks = [changed(ended(SITE, "", at=NOW_S, code=0), state=TaskState.COMPLETE)]
    if successor is not None:
        tasks.append(make.task(SITE, state=successor, created=NOW_S))
    assert after(55, N1, SITE, *tasks) == []
    assert [problem.what for problem in after(70, N1, SITE, *tasks)] == [DOWN]


STOPPED = changed(GONE, state=TaskState.SHUTDOWN, ran_at=NS, timestamp=NOW)
PINNED_SITE = with_labels(PINNED, ROUTE)
GLOBAL_SITE = replace(PINNED_SITE, spec=replace(PINNED_SITE.spec, mode=ServiceMode(global_=GlobalService())))
WITHOUT_A_NODE = [(PINNED_SITE, STOPPED, WAITS), (GLOBAL_SITE, replace(STOPPED, slot=0))]
AWAY = {"state": NodeState.DOWN, "away_until": NOW + 3600 * NS}


@pytest.mark.parametrize("site", WITHOUT_A_NODE)
@pytest.mark.parametrize("more", [{}, {"state": NodeState.DOWN}, AWAY])
def test_a_site_that_a_drain_leaves_without_a_node_is_down_after_a_minute(site, more):
    items = make.node("n1", away_until=NOW + 3600 * NS), make.node("n2", availability="drain", **more), *site
    assert after(55, *items) == []
    assert DOWN in [problem.what for problem in after(65, *items)]


@pytest.mark.parametrize("site", WITHOUT_A_NODE)
@pytest.mark.parametrize("more", [AWAY, {"availability": "drain", "labels": {"shoal.ssh.availability": "active"}}])
def test_a_planned_reboot_excuses_a_site_for_ten_minutes(site, more):
    items = N1, make.node("n2", **more), *site
    assert after(590, *items) == []
    assert DOWN in [problem.what for problem in after(620, *items)]


def test_a_drain_excuses_a_site_while_its_volume_moves_or_a_task_starts():
    transfer = Transfer(id="t", kind=TransferKind.MOVE, target="n1", phase=Phase.COPYING, started_at=NOW, generation=1)
    moving = VolumeSet(id="set", members=[Member(service="web", slot=1)], volumes=["data"], node_id="n2")
    items = N1, DRAINED, SITE, STOPPED, replace(WAITS, home="n2")
    assert DOWN in [problem.what for problem in after(65, *items, moving)]
    assert after(590, *items, replace(moving, transfer=transfer)) == []
    assert after(590, *items, make.task(SITE, 2, state=TaskState.STARTING, created=NOW_S, at=NOW_S)) == []


def test_a_drain_that_leaves_a_replica_without_room_is_no_fault():
    web = with_labels(make.service(2), ROUTE)
    stopped = make.task(web, 2, on="n2", state=TaskState.SHUTDOWN, desired=TaskState.SHUTDOWN, created=NOW_S - 100)
    waits = make.task(web, 2, state=TaskState.PENDING, on="", created=NOW_S - 30)
    items = web, make.task(web), stopped, changed(waits, err="no suitable node (max replicas per node limit exceed)")
    assert faults(DRAINED, *items) == []
    assert faults(make.node("n2"), *items) == ["web is missing 1 task"]


def test_a_planned_absence_does_not_excuse_what_a_lost_node_causes():
    web = with_labels(make.service(2), ROUTE)
    waiting = [replace(WAITS, id=home, slot=slot, home=home) for slot, home in ((1, "n2"), (2, "n3"))]
    assert DOWN in faults(changed(DRAINED, state=NodeState.DOWN), make.node("n3", state=NodeState.DOWN), web, *waiting)


def test_a_service_without_a_route_is_down_with_its_last_task_and_so_are_the_causes():
    web, lost = make.service(2), make.node("n2", state=NodeState.DOWN)
    waiting = [replace(WAITS, id=f"waits{slot}", slot=slot, home="n2") for slot in (1, 2)]

    def levels(seconds, *tasks):
        return {problem.key.partition("/")[0]: problem.level for problem in after(seconds, N1, lost, web, *tasks)}

    assert levels(20, make.task(web), waiting[1]) == {"node-down": "degraded", "missing-tasks": "degraded"}
    assert levels(0, *waiting) == {"node-down": "down", "missing-tasks": "down"}
    before_reboot = replace(ended(web, "", at=NOW_S - 5, ran_s=60), node_id=lost.id, meta=waiting[0].meta)
    assert levels(0, before_reboot, *waiting) == {"node-down": "down", "missing-tasks": "down"}


@pytest.mark.parametrize(("ran_s", "level"), [(2, "down"), (45, "degraded")])
@pytest.mark.parametrize("state", [TaskState.READY, TaskState.RUNNING])
def test_a_crash_loop_has_one_level_during_and_between_its_runs(ran_s, level, state):
    web = make.service()
    tasks = ended(web, "task: non-zero exit (3)", at=NOW_S - 5, ran_s=ran_s), again(web, 5, since_s=300, state=state)
    assert [problem.level for problem in after(0, N1, web, *tasks)] == [level]


def test_a_global_service_is_down_with_its_only_node():
    service = replace(GLOBAL_SITE, spec=replace(GLOBAL_SITE.spec, labels={}))
    left = make.task(service, 0, on="n2", desired=TaskState.SHUTDOWN)
    assert not is_sound(view(service, left, make.node("n2", state=NodeState.DOWN)), service, NOW)
    root, outage = after(20, N1, make.node("n2", state=NodeState.DOWN), service, left)
    assert (root.key, root.level, outage.what) == ("node-down/n2", "down", "web is down")
    assert after(20, N1, make.node("n2", **AWAY), service, left) == []


# --- schedules, backups and updates -----------------------------------------------------------------------------------

NO_SUCCESS = "No scheduled run of web has succeeded for two periods"
START_S = 6000


def scheduled(states, *, times="* * * * *", handled_s=None):
    """A run in each minute from `START_S` on. The last one is the current run."""
    last_s = START_S + 60 * (len(states) - 1)
    run = ScheduledRun(started_at=last_s * NS, finished_at=(last_s + 2) * NS if states[-1].terminal else 0)
    status = ScheduleStatus(handled_until=(handled_s or last_s) * NS, run=run)
    job = replace(JOB, schedule=status, job=JobStatus(iteration=len(states) - 1))
    job = with_labels(job, {"shoal.schedule": times, "shoal.schedule.overlap": "replace"})
    tasks = []
    for number, state in enumerate(states):
        task = make.task(job, state=state, created=START_S + 60 * number, at=START_S + 60 * number + 2)
        tasks.append(replace(task, job_iteration=number))
    return job, *tasks


@pytest.mark.parametrize(("replaced", "said"), [(1, []), (2, [NO_SUCCESS]), (4, [NO_SUCCESS])])
def test_a_job_whose_runs_are_all_replaced_is_a_fault(replaced, said):
    items = scheduled([TaskState.COMPLETE, *[TaskState.SHUTDOWN] * replaced, TaskState.RUNNING])
    assert faults(*items, now=(START_S + 60 * (replaced + 1) + 5) * NS) == said


def test_a_schedule_that_starts_no_runs_is_a_fault_but_a_new_schedule_is_not():
    items = scheduled([TaskState.COMPLETE])
    assert faults(*items, now=(START_S + 170) * NS) == []
    assert faults(*items, now=(START_S + 190) * NS) == [NO_SUCCESS]
    assert faults(*scheduled([TaskState.COMPLETE], handled_s=NOW_S), now=NOW + 50 * NS) == []


def test_a_global_job_without_a_node_has_no_success():
    job, done = scheduled([TaskState.COMPLETE], handled_s=START_S + 180)
    job = replace(job, spec=replace(PINNED.spec, labels=job.spec.labels, mode=ServiceMode(global_job=GlobalJob())))
    assert faults(DRAINED, job, done, now=(START_S + 190) * NS) == [NO_SUCCESS]


def test_a_drain_does_not_excuse_a_schedule():
    job, done, _ = scheduled([TaskState.COMPLETE, TaskState.PENDING])
    waits = replace(WAITS, job_iteration=1, meta=replace(WAITS.meta, created_at=(START_S + 60) * NS))
    assert faults(DRAINED, job, done, waits, now=(START_S + 100) * NS) == []
    assert NO_SUCCESS in faults(DRAINED, job, done, waits, now=(START_S + 190) * NS)


@pytest.mark.parametrize(
    ("age_s", "run", "late"),
    [
        (650, {}, False),
        (670, {}, True),
        (4000, {"started_at": 9990 * NS}, False),
        (670, {"started_at": 6300 * NS}, True),
    ],
)
def test_a_backup_without_a_success_for_two_periods_is_a_fault(age_s, run, late):
    labels = {"shoal.backup": "*/5 * * * *", "shoal.backup.repository": "/backups", "shoal.backup.secret": "key"}
    status = BackupStatus(taken_at=START_S * NS, run_id="run" if run else "", **run)
    service = with_labels(make.service(slots={1: SlotStatus(backup=status)}), labels)
    found = [problem.what for problem in stalls.backup_problems(service, (START_S + age_s) * NS)]
    assert found == (["web.1 has not been backed up for two periods"] if late else [])
    assert set(found) <= set(faults(service, now=(START_S + age_s) * NS))


@pytest.mark.parametrize(("delay_s", "age_s", "stalled"), [(0, 590, False), (0, 620, True), (3600, 3000, False)])
def test_an_update_without_progress_is_a_fault(delay_s, age_s, stalled):
    web = make.service(
        update=UpdateConfig(delay=delay_s * NS), update_status=UpdateStatus(state="updating", started_at=NS)
    )
    task = make.task(web, created=NOW_S)
    assert not is_sound(view(web, task), web, NOW)
    said = ["The update of web has made no progress for 10 min"] if stalled else []
    assert faults(web, task, now=NOW + age_s * NS) == said


def test_an_update_may_wait_for_the_start_period():
    template = make.template()
    container = replace(template.container_spec, healthcheck=HealthConfig(start_period=1800 * NS))
    status = UpdateStatus(state="updating", started_at=NOW)
    web = make.service(task=replace(template, container_spec=container), update_status=status)
    assert [len(list(stalls.update_problems(web, [], NOW + age_s * NS))) for age_s in (2000, 2500)] == [0, 1]


def test_a_rollback_after_a_full_disk_does_not_point_to_missing_output():
    error = "failed to create the container: no space left on device"
    web = make.service(update_status=UpdateStatus(state="rollback_completed", started_at=NOW, failure=error))
    (problem,) = listed(web, ended(web, error, at=NOW_S), make.task(web, created=NOW_S))
    assert problem.hint.startswith("free space on its node")


@pytest.mark.parametrize("old_node", [make.node("n2"), changed(DRAINED, state=NodeState.DOWN)])
def test_a_single_task_that_starts_without_its_data_is_a_fault(old_node):
    left = "web.1 moved from host-n2 to host-n1 without its local volumes"
    assert left in faults(old_node, DATABASE, *slot_history(DATABASE, "n2", "n1"))
    for service in (make.service(2, task=DATABASE.spec.task_template), labelled(DATABASE, "prefer")):
        assert faults(old_node, service, *slot_history(service, "n2", "n1")) == []


def test_a_stored_login_in_a_backup_location_is_listed_without_its_password():
    found = listed(with_labels(make.service(), {"shoal.backup.repository": "s3:https://ann:hunter2@host/bucket"}))
    assert "web has a login in its label shoal.backup.repository" in [problem.what for problem in found]
    assert "hunter2" not in repr(found)


def test_a_full_disk_waits_for_its_culprit_and_the_hint_removes_no_data():
    full = NodeUsage(disk_bytes=95, disk_size=100)
    finding = HostFinding(check="disk", what="full", why="the largest users are volume shop_data (95B)")

    def seen(usage, age_s):
        return after(0, N1, observations=Observations("n1", usages={"n1": usage}, since={"disk/n1": NOW - age_s * NS}))

    assert (len(seen(full, 10)), len(seen(full, 45))) == (0, 1)
    (problem,) = seen(replace(full, findings=[finding]), 10)
    assert problem.why == finding.why
    assert " rm" not in problem.hint


# --- without a leader -------------------------------------------------------------------------------------------------

MANAGERS = [
    replace(
        make.node(f"n{number}", manager_status=ManagerStatus(raft_id=number)),
        status=NodeStatus(state=NodeState.READY, addr=f"192.0.2.{number}"),
    )
    for number in (1, 2, 3)
]


def leaderless(unreachable, *, led=(), managers=3, probes=()):
    contacts = Contacts("n1", frozenset(unreachable), frozenset(led))
    seen = Observations("", unreachable, {"n1": NodeUsage(unreachable=list(probes))}, contacts=contacts)
    return after(20, *MANAGERS[:managers], SITE, make.task(SITE, on="n2"), observations=seen)


def test_a_manager_without_a_leader_names_lost_managers_and_sites():
    root, *consequences = leaderless(["n2", "n3"], probes=["192.0.2.2"])
    assert root.what == "host-n1 has no leader, and cannot reach host-n2, host-n3"
    assert root.consequences == consequences
    assert [problem.what for problem in consequences] == [
        "The site shop.test is down at host-n1",
        "Manager host-n2 is unreachable",
        "Manager host-n3 is unreachable",
    ]
    assert "keep running" not in root.why


def test_a_site_whose_daemons_are_silent_may_still_serve():
    root, *consequences = leaderless(["n2", "n3"])
    assert root.why.startswith("shop.test may be down")
    assert not any("site" in problem.what for problem in consequences)


@pytest.mark.parametrize(
    ("unreachable", "more", "advised"),
    [(["n2", "n3"], {}, False), (["n2"], {"led": ["n3"]}, False), (["n2"], {"managers": 2}, True)],
)
def test_a_new_cluster_is_advised_only_if_no_others_can_have_a_quorum(unreachable, more, advised):
    assert ("--force-new-cluster" in leaderless(unreachable, **more)[0].hint) == advised


def test_a_new_cluster_is_not_advised_before_the_others_were_asked():
    (problem,) = after(20, *MANAGERS, observations=Observations(""))
    assert problem.key == "no-leader"
    assert "--force-new-cluster" not in problem.hint


def test_a_removed_manager_says_so_and_reports_no_fault():
    seen = Observations("", contacts=Contacts("n1", is_removed=True))
    assert after(60, *MANAGERS, observations=seen) == []
    assert [problem.what for problem in find_problems(view(*MANAGERS), [], seen, NOW)] == [
        "host-n1 was removed from the swarm"
    ]


def test_only_an_announced_stop_is_called_one_and_it_does_not_date_the_next_outage():
    stopped = absences.record_announced_absence(make.node("n2"), 300, NOW)
    returned = absences.record_announced_absence(stopped, 0, NOW + 20 * NS)
    assert absences.record_announced_absence(returned, 0, NOW + 25 * NS) is returned
    assert not absences.record_announced_absence(returned, 1, NOW + 25 * NS).has_returned
    times, seen = StartTimes(), {}
    for second in range(60):
        node = changed(stopped, state=NodeState.DOWN) if second < 20 else returned
        node, now = changed(node, state=NodeState.DOWN) if second >= 50 else node, NOW + second * NS
        seen[second] = times.add_start_times(
            find_problems(view(N1, node), [], Observations("n1", since=times.times), now), now
        )
        times.record_problems(seen[second], now)
    assert seen[19][0].why.startswith("it was stopped")
    assert (seen[59][0].why, seen[59][0].since) == ("it may be off, or only cut off", rfc3339nano(NOW + 50 * NS))


def test_a_node_that_is_joining_is_no_fault_at_first():
    new = make.node("n2", state=NodeState.UNKNOWN)
    new = replace(new, description=None, meta=replace(new.meta, created_at=NOW))
    assert (len(after(50, N1, new)), len(after(65, N1, new))) == (0, 1)


def test_the_hint_for_a_flapping_node_with_a_standby_copy_suggests_a_move():
    service, node = labelled(DATABASE, "move"), make.node("n2", losses=[NOW - NS] * 3)
    (problem,) = [
        problem for problem in listed(node, service, make.task(service, on="n2")) if problem.key == "flapping/n2"
    ]
    assert "shoal volume move" in problem.hint
    assert "=stay" not in problem.hint


def test_a_lost_manager_must_be_demoted_before_its_removal():
    (problem,) = listed(*MANAGERS[:2], changed(MANAGERS[2], state=NodeState.DOWN))
    assert problem.hint.endswith("shoal node remove host-n3")
