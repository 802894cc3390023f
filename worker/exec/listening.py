"""Keeps a task from running until it listens as the serving tasks of its service do (`Task.listen_wait`). Pure.

The node reads the task's sockets and does not connect, because a database logs or counts such a connection as an
attack. A task that does not listen never replaces one that does, so only the wait of a rollback has a limit.
"""

from collections.abc import Iterable, Sequence
from ipaddress import ip_address
from typing import Final

from msgspec.structs import replace

from api.types.objects import Task, TaskStatus
from api.types.readiness import Listener, PortCheck
from base.clock import NS
from worker.exec import readiness

LIMIT_S: Final = 60
"""For `ListenWait.is_limited`."""
PORTS_MAX: Final = 20
"""A status goes into the Raft log, and a service may publish thousands of ports."""


def list_open_ports(task: Task, listeners: Iterable[Listener]) -> tuple[int, ...]:
    """Returns `TaskStatus.open_ports`. A socket on loopback gets no connection from a published port."""
    reachable = {listener.port for listener in listeners if not ip_address(listener.address).is_loopback}
    return tuple(port for port in _list_watched_ports(task) if port in reachable)


def may_open_more(task: Task, status: TaskStatus) -> bool:
    """Whether a later look can find more for the task's successor to wait for."""
    return not status.listens or status.open_ports != _list_watched_ports(task)


def status_while_waiting(
    task: Task, status: TaskStatus, listeners: Sequence[Listener], now_ns: int, *, has_health_check: bool
) -> TaskStatus | None:
    """Returns None if the task counts as running."""
    if task.listen_wait is None:
        return None
    open_ports = list_open_ports(task, listeners)
    closed = [port for port in _list_watched_ports(task) if port in task.listen_wait.ports and port not in open_ports]
    local = [listener for listener in listeners if closed and listener.port == closed[0]]
    if local:
        text = f"the program listens on {readiness.format_listeners(local)}. Let it listen on 0.0.0.0:{closed[0]}"
    elif closed:
        text = f"the program does not listen on 0.0.0.0:{closed[0]} yet"
    elif listeners or has_health_check or readiness.ports_to_check(task):
        return None  # the last two say better than any socket when the program is ready
    else:
        text = "the program listens on no port yet"
    if not status.port_check and now_ns - status.timestamp < readiness.QUIET_NS:
        return status
    if not task.listen_wait.is_limited:
        return readiness.status_while_refusing(task, status, text, now_ns, has_started=bool(local))
    if now_ns - status.timestamp >= LIMIT_S * NS:
        return None
    return replace(status, err=f"{text}. It gets traffic anyway after {LIMIT_S} s", port_check=PortCheck.CLOSED)


def _list_watched_ports(task: Task) -> list[int]:
    return sorted(task.tcp_targets)[:PORTS_MAX]
