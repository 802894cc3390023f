"""A task with a route runs once its port accepts the proxy's connections."""

import pytest
from msgspec.structs import replace

from api.rules.wording.descriptions import hide_quotation
from api.rules.wording.hints import hint_for_task
from api.types.objects import Task, TaskState, TaskStatus
from api.types.readiness import ClosedPort, Listener, PortCheck
from api.types.swarm import ContainerSpec, HealthCheck, TaskSpec
from base.clock import NS
from worker.exec import readiness
from worker.exec.step import HEALTHY, Action, Observation, Phase, next_step

ROUTE = {"shoal.http.host": "shop.test", "shoal.http.port": "8000"}
NEW_VERSION = Task(id="t1", labels=ROUTE, requires_ports=True)


def listening(*addresses):
    pairs = (address.rpartition(":") for address in addresses)
    return ClosedPort(8000, [Listener(protocol="tcp", address=host, port=int(port)) for host, _, port in pairs])


def status_after(seconds, task, closed, health="", status=None):
    """The task's port refuses for so long."""
    status = status or TaskStatus(state=TaskState.STARTING)
    start_ns = status.timestamp
    for second in range(seconds + 1):
        seen = Observation(Phase.RUNNING, "c1", health=health, closed=(closed,) if closed else ())
        status = next_step(task, status, seen, start_ns + second * NS).status or status
    return status


@pytest.mark.parametrize(
    ("closed", "health", "text"),
    [
        (listening("127.0.0.1:8000"), "", "listens on 127.0.0.1:8000. Let it listen on 0.0.0.0:8000"),
        (listening("::1:8000"), HEALTHY, "listens on [::1]:8000"),
        (listening("0.0.0.0:80"), HEALTHY, "listens on 0.0.0.0:80. Check the label shoal.http.port"),
    ],
)
def test_a_program_that_has_started_and_keeps_refusing_fails_its_check(closed, health, text):
    assert status_after(20, NEW_VERSION, closed, health).port_check is PortCheck.CLOSED
    status = status_after(40, NEW_VERSION, closed, health)
    assert status.state == TaskState.STARTING
    assert status.port_check == PortCheck.FAILED
    assert text in status.err
    assert hide_quotation(status.err) == status.err, "alerts and readers get all of it"


@pytest.mark.parametrize("closed", [listening(), listening("0.0.0.0:9090")])
def test_a_slow_start_is_no_failure(closed):
    waiting = status_after(1000, NEW_VERSION, closed)
    assert (waiting.state, waiting.port_check) == (TaskState.STARTING, PortCheck.CLOSED)
    running = status_after(0, NEW_VERSION, None, status=waiting)
    assert (running.state, running.err, running.port_check) == (TaskState.RUNNING, "", PortCheck.NONE)


def test_a_task_that_stops_first_fails_on_other_ports_unless_it_changes_its_data():
    task, other = replace(NEW_VERSION, stop_first=True, replaces_running=True), listening("0.0.0.0:80")
    waiting = status_after(25, task, other)
    assert waiting.port_check is PortCheck.CLOSED
    assert status_after(40, task, other).port_check is PortCheck.FAILED
    assert status_after(1000, task, listening()).port_check is PortCheck.CLOSED
    assert status_after(1000, task, listening("127.0.0.1:6379")).port_check is PortCheck.CLOSED
    assert status_after(1000, replace(task, replaces_running=False), other).port_check is PortCheck.CLOSED
    migrating = Observation(Phase.RUNNING, "c1", closed=(other,), changes_data=True)
    assert next_step(task, waiting, migrating, 100 * NS).action is Action.PAUSE


def test_the_hint_for_a_wrong_port_turns_no_check_off():
    status = status_after(40, NEW_VERSION, listening("0.0.0.0:80"), HEALTHY)
    hint = hint_for_task(replace(NEW_VERSION, status=status))
    assert hint == "the label needs the port on which the program listens in its container"


def test_a_start_period_delays_the_failure():
    check = HealthCheck(test=["CMD", "true"], start_period=120 * NS)
    task = replace(NEW_VERSION, spec=TaskSpec(container_spec=ContainerSpec(healthcheck=check)))
    checks = [status_after(seconds, task, listening(), HEALTHY).port_check for seconds in (100, 130)]
    assert checks == [PortCheck.CLOSED, PortCheck.FAILED]


def test_a_version_that_has_run_before_serves_its_other_ports_after_a_while():
    restarted = replace(NEW_VERSION, requires_ports=False)
    states = [status_after(seconds, restarted, listening(), HEALTHY).state for seconds in (20, 40)]
    assert states == [TaskState.STARTING, TaskState.RUNNING]


@pytest.mark.parametrize(
    ("labels", "ports"),
    [
        ({}, []),
        (ROUTE | {"shoal.port-check": "false"}, []),
        (ROUTE | {"shoal.http.route.a.path": "/a", "shoal.http.route.a.port": "81"}, [8000, 81]),
        (ROUTE | {"shoal.http.redirect": "other.test"}, []),
        (ROUTE | {"shoal.http.host": "shop.test,www.shop.test", "shoal.http.redirect": "shop.test"}, [8000]),
        (ROUTE | {"shoal.http.maintenance": "true"}, []),
    ],
)
def test_only_a_route_that_reaches_the_task_needs_its_port(labels, ports):
    assert readiness.ports_to_check(Task(id="t1", labels=labels)) == ports


TWO_ROUTES = replace(NEW_VERSION, labels=ROUTE | {"shoal.http.route.a.path": "/a", "shoal.http.route.a.port": "81"})
CLOSED_81 = ClosedPort(81, [Listener(protocol="tcp", address="0.0.0.0", port=8000)])


def test_one_open_port_is_enough_and_the_closed_one_is_recorded():
    status = status_after(0, TWO_ROUTES, CLOSED_81)
    assert status.state is TaskState.RUNNING
    assert status.closed_ports == [81]
    still_closed = Observation(Phase.RUNNING, "c1", closed=(CLOSED_81,))
    assert next_step(TWO_ROUTES, status, still_closed, NS).action is Action.WATCH
    assert status_after(0, TWO_ROUTES, None, status=status).closed_ports == []


def test_a_port_that_the_predecessor_serves_is_awaited():
    status = status_after(40, replace(TWO_ROUTES, awaited_ports=[8000, 81]), CLOSED_81, HEALTHY)
    assert status.port_check is PortCheck.FAILED
    assert status.err.endswith("Check the label shoal.http.route.a.port")
    assert hide_quotation(status.err) == status.err


def test_a_version_that_has_run_before_waits_for_its_only_port_while_its_predecessor_serves():
    successor = replace(NEW_VERSION, requires_ports=False, awaited_ports=[8000])
    status = status_after(200, successor, listening())
    assert status.state is TaskState.STARTING
    alone = status_after(40, replace(successor, awaited_ports=[]), listening(), status=status)
    assert alone.state is TaskState.RUNNING
    assert alone.closed_ports == [8000]


def test_the_time_that_an_early_check_has_saved_outlasts_the_task():
    healthy = Observation(Phase.RUNNING, "c1", health=HEALTHY, early_ns=29 * NS)
    running = next_step(NEW_VERSION, TaskStatus(state=TaskState.STARTING), healthy, NS).status
    for exit_code in (0, 1):
        ended = next_step(NEW_VERSION, running, Observation(Phase.EXITED, "c1", exit_code=exit_code), 13 * NS).status
        assert ended.early_ns == 29 * NS
