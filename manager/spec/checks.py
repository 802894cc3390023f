"""The checks that find problems, and the constructors that give each problem its key and severity. Pure."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.types.objects import Node, Service
from api.types.overview import DEGRADED, DOWN, FAULT, WARNING, Problem, ProblemEntry


class Check(NamedTuple):
    about: str
    severity: str
    grace_s: int = 0
    """A fault is only a warning for this long, because ordinary operation causes it for a moment."""
    level: str = DEGRADED
    """Unless the rule or a consequence raises it."""


HOST_CHECKS: Final = {
    "disk": Check("disk", FAULT),
    "inodes": Check("disk", FAULT),
    "volume-disk": Check("disk", FAULT),
    "mount": Check("mounts", FAULT, 20),
    "memory": Check("memory", FAULT, 20),
    "pids": Check("processes", FAULT, 20),
    "cpu": Check("cpu", FAULT, 60),
    "slow-disk": Check("disk", WARNING),
    "forwarding": Check("network", FAULT),
    "conntrack": Check("network", FAULT),
    "open-files": Check("files", WARNING),
    "clock": Check("clocks", FAULT),
    "clock-drift": Check("clocks", WARNING),
    "log-receiver": Check("logs", FAULT, 10),
    "registry-login": Check("images", WARNING),
    "host": Check("host", WARNING),
}
"""Those that nodes run. `host` stands for the checks of later releases."""

CHECKS: Final = HOST_CHECKS | {
    "no-leader": Check("managers", FAULT, 15),
    "alerts": Check("alerts", FAULT, 60),
    "heartbeat": Check("alerts", FAULT, 60),
    "split": Check("membership", FAULT),
    "daemon": Check("daemon", FAULT),
    "node-down": Check("nodes", FAULT),
    "old-release": Check("nodes", FAULT, 60),
    "flapping": Check("nodes", FAULT),
    "clone": Check("membership", FAULT),
    "raft-log": Check("raft", WARNING),
    "node-certificate": Check("certificates", FAULT),
    "client-certificate": Check("certificates", FAULT),
    "overlay": Check("overlay", FAULT, 20),
    "mtu": Check("overlay", FAULT),
    "low-mtu": Check("mtu", WARNING),
    "label": Check("labels", WARNING),
    "port": Check("ports", FAULT),
    "address": Check("labels", WARNING),
    "proxy": Check("http", FAULT),
    "no-route": Check("http", FAULT),
    "route": Check("http", FAULT, level=DOWN),
    "site-down": Check("http", FAULT, 15, DOWN),
    "service-down": Check("tasks", FAULT, 15, DOWN),
    "http-errors": Check("http", FAULT),
    "rare-errors": Check("http", WARNING),
    "certificate": Check("http", FAULT),
    "unprocessable": Check("tasks", FAULT),
    "deployment": Check("updates", FAULT, level=DOWN),
    "deployment-failed": Check("updates", FAULT),
    "deployment-unchecked": Check("updates", FAULT, 15),
    "deployment-abandoned": Check("updates", FAULT, 15),
    "deployment-incomplete": Check("updates", WARNING),
    "update": Check("updates", FAULT),
    "update-stalled": Check("updates", FAULT),
    "crash-loop": Check("tasks", FAULT),
    "missing-tasks": Check("tasks", FAULT),
    "run-failed": Check("tasks", FAULT),
    "run-overdue": Check("tasks", FAULT),
    "no-success": Check("tasks", FAULT),
    "eviction": Check("tasks", WARNING),
    "schedule": Check("tasks", FAULT),
    "volume-left": Check("volumes", FAULT),
    "two-writers": Check("volumes", FAULT, 10),
    "volume-changed": Check("volumes", FAULT),
    "volume-shared": Check("volumes", WARNING),
    "volume-lost": Check("volumes", FAULT, level=DOWN),
    "volume-move": Check("volumes", FAULT),
    "volume-home": Check("volumes", FAULT),
    "standby": Check("volumes", FAULT),
    "old-copy": Check("volumes", FAULT),
    "backup": Check("volumes", FAULT),
    "no-backup": Check("volumes", FAULT),
    "backup-check": Check("volumes", FAULT),
    "site-backup": Check("backup", FAULT),
    "unprotected-data": Check("backup", FAULT),
    "backup-lock": Check("volumes", WARNING),
    "volume-notice": Check("disk", WARNING),
}

DAMAGE: Final = (
    "site-down",
    "service-down",
    "route",
    "http-errors",
    "volume-lost",
    "volume-left",
    "two-writers",
    "volume-changed",
    "no-success",
    "no-backup",
)
"""The checks that say what users lose, the worst first. The others mostly say why."""


def problem_key(check: str, *parts: str) -> str:
    return "/".join(filter(None, (check, *parts)))


def check_of(problem: ProblemEntry) -> str:
    return problem.key.partition("/")[0]


def damage_first[Entry: ProblemEntry](problems: Iterable[Entry]) -> list[Entry]:
    def rank(problem: Entry) -> tuple[bool, int]:
        check = check_of(problem)
        return problem.level != DOWN, DAMAGE.index(check) if check in DAMAGE else len(DAMAGE)

    return sorted(problems, key=rank)


def as_warning(problem: Problem) -> Problem:
    return replace(problem, severity=WARNING)


def as_down(problem: Problem) -> Problem:
    return replace(problem, level=DOWN)


def swarm_problem(check: str, what: str, why: str = "", hint: str = "", *, part: str = "") -> Problem:
    return _make_problem(check, "", "", "", what, why, hint, part)


def node_problem(check: str, node: Node, what: str, why: str = "", hint: str = "", *, part: str = "") -> Problem:
    """`part` tells several problems of one check and object apart. It must not change while the problem lasts."""
    return _make_problem(check, "node", node.id, node.shown_name, what, why, hint, part)


def service_problem(
    check: str, service: Service, what: str, why: str = "", hint: str = "", *, part: str = ""
) -> Problem:
    return _make_problem(check, "service", service.id, service.spec.name, what, why, hint, part)


def _make_problem(check: str, kind: str, id_: str, name: str, what: str, why: str, hint: str, part: str) -> Problem:
    about, severity, _, level = CHECKS[check]
    return Problem(
        about=about,
        kind=kind,
        id=id_,
        name=name,
        what=what,
        why=why,
        hint=hint,
        key=problem_key(check, id_, part),
        severity=severity,
        level=level,
    )
