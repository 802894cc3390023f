"""Incidents are faults with a true text, and ordinary operation is not."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from api.types.auth import login_digest
from api.types.labelstate import ScheduledRun, ScheduleStatus
from api.types.objects import Cluster, JobStatus, ManagerStatus, Node, NodeState, Service, Task, TaskState, UpdateStatus
from api.types.overview import FAULT, WARNING, Problem, flatten_problems
from api.types.swarm import EncryptionConfig, ReplicatedJob, RestartPolicy, ServiceMode, SwarmSpec
from api.types.usage import NodeUsage, ProxyUsage
from base.clock import NS
from daemon.features.hostchecks import rules, shortages
from manager.dispatcher import absences
from manager.orchestrator.slots import Slot, make_task
from manager.problems.causes import group_by_cause
from manager.problems.rules import Observations, find_problems, is_sound
from tests.unit.manager import make
from tests.unit.manager.problems.test_problems import DATABASE, NOW, NOW_S, changed, ended, labelled, slot_history, view
from worker.engine.reserve.usage import cgroup_memory
from worker.engine.runtime.cgroups import Groups

N1 = make.node("n1")
ROUTE = {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.http.tls": "off"}
EXIT = "task: non-zero exit (3)"


def listed(*items: Node | Service | Task, now: int = NOW, **observations: Any) -> list[Problem]:
    store = view(N1, *items)
    return group_by_cause(store, find_problems(store, store.all(Service), Observations("n1", **observations), now))


def faults(*items: Node | Service | Task, **more: Any) -> list[str]:
    return [problem.what for problem in flatten_problems(listed(*items, **more)) if problem.severity == FAULT]


def with_labels(service: Service, labels: dict[str, str]) -> Service:
    return replace(service, spec=replace(service.spec, labels=labels))


def after_crashes(service: Service, count: int, lived_s: int, err: str = EXIT, node: Node = N1) -> list[Task]:
    """The last failed task, and its successor, which has run for a second. The orchestrator does the counting."""
    task = make.task(service)
    for number in range(count):
        at = NOW_S - 1 - (count - 1 - number) * lived_s
        last = replace(task, status=ended(service, err, at=at, ran_s=lived_s).status, desired_state=TaskState.SHUTDOWN)
        task = make_task(make.context(service, node, now=at), Slot(1, "", [last]))
        task = replace(task, id=f"next{number}", node_id="n1", meta=make.task(service, created=at).meta)
    return [last, changed(replace(task, desired_state=TaskState.RUNNING), state=TaskState.RUNNING, ran_at=NOW - NS)]


# --- tasks ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("count", "lived_s", "err", "said"),
    [
        (1, 45, EXIT, ""),
        (2, 45, EXIT, "web exits with code 3 after 45 s, 2 times in 46 s"),
        (2, 120, "task: non-zero exit (137): out of memory", "web runs out of memory after 2 min, 2 times in 2 min"),
        (2, 600, EXIT, ""),
        (3, 600, EXIT, "web exits with code 3 after 10 min, 3 times in 20 min"),
        (5, 3600, EXIT, ""),
        (3, 60, "task: non-zero exit (255): the container ended while the daemon was away", ""),
    ],
)
def test_slow_crash_loops_are_reported(count: int, lived_s: int, err: str, said: str) -> None:
    web = make.service()
    tasks = after_crashes(web, count, lived_s, err)
    assert faults(web, *tasks) == ([said] if said else [])
    assert not said or not is_sound(view(web, *tasks), web, NOW)
    assert faults(web, *tasks, now=NOW + (2 * lived_s + 10) * NS) == []


def test_tasks_that_end_with_quick_reboots_do_not_crash() -> None:
    web = make.service()
    assert faults(web, *after_crashes(web, 3, 60, node=replace(N1, away_until=NOW))) == []


def test_a_successful_task_with_a_long_restart_delay_is_periodic() -> None:
    web = make.service(task=make.template(restart=RestartPolicy(delay=3600 * NS)))
    done = changed(ended(web, "", at=NOW_S - 1800, code=0), state=TaskState.COMPLETE)
    held = make.task(web, state=TaskState.READY, desired=TaskState.READY, created=NOW_S - 1800)
    assert listed(web, done, replace(held, failures=9, failing_since=NS)) == []


@pytest.mark.parametrize(("delay_s", "is_loop"), [(5, True), (10, True), (59, True), (60, False)])
def test_a_worker_that_keeps_exiting_with_0_is_in_a_crash_loop(delay_s: int, is_loop: bool) -> None:
    web = make.service(task=make.template(restart=RestartPolicy(delay=delay_s * NS)))
    done = changed(ended(web, "", at=NOW_S - 2, code=0), state=TaskState.COMPLETE, ran_at=(NOW_S - 4) * NS)
    held = make.task(web, state=TaskState.READY, desired=TaskState.READY, created=NOW_S - 2)
    problems = faults(web, done, replace(held, failures=3, failing_since=NOW - 180 * NS))
    assert problems == (["web exits with code 0 after 2 s, 3 times in 3 min, and is down"] if is_loop else [])


@pytest.mark.parametrize(
    ("last_run", "successor", "is_reported"),
    [
        (TaskState.COMPLETE, TaskState.SHUTDOWN, False),
        (TaskState.COMPLETE, TaskState.REJECTED, True),
        (TaskState.FAILED, TaskState.SHUTDOWN, True),
    ],
)
def test_a_drain_during_the_pause_of_a_periodic_task_is_no_outage(last_run, successor, is_reported) -> None:
    web = make.service(task=make.template(restart=RestartPolicy(delay=3600 * NS)))
    done = changed(ended(web, "", at=NOW_S - 1800, code=0), state=last_run, ran_at=(NOW_S - 1802) * NS)
    never_started = changed(ended(web, "", at=NOW_S - 100, code=0), state=successor, ran_at=0)
    held = make.task(web, state=TaskState.READY, desired=TaskState.READY, created=NOW_S - 100)
    assert bool(faults(web, done, never_started, held)) == is_reported


@pytest.mark.parametrize(
    ("err", "advice"),
    [
        ("No such image: app (pull access denied for app)", "docker login, then docker service update --with-registry"),
        ("starting container failed: failed to initialize logging driver: refused", "start the receiver"),
    ],
)
def test_the_hint_of_a_loop_fits_its_cause(err: str, advice: str) -> None:
    web = make.service(registry_auth="login")
    assert advice in listed(web, *after_crashes(web, 3, 40, err))[0].hint


def test_a_site_without_a_task_is_down_after_a_failure_but_not_during_its_first_start() -> None:
    web = with_labels(make.service(), ROUTE)
    assert listed(web, make.task(web, state=TaskState.STARTING, created=NOW_S - 70)) == []
    last, task = after_crashes(web, 1, 90, "task: dockerexec: unhealthy container")
    assert faults(web, last, changed(task, state=TaskState.STARTING)) == ["The site shop.test is down"]
    last, task = after_crashes(web, 2, 90)
    (found,) = listed(web, last, changed(task, state=TaskState.STARTING))
    assert [problem.key for problem in flatten_problems([found])] == ["crash-loop/svc", "site-down/svc"]


def test_an_automatic_rollback_is_a_fault_and_a_requested_one_is_not() -> None:
    status = UpdateStatus(state="rollback_completed", started_at=NOW - NS)
    assert listed(make.service(update_status=status)) == []
    (found,) = listed(make.service(update_status=replace(status, failure=EXIT)))
    assert (found.severity, found.what, found.why) == (FAULT, "The update of web failed, and was rolled back", EXIT)


JOB = make.service(mode=ServiceMode(replicated_job=ReplicatedJob()), job=JobStatus(iteration=2))


@pytest.mark.parametrize(("state", "failed"), [(TaskState.RUNNING, True), (TaskState.COMPLETE, False)])
def test_a_failed_run_is_reported_until_a_later_one_succeeds(state: TaskState, failed: bool) -> None:
    first = replace(ended(JOB, EXIT, at=NOW_S - 60), job_iteration=1)
    second = replace(make.task(JOB, state=state, created=NOW_S), job_iteration=2)
    assert faults(JOB, first, second) == ["The last run of web failed"] * failed


@pytest.mark.parametrize(("age_s", "severities"), [(50, []), (90, [WARNING]), (130, [FAULT])])
def test_a_run_that_blocks_its_schedule(age_s: int, severities: list[str]) -> None:
    status = ScheduleStatus(run=ScheduledRun(started_at=6000 * NS))
    job = with_labels(replace(JOB, schedule=status), {"shoal.schedule": "* * * * *"})
    assert [problem.severity for problem in listed(job, now=(6000 + age_s) * NS)] == severities


# --- nodes ------------------------------------------------------------------------------------------------------------

PINNED = make.service(task=make.template(constraints=["node.hostname==host-n2"]))
WAITS = changed(make.task(PINNED, state=TaskState.PENDING, on="", created=NOW_S - 30), err="no suitable node")
GONE = make.task(PINNED, on="n2", desired=TaskState.SHUTDOWN, created=NOW_S - 100)


def test_a_reboot_is_planned_until_the_node_is_overdue() -> None:
    node = absences.record_announced_absence(make.node("n2"), 300, NOW)
    assert absences.record_announced_absence(node, 300, NOW + NS) is node
    node = changed(absences.record_loss(node, NOW + 16 * NS), state=NodeState.DOWN)
    assert node.losses == []
    assert faults(node, PINNED, GONE, WAITS, now=NOW + 200 * NS) == []
    (found,) = listed(node, PINNED, GONE, WAITS, now=NOW + 301 * NS, since={"node-down/n2": NOW + 16 * NS})
    assert (found.severity, found.why) == (FAULT, "it was stopped, and has not come back")
    assert [consequence.what for consequence in found.consequences] == ["web is missing 1 task, and is down"]
    assert absences.record_announced_absence(node, 0, NOW + 30 * NS).away_until == NOW + 45 * NS


@pytest.mark.parametrize("state", [NodeState.READY, NodeState.DOWN])
def test_a_drained_worker_and_the_tasks_that_wait_for_it_are_no_fault(state: NodeState) -> None:
    items = make.node("n2", availability="drain", state=state), PINNED, GONE, WAITS
    assert listed(*items)
    assert faults(*items) == []


def test_a_global_task_that_ended_on_a_drained_node_is_not_missing() -> None:
    web = make.service()
    assert listed(make.node("n2", availability="drain"), web, replace(ended(web, EXIT, at=1), slot=0)) == []


def test_a_lost_manager_is_one_problem_that_names_the_risk_to_the_quorum() -> None:
    managers = [make.node(f"n{number}", manager_status=ManagerStatus(raft_id=number)) for number in (1, 2, 3)]
    (silent,) = listed(*managers, silent=["n3"])
    (down,) = listed(*managers[:2], changed(managers[2], state=NodeState.DOWN), silent=["n3"])
    assert silent.key == down.key
    assert all("one more manager ends the quorum" in problem.why for problem in (silent, down))
    drained = replace(managers[2], spec=replace(managers[2].spec, availability="drain"))
    assert faults(*managers[:2], drained, silent=["n3"]) == []
    assert faults(*managers[:2], drained, silent=["n3"], since={down.key: NOW - 90 * NS}) == [silent.what]


def test_a_lost_node_is_not_said_to_have_a_volume_that_moved_away() -> None:
    service = labelled(DATABASE, "move")
    old, new = slot_history(service, "n2", "n1")
    (found,) = listed(make.node("n2", state=NodeState.DOWN), old, replace(new, home="n1"))
    assert "volumes" not in found.hint
    (found,) = listed(make.node("n2", state=NodeState.DOWN), old, replace(new, home="n2"))
    assert "local volumes of web" in found.hint


def test_the_findings_of_a_host_are_problems(tmp_path: Path) -> None:
    for name, text in {"max": "1000", "current": "990", "stat": "anon 900\nactive_file 5\ninactive_file 15"}.items():
        (tmp_path / f"memory.{name}").write_text(text)
    findings = [
        *shortages.check_memory(cgroup_memory(Groups(2, tmp_path, "")), {}, []),
        *rules.check_inodes("/data", rules.Space(1, 100, 1000, 0)),
        *rules.check_inodes("/btrfs", rules.Space(1, 100, 0, 0)),
        *rules.other_disk("/mnt/db", "volume db", rules.Space(97, 100, 1000, 900)),
        *rules.other_disk("/mnt/ok", "volume ok", rules.Space(50, 100, 1000, 900)),
    ]
    assert faults(usages={"n1": NodeUsage(findings=findings)}) == [
        "Node host-n1: 97% of the memory (1kB) is in use: processes will be killed",
        "Node host-n1: only 0 of 1000 inodes are free for /data",
        "Node host-n1: the disk of volume db is 97% full",
    ]


def test_a_node_reports_only_on_its_own_services_and_their_present_login() -> None:
    web = make.service(registry_auth="old")
    usages = {"n1": NodeUsage(findings=[rules.registry_login(web.id, login_digest("old"), "denied")])}
    assert [problem.key for problem in listed(web, make.task(web), usages=usages)] == ["registry-login/svc"]
    assert listed(replace(web, registry_auth="new"), make.task(web), usages=usages) == []
    assert listed(web, usages=usages) == []


# --- requests ---------------------------------------------------------------------------------------------------------


def test_requests_that_fail_while_their_only_node_reboots_are_no_fault() -> None:
    web = with_labels(make.service(), ROUTE)
    items, usages = (web, make.task(web, on="n2")), {"n1": NodeUsage(http_proxy=ProxyUsage(unreachable=[web.id]))}
    assert faults(make.node("n2"), *items, usages=usages) == ["Requests for web get a 503"]
    assert faults(make.node("n2", away_until=NOW + NS), *items, usages=usages) == []


def test_a_new_task_that_only_a_lost_node_can_run_is_its_consequence() -> None:
    assert [problem.key for problem in listed(make.node("n2", state=NodeState.DOWN), PINNED, WAITS)] == ["node-down/n2"]


@pytest.mark.parametrize("autolock", [True, False])
@pytest.mark.parametrize("leader", ["n1", ""])
def test_with_autolock_the_hints_for_absent_managers_name_the_unlocking(autolock: bool, leader: str) -> None:
    cluster = Cluster(id="c", spec=SwarmSpec(encryption_config=EncryptionConfig(auto_lock_managers=autolock)))
    manager = make.node("n2", state=NodeState.DOWN, role="manager", manager_status=ManagerStatus(raft_id=2, addr="a"))
    store = view(N1, cluster, manager, make.node("n3", state=NodeState.DOWN))
    problems = find_problems(store, [], Observations(leader), NOW)
    advised = {problem.key for problem in problems if "shoal.sock swarm unlock" in problem.hint}
    assert advised == ({"node-down/n2"} | (set() if leader else {"no-leader"}) if autolock else set())
