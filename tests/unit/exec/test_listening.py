"""A task gets no traffic before it listens as the serving ones do: the scheduler's choice, and the node's wait."""

import pytest
from msgspec.structs import replace

from api.types.dataplane import OverlayService, OverlayTask
from api.types.labels import DEPLOYED_BY, PORT_CHECK, STACK_LABEL
from api.types.objects import Endpoint, TaskState, TaskStatus
from api.types.readiness import Listener, ListenWait, PortCheck
from api.types.swarm import PortConfig
from base.clock import NS
from manager.orchestrator.plan import plan_service
from manager.startup.listening import choose_listen_wait
from tests.unit.manager import make
from tests.unit.manager.test_local_restarts import view_of
from worker.engine.networks.dns.swarmnames import OverlayNames
from worker.exec.listening import list_open_ports
from worker.exec.step import HEALTHY, Observation, Phase, needs_listeners, next_step

LABELS = {DEPLOYED_BY: "shoal", STACK_LABEL: "shop"}
SERVICE = make.service(2)
PUBLISHED = Endpoint(ports=[PortConfig(protocol="tcp", target_port=port) for port in (80, 9229)])
NEW = replace(make.task(SERVICE, state=TaskState.STARTING), labels=LABELS, endpoint=PUBLISHED)


def other(state=TaskState.RUNNING, *, is_old=True, **status):
    task = make.task(SERVICE, 2, state=state, **({"version": 0, "spec": make.template("old")} if is_old else {}))
    return replace(task, status=replace(task.status, **status))


@pytest.mark.parametrize(
    ("labels", "others", "expected"),
    [
        (LABELS, [other(listens=True, open_ports=[80, 81])], ListenWait(ports=[80])),
        pytest.param(LABELS, [other(listens=True)], ListenWait(), id="no published port, or a node of 0.7.0"),
        pytest.param(LABELS, [other()], None, id="a worker"),
        pytest.param(LABELS, [other(listens=True), other()], None, id="only an elected one listens"),
        pytest.param(LABELS, [other(TaskState.FAILED, listens=True)], None, id="a restart while nothing serves"),
        pytest.param(LABELS, [other(TaskState.STARTING, listens=True)], None, id="members that start together"),
        pytest.param(LABELS, [other(listens=True), other(is_old=False)], None, id="its version has no port"),
        pytest.param(LABELS | {PORT_CHECK: "false"}, [other(listens=True)], None, id="turned off"),
        pytest.param({STACK_LABEL: "shop"}, [other(listens=True)], None, id="a plain service"),
    ],
)
def test_the_serving_tasks_say_what_is_awaited(labels, others, expected):
    service = replace(SERVICE, spec=replace(SERVICE.spec, labels=labels))
    assert choose_listen_wait(view_of(tasks=others), service, NEW, 0) == expected


def run(wait, sockets, health=""):
    """Returns the status after 100 s. `sockets`: by second, the one that the program opens then."""
    task, status, listeners = replace(NEW, listen_wait=wait), TaskStatus(state=TaskState.STARTING), []
    for second in range(1, 100):
        if second in sockets:
            address, _, port = sockets[second].rpartition(":")
            listeners.append(Listener(protocol="tcp", address=address, port=int(port)))
        seen = Observation(Phase.RUNNING, "c1", health=health)
        if needs_listeners(task, status, seen):
            seen = replace(
                seen, listens=bool(listeners), open_ports=list_open_ports(task, listeners), listeners=tuple(listeners)
            )
        status = next_step(task, status, seen, second * NS).status or status
    return status


@pytest.mark.parametrize(
    ("wait", "sockets", "health", "second"),
    [
        (None, {9: "0.0.0.0:80"}, "", 1),
        (ListenWait(), {9: "0.0.0.0:41234"}, "", 9),
        (ListenWait(), {9: "0.0.0.0:41234"}, HEALTHY, 1),
        (ListenWait(), {75: "0.0.0.0:80"}, "", 75),
        (ListenWait(ports=[80]), {3: "0.0.0.0:9229", 9: ":::80"}, HEALTHY, 9),
    ],
)
def test_a_task_runs_once_it_listens(wait, sockets, health, second):
    status = run(wait, sockets, health)
    assert (status.state, status.ran_at / NS, status.err) == (TaskState.RUNNING, second, "")


@pytest.mark.parametrize(
    ("wait", "sockets", "expected", "text"),
    [
        (ListenWait(), {}, PortCheck.CLOSED, "listens on no port yet"),
        (ListenWait(ports=[80]), {3: "0.0.0.0:9229"}, PortCheck.CLOSED, "does not listen on 0.0.0.0:80"),
        (ListenWait(ports=[80]), {3: "127.0.0.1:80"}, PortCheck.FAILED, "Let it listen on 0.0.0.0:80"),
        (ListenWait(ports=[80]), {80: "::ffff:127.0.0.1:80"}, PortCheck.CLOSED, "Let it listen on 0.0.0.0:80"),
    ],
)
def test_a_task_that_does_not_listen_never_runs(wait, sockets, expected, text):
    status = run(wait, sockets)
    assert (status.state, status.port_check) == (TaskState.STARTING, expected)
    assert text in status.err


def test_a_port_that_opens_late_is_recorded_for_the_successor():
    assert run(None, {3: "0.0.0.0:9229", 50: "0.0.0.0:80", 60: "0.0.0.0:81"}).open_ports == [80, 9229]


@pytest.mark.parametrize(("state", "expected"), [(TaskState.RUNNING, []), (TaskState.FAILED, [None])])
def test_the_wait_ends_with_the_last_serving_task(state, expected):
    tasks = [other(state, is_old=False), replace(NEW, listen_wait=ListenWait())]
    plan = plan_service(make.context(SERVICE, make.node("n1")), tasks)
    assert [task.listen_wait for group in plan.groups for task in group if task.id == NEW.id] == expected


def test_only_the_members_find_a_task_that_does_not_listen_yet():
    serving = OverlayTask(id="t1", name="db.1", address="10.0.0.1", node="", serving=True)
    waiting = OverlayTask(id="t2", name="db.2", address="10.0.0.2", node="", pending=True, awaits_listener=True)
    service, names = (
        OverlayService(network_id="n", id="s", name="db", vip="10.0.0.9", tasks=[serving, waiting]),
        OverlayNames(),
    )
    names.add(service)
    for task in (serving, waiting):
        assert names.lookup("n", "tasks.db", task.address) == ["10.0.0.1", "10.0.0.2"]
        assert names.lookup("n", "db", task.address) == ["10.0.0.9"]
    assert names.lookup("n", "tasks.db", "10.0.0.3") == ["10.0.0.1"]
    names.remove(service)
    assert names.lookup("n", "tasks.db", serving.address) is None
