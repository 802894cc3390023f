"""When a started task with a route counts as running. Pure.

A health check runs inside the container, so it also passes for a program that listens on 127.0.0.1, or on another port
than its route names. Only a connection from the proxy's side shows that the task can serve.

One open port is enough, because a route's port may be closed on purpose, as that of a debugger is. Only the ports that
the task's predecessor serves are awaited too.
"""

from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.types.labels import PORT_CHECK
from api.types.objects import Task, TaskStatus
from api.types.readiness import ClosedPort, Listener, PortCheck
from base import hostport
from base.clock import NS

QUIET_NS: Final = 2 * NS
"""Most programs open their port within this time, and their start needs no further status."""
LIMIT_NS: Final = 30 * NS
LISTENERS_MAX: Final = 5


def ports_to_check(task: Task) -> list[int]:
    """Returns the routed ports that are checked."""
    if task.job_iteration is not None or task.labels.get(PORT_CHECK) == "false":
        return []
    return httplabels.backend_ports(task.labels)


def find_awaited(task: Task, closed: Sequence[ClosedPort]) -> ClosedPort | None:
    """Returns the closed port that keeps the task from running."""
    for closed_port in closed:
        if closed_port.port in task.awaited_ports:
            return closed_port
    return closed[0] if closed and len(closed) == len(ports_to_check(task)) else None


def status_while_closed(
    task: Task, status: TaskStatus, closed: ClosedPort, now_ns: int, *, healthy: bool
) -> TaskStatus | None:
    """The status of a task whose port refuses; None if it counts as running all the same."""
    waited_ns, text = now_ns - status.timestamp, _describe_closed_ports(task, closed)
    if not status.port_check:
        if waited_ns < QUIET_NS:
            return status
        return replace(status, timestamp=now_ns, err=text, port_check=PortCheck.CLOSED)
    if not task.requires_ports and closed.port not in task.awaited_ports:
        # Its other routes and ports have served without this one, and must do so again after a restart.
        return None if waited_ns >= LIMIT_NS else status
    # Nothing serves after the old task has stopped, so any port that visitors could reach ends the start.
    is_alone = task.stop_first and task.replaces_running
    has_started = healthy or any(
        listener.port == closed.port or (is_alone and not ip_address(listener.address).is_loopback)
        for listener in closed.listeners
    )
    return status_while_refusing(task, status, text, now_ns, has_started=has_started)


def status_while_refusing(task: Task, status: TaskStatus, text: str, now_ns: int, *, has_started: bool) -> TaskStatus:
    """Only a program that has finished its start can fail. `text`: what it listens on."""
    if text != status.err:  # the program has opened or closed a socket, so it may still be starting
        return replace(status, timestamp=now_ns, err=text, port_check=PortCheck.CLOSED)
    check = task.spec.container_spec.healthcheck
    if has_started and now_ns - status.timestamp >= max(LIMIT_NS, check.start_period if check is not None else 0):
        return replace(status, port_check=PortCheck.FAILED)
    return status


def pause_s(status: TaskStatus, now_ns: int) -> float:
    """Until the next check: short at first, because a deployment waits for it."""
    if status.held is not None and status.port_check is PortCheck.FAILED:
        return 5.0  # a paused update can keep the task for days, and each try is a line in its log
    if status.port_check:
        return 0.5
    return min(max((now_ns - status.timestamp) / NS / 5, 0.02), 0.5)


def _describe_closed_ports(task: Task, closed: ClosedPort) -> str:
    text = f"port {closed.port} refuses the HTTP proxy's connections"
    if same := [listener for listener in closed.listeners if listener.port == closed.port]:
        if any(listener.address in ("0.0.0.0", "::") for listener in same):  # it has opened the port just now
            return f"{text}: the program listens on {format_listeners(same)}"
        return f"{text}: the program listens on {format_listeners(same)}. Let it listen on 0.0.0.0:{closed.port}"
    if closed.listeners:
        names = [route.name for route in httplabels.routes(task.labels) if route.backend.port == closed.port]
        label = f"{httplabels.prefix_of(names[0])}port" if names else httplabels.PORT
        return f"{text}: the program listens on {format_listeners(closed.listeners)}. Check the label {label}"
    return f"{text}: the program listens on no port yet"


def format_listeners(listeners: list[Listener]) -> str:
    return ", ".join(hostport.join_host_port(listener.address, listener.port) for listener in listeners[:LISTENERS_MAX])
