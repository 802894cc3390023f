"""Keeps a task from running until it listens as the serving tasks of its service do (`Task.listen_wait`). Pure.

The node reads the task's sockets and does not connect, because a database logs or counts such a connection as an
attack. The wait is bounded and fails nothing: a program may need a lock that its predecessor holds.
"""

from collections.abc import Collection, Iterable
from ipaddress import IPv6Address, ip_address
from typing import Final

from msgspec.structs import replace

from api.types.objects import Task, TaskStatus
from api.types.readiness import Listener, PortCheck
from base.clock import NS
from worker.exec import readiness

PORTS_MAX: Final = 20
"""A status goes into the Raft log, and a service may publish thousands of ports."""


def list_open_ports(task: Task, listeners: Iterable[Listener]) -> tuple[int, ...]:
    """Returns `TaskStatus.open_ports`. A socket on loopback gets no connection from a published port."""
    reachable = {listener.port for listener in listeners if not _is_loopback(listener.address)}
    return tuple(port for port in _list_watched_ports(task) if port in reachable)


def may_open_more(task: Task, status: TaskStatus) -> bool:
    """Whether a later look can find more for the task's successor to wait for."""
    return not status.listens or status.open_ports != _list_watched_ports(task)


def describe_wait(task: Task, open_ports: Collection[int], *, listens: bool, has_health_check: bool) -> str:
    """Returns why the task gets no traffic yet, or an empty string."""
    if task.listen_wait is None:
        return ""
    for port in _list_watched_ports(task):
        if port in task.listen_wait.ports and port not in open_ports:
            return f"the program does not listen on 0.0.0.0:{port} yet"
    # These say better than any socket when the program is ready.
    if listens or has_health_check or readiness.ports_to_check(task):
        return ""
    return "the program listens on no port yet"


def status_while_waiting(task: Task, status: TaskStatus, reason: str, now_ns: int) -> TaskStatus | None:
    """Returns None if the task counts as running."""
    waited_ns = now_ns - status.timestamp
    limit_s = task.listen_wait.limit_s if task.listen_wait is not None else 0
    if not reason or waited_ns >= limit_s * NS:
        return None
    if waited_ns < readiness.QUIET_NS:
        return status
    return replace(status, err=f"{reason}. It gets traffic anyway after {limit_s} s", port_check=PortCheck.CLOSED)


def _list_watched_ports(task: Task) -> list[int]:
    return sorted(task.tcp_targets)[:PORTS_MAX]


def _is_loopback(text: str) -> bool:
    address = ip_address(text)
    # Java listens on 127.0.0.1 with an IPv6 socket.
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return address.ipv4_mapped.is_loopback
    return address.is_loopback
