"""What the page, the doctor and the metrics call wrong, and what just takes its time."""

from typing import Any

import msgspec
import pytest
from cryptography import x509

from api.types.objects import Certificate, Cluster, Node, NodeState, Service, Task, TaskState, UpdateStatus
from api.types.overview import Problem
from api.types.swarm import UpdateConfig
from api.types.usage import NodeUsage
from api.types.volumesets import VolumeSet
from base.clock import NS
from ca.certificates import create_root
from manager.dispatcher import absences
from manager.problems.rules import Observations, check_service, find_problems, is_sound, with_reason
from manager.startup.order import find_wait
from manager.store.memory import Memory
from manager.store.view import View
from tests.unit.manager import make

NOW_S = 10_000
NOW = NOW_S * NS
TABLES = {Cluster: "clusters", Node: "nodes", Service: "services", Task: "tasks", VolumeSet: "volumesets"}


def view(*items: Cluster | Node | Service | Task) -> View:
    memory = Memory()
    for item in items:
        memory.rows[TABLES[type(item)]].put(item)
    return View(memory)


def changed(item: Any, **status: Any) -> Any:
    return msgspec.structs.replace(item, status=msgspec.structs.replace(item.status, **status))


def ended(of: Service, err: str, *, at: float, ran_s: float | None = 1, code: int = 3) -> Task:
    task = make.task(of, state=TaskState.FAILED, desired=TaskState.SHUTDOWN, at=at, created=at - 5)
    ran_at = 0 if ran_s is None else int((at - ran_s) * NS)
    return changed(task, err=err, exit_code=code, ran_at=ran_at)  # type: ignore[no-any-return]


def again(of: Service, failures: int, *, since_s: float, state: TaskState = TaskState.READY, at: float = NOW_S) -> Task:
    task = make.task(of, state=state, created=at, at=at)
    return msgspec.structs.replace(
        changed(task, ran_at=int(at * NS)), failures=failures, failing_since=NOW - int(since_s * NS)
    )


def problem_texts(*items: Task, service: Service | None = None) -> list[str]:
    of = service or make.service()
    return [problem.what.removesuffix(", and is down") for problem in check_service(view(of, *items), of, NOW)]


@pytest.mark.parametrize(
    ("err", "ran_s", "told"),
    [
        ("task: non-zero exit (3)", 1, "web exits with code 3 after 1 s, 14 times in 20 min"),
        ("task: non-zero exit (3)", None, "web exits with code 3 immediately, 14 times in 20 min"),
        ("task: non-zero exit (3)", 0.4, "web exits with code 3 immediately, 14 times in 20 min"),
        ("No such image: busybox:latest", None, "web cannot pull its image busybox, 14 times in 20 min"),
        ("task: dockerexec: unhealthy container", 90, "web becomes unhealthy after 90 s, 14 times in 20 min"),
        ("bind source path does not exist: /srv/unhealthy", None, "web fails to start, 14 times in 20 min"),
        ("task: non-zero exit (137): out of memory", 4, "web runs out of memory after 4 s, 14 times in 20 min"),
        ("starting container failed: no such file", None, "web fails to start, 14 times in 20 min"),
    ],
)
def test_a_service_that_fails_repeatedly_says_how(err: str, ran_s: float | None, told: str) -> None:
    web = make.service()
    assert problem_texts(ended(web, err, at=NOW_S - 3, ran_s=ran_s), again(web, 14, since_s=1205)) == [told]


def test_a_service_is_reported_as_failing_while_its_next_task_runs_no_longer_than_the_last() -> None:
    web = make.service()
    last = ended(web, "task: non-zero exit (3)", at=NOW_S - 30, ran_s=10)
    young, old = (again(web, 5, since_s=100, state=TaskState.RUNNING, at=NOW_S - age) for age in (8, 29))
    assert problem_texts(last, young) == ["web exits with code 3 after 10 s, 5 times in 100 s"]
    assert problem_texts(last, old) == []
    assert not is_sound(view(web, last, young), web, NOW)


def test_a_service_is_reported_as_failing_between_two_of_its_tasks() -> None:
    web = make.service()
    ends = changed(again(web, 5, since_s=100, state=TaskState.FAILED, at=NOW_S - 1), exit_code=3, timestamp=NOW)
    assert problem_texts(ends) == ["web exits with code 3 after 1 s, 5 times in 100 s"]


def test_a_task_says_how_its_predecessors_ended_where_it_has_no_error_of_its_own() -> None:
    web = make.service()
    last = ended(web, "task: non-zero exit (3)", at=NOW_S - 3)

    def err(task: Task) -> str:
        return with_reason(view(web, last, task), task, NOW).status.err

    waits, runs = (again(web, 5, since_s=100, state=state) for state in (TaskState.READY, TaskState.RUNNING))
    assert err(waits) == err(runs) == "exits with code 3 after 1 s, 5 times in 100 s"
    assert err(last) == "task: non-zero exit (3)"
    assert err(changed(waits, err="no suitable node")) == "no suitable node"
    steady = again(web, 5, since_s=100, state=TaskState.RUNNING, at=NOW_S - 60)
    assert err(steady) == err(again(web, 2, since_s=10)) == err(again(web, 1, since_s=100)) == ""


@pytest.mark.parametrize(
    ("state", "waited_s", "bad"),
    [
        (TaskState.PENDING, 5, False),
        (TaskState.PENDING, 30, True),
        (TaskState.ASSIGNED, 30, True),
        (TaskState.PREPARING, 300, False),
        (TaskState.PREPARING, 700, True),
        (TaskState.STARTING, 300, False),
        (TaskState.RUNNING, 700, False),
    ],
)
def test_a_starting_task_is_a_problem_only_after_its_time_limit(state: TaskState, waited_s: int, bad: bool) -> None:
    web = make.service()
    begun = make.task(web, state=state, created=NOW_S - waited_s, at=NOW_S - waited_s)
    assert problem_texts(begun) == (["web is missing 1 task"] if bad else [])
    assert is_sound(view(web, begun), web, NOW) == (state is TaskState.RUNNING)


def test_a_task_that_no_node_takes_is_reported_at_once_with_its_hint() -> None:
    web = make.service(task=make.template(constraints=["node.labels.zone==a"]))
    reason = "no suitable node (scheduling constraints not satisfied on 1 node)"
    task = changed(make.task(web, state=TaskState.PENDING, on="", created=NOW_S), err=reason)
    (found,) = check_service(view(web, task), web, NOW)
    assert (found.about, found.what, found.why) == ("tasks", "web is missing 1 task, and is down", reason)
    assert "docker node update --label-add zone=a NODE" in found.hint


def test_a_paused_update_says_how_far_it_came() -> None:
    status = UpdateStatus(state="paused", message="update paused due to failure")
    web = make.service(2, version=2, update_status=status)
    tasks = [make.task(web, slot) for slot in (1, 2)]
    (found,) = check_service(view(web, *tasks), web, NOW)
    assert (found.about, found.what, found.why) == ("updates", "web: update paused at 2 of 2 tasks", status.message)
    assert not is_sound(view(web, *tasks), web, NOW)
    assert (
        problem_texts(
            *tasks, service=msgspec.structs.replace(web, update_status=UpdateStatus(state="updating", started_at=NOW))
        )
        == []
    )


def nodes(*items: Node, **observations: Any) -> list[Problem]:
    return find_problems(view(*items), [], Observations("n1", **observations), NOW)


def test_unhealthy_nodes_and_a_missing_leader_are_problems() -> None:
    well, down = make.node("n1"), changed(make.node("n2", state=NodeState.DOWN), message="heartbeat failure")
    assert nodes(well) == []
    (found,) = nodes(well, down, silent=["n2"])
    assert (found.id, found.what, found.why) == (
        "n2",
        "Node host-n2 is down",
        "heartbeat failure; it may be off, or only cut off",
    )
    (found,) = nodes(well, silent=["n1"])
    assert (found.about, found.what) == ("managers", "Manager host-n1 is unreachable")
    (found,) = nodes(well, usages={"n1": NodeUsage(disk_bytes=99 * 2**30, disk_size=100 * 2**30)})
    assert (found.about, found.what) == ("disk", "The disk of host-n1 is 99% full")
    assert nodes(well, usages={"n1": NodeUsage(disk_bytes=93 * 2**30, disk_size=100 * 2**30)}) == []
    assert [problem.what for problem in find_problems(view(well), [], Observations(""), NOW)] == [
        "The swarm has no leader"
    ]


def test_a_flapping_node_is_reported_while_it_is_up() -> None:
    up = make.node("n1")
    for age_s in (500, 300, 100):
        up = absences.record_loss(up, NOW - age_s * NS)
    (found,) = nodes(up)
    assert found.what == "Node host-n1 is flapping: down 3 times in 8 min"
    assert find_problems(view(up), [], Observations("n1"), NOW + 3600 * NS) == []


def test_a_certificate_that_nobody_renews_is_reported_before_its_end() -> None:
    pem = create_root(NOW).certificate_pem
    life_ns = int(x509.load_pem_x509_certificate(pem).not_valid_after_utc.timestamp()) * NS - NOW
    node = make.node("n1", certificate=Certificate(certificate_pem=pem, state="issued"))

    def problem_areas(now: int) -> list[str]:
        return [problem.about for problem in find_problems(view(node), [], Observations("n1"), now)]

    assert problem_areas(NOW + life_ns // 2) == []
    assert problem_areas(NOW + life_ns - life_ns // 100) == problem_areas(NOW + 2 * life_ns) == ["certificates"]


# --- local volumes ---------------------------------------------------------------------------------------------------


def slot_history(of: Service, *nodes: str, created_s: float = NOW_S - 60) -> list[Task]:
    """Tasks of one slot that ran on these nodes, one after the other; the last one still runs."""
    over = {"state": TaskState.SHUTDOWN, "desired": TaskState.SHUTDOWN}
    tasks = [
        make.task(of, on=node, created=created_s + number, **(over if number < len(nodes) - 1 else {}))
        for number, node in enumerate(nodes)
    ]
    return [msgspec.structs.replace(changed(task, ran_at=1), labels=of.spec.labels) for task in tasks]


def labelled(of: Service, value: str) -> Service:
    return msgspec.structs.replace(of, spec=msgspec.structs.replace(of.spec, labels={"shoal.volumes": value}))


DATABASE = make.service(task=make.template(driver="local"))


@pytest.mark.parametrize("nodes", [("n1", "n2"), ("n1", "n2", "n2")])
def test_a_task_that_left_its_local_volume_behind_is_a_problem(nodes: tuple[str, ...]) -> None:
    state = view(DATABASE, make.node("n1"), make.node("n2"), *slot_history(DATABASE, *nodes))
    (found,) = check_service(state, DATABASE, NOW)
    assert found.what == "web.1 moved from host-n1 to host-n2 without its local volumes"
    assert "shoal.volumes=stay web" in found.hint
    assert not is_sound(state, DATABASE, NOW)


def test_a_task_that_has_moved_twice_names_both_nodes_with_its_data() -> None:
    nodes = [make.node(name) for name in ("n1", "n2", "n3")]
    (found,) = check_service(view(DATABASE, *nodes, *slot_history(DATABASE, "n1", "n2", "n3")), DATABASE, NOW)
    assert found.why.endswith("stayed on host-n1, and later data on host-n2")
    assert "run the task on host-n1 or host-n2 again" in found.hint


@pytest.mark.parametrize(("driver", "nodes"), [("local", ("n1", "n1")), ("", ("n1", "n2")), ("ceph", ("n1", "n2"))])
def test_a_task_that_has_its_data_is_no_problem(driver: str, nodes: tuple[str, ...]) -> None:
    service = make.service(task=make.template(driver=driver))
    assert problem_texts(*slot_history(service, *nodes), service=service) == []


def test_the_label_ends_the_report_and_a_move_in_spite_of_it_is_reported_for_an_hour() -> None:
    assert problem_texts(*slot_history(DATABASE, "n1", "n2"), service=labelled(DATABASE, "stay")) == []
    prefer = labelled(DATABASE, "prefer")
    assert len(problem_texts(*slot_history(prefer, "n1", "n2"), service=prefer)) == 1
    assert problem_texts(*slot_history(prefer, "n1", "n2", created_s=NOW_S - 4000), service=prefer) == []


def test_start_first_with_a_writable_local_volume_is_a_problem() -> None:
    service = make.service(task=make.template(driver="local"), update=UpdateConfig(order="start-first"))
    (found,) = check_service(view(service), service, NOW)
    assert found.about == "volumes"
    assert "--update-order stop-first" in found.hint
    assert not is_sound(view(service), service, NOW)


@pytest.mark.parametrize(("state", "advice"), [(NodeState.READY, "drain"), (NodeState.DOWN, "shoal node remove")])
@pytest.mark.parametrize("driver", ["", "local"])
def test_no_hint_moves_tasks_off_a_node_with_local_volumes(state: NodeState, advice: str, driver: str) -> None:
    service = make.service(task=make.template(driver=driver))
    observations = Observations("n1")
    (found,) = find_problems(
        view(make.node("n1", state=state, losses=[NOW - NS] * 3), *slot_history(service, "n1")), [], observations, NOW
    )
    assert (advice in found.hint) == (not driver)


@pytest.mark.parametrize(
    ("reason", "advice"),
    [
        ("scheduling constraints not satisfied", "--constraint-rm"),
        ("insufficient resources", "add a node"),
        ("host-mode port already in use", "add a node"),
        ("max replicas per node", "add a node"),
    ],
)
@pytest.mark.parametrize("driver", ["", "local"])
def test_no_hint_sends_a_waiting_task_away_from_its_local_volume(reason: str, advice: str, driver: str) -> None:
    service = make.service(task=make.template(driver=driver, constraints=["node.hostname==w1"]))
    task = changed(make.task(service, state=TaskState.PENDING, on=""), err=f"no suitable node ({reason} on 1 node)")
    (found,) = check_service(view(service, task), service, NOW)
    assert (advice in found.hint) == (not driver)


@pytest.mark.parametrize("exists", [False, True])
def test_a_wait_for_a_service_that_does_not_exist_is_reported_early(exists: bool) -> None:
    web, db = make.service(), make.service()
    db = msgspec.structs.replace(db, id="db", spec=msgspec.structs.replace(db.spec, name="db"))
    task = make.task(web, state=TaskState.PENDING, created=NOW_S - 30, at=NOW_S - 30)
    task = msgspec.structs.replace(task, labels={"shoal.after": "db"})
    others = [db] if exists else []
    wait = find_wait(view(web, *others), task, NOW)
    task = changed(task, err=wait.reason, hold=wait.hold)
    found = [problem.why for problem in check_service(view(web, task, *others), web, NOW)]
    assert ["db, which does not exist" in why for why in found] == ([] if exists else [True])
