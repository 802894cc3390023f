"""Puts problems below the problem that causes them. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.specs.constraints import meets_placement
from api.rules.wording.taskerrors import Failure, failure_of
from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.overview import DOWN, FAULT, WARNING, Problem
from api.types.volumesets import VolumeSet
from base.clock import NS, parse_time
from manager.problems.planned import ends_by_itself
from manager.spec.checks import as_down, as_warning, check_of, problem_key
from manager.startup.order import find_awaited_service
from manager.store.view import View

PLANNED_NS: Final = 10 * 60 * NS
"""For this long, planned work excuses a site that is down, if the work will also bring the site back."""
ORDINARY_NS: Final = 60 * NS
"""Otherwise it excuses the site for as long as any site may be without a task."""
_NEVER_PLANNED: Final = ("no-success", "no-backup", "update-stalled", "volume-left")
"""These have waited already, or do not end with the absence."""
_SEEN_WITHOUT_LEADER: Final = ("node-down", "site-down", "route", "http-errors")
_OF_WAITING_TASKS: Final = ("missing-tasks", "service-down", "site-down")
_OF_DEPENDENCIES: Final = ("crash-loop", "run-failed", *_OF_WAITING_TASKS)
"""The checks of a service that explain why others wait for it."""
_OF_SAME_OBJECT: Final = {
    "site-down": ("crash-loop", "missing-tasks", "route"),
    "no-success": ("run-failed", "run-overdue", "missing-tasks"),
    "update-stalled": ("crash-loop", "missing-tasks"),
    "http-errors": ("route", "crash-loop"),
    "route": ("crash-loop",),
    "update": ("crash-loop", "missing-tasks"),
    "run-overdue": ("missing-tasks",),
    "missing-tasks": ("volume-lost", "crash-loop"),
    "crash-loop": ("log-receiver",),
    "registry-login": ("crash-loop",),
    "proxy": ("node-down",),
    "overlay": ("node-down",),
    "daemon": ("node-down", "disk", "inodes", "pids"),
}
"""By check: the checks that explain it. There are no cycles."""


def group_by_cause(view: View, problems: Sequence[Problem], now: int = 0) -> list[Problem]:
    """The problems without a known cause, faults first, each with all its consequences."""
    by_key = merge_by_key(problems)
    by_key = {
        name: as_down(candidate) if _has_become_outage(candidate, by_key) else candidate
        for name, candidate in by_key.items()
    }
    causes = {name: _find_cause(view, problem, by_key) for name, problem in by_key.items()}
    chains = {name: list(_iter_cause_chain(causes, name)) for name in by_key}
    groups: dict[str, list[Problem]] = {name: [] for name in by_key if not causes[name]}
    for name, chain in chains.items():
        if chain:
            groups[chain[-1]].append(by_key[name])
    roots = [_with_levels(_build_group(view, by_key[name], members, now), chains) for name, members in groups.items()]
    return sorted(roots, key=lambda problem: (problem.severity != FAULT, problem.level != DOWN))


def _has_become_outage(problem: Problem, by_key: Mapping[str, Problem]) -> bool:
    """Failing requests rise with their site, so that a receiver that knows of them is told at once."""
    outage = by_key.get(problem_key("site-down", problem.key.partition("/")[2]))
    return check_of(problem) == "http-errors" and outage is not None and outage.severity == FAULT


def _iter_cause_chain(causes: Mapping[str, str], name: str) -> Iterator[str]:
    """The cause of a problem, then the cause of that, and so on."""
    while name := causes[name]:
        yield name


def _with_levels(root: Problem, chains: Mapping[str, Sequence[str]]) -> Problem:
    """A problem is as bad as the worst fault that it causes."""
    outages = [
        consequence for consequence in root.consequences if consequence.level == DOWN and consequence.severity == FAULT
    ]
    raised = {name for outage in outages for name in chains[outage.key]}
    consequences = [
        replace(consequence, level=DOWN) if consequence.key in raised else consequence
        for consequence in root.consequences
    ]
    return replace(as_down(root) if outages else root, consequences=consequences)


def merge_by_key(problems: Sequence[Problem]) -> Mapping[str, Problem]:
    """Several findings with one key are one problem."""
    merged: dict[str, Problem] = {}
    for problem in problems:
        first = merged.setdefault(problem.key, problem)
        if problem.why not in first.why:
            merged[problem.key] = replace(first, why="; ".join(filter(None, (first.why, problem.why))))
    return merged


def _build_group(view: View, cause: Problem, consequences: list[Problem], now: int) -> Problem:
    """What follows from a planned absence is planned too, for a time. The worst member decides for the group."""
    if check_of(cause) in ("node-down", "missing-tasks") and cause.severity == WARNING:
        consequences = [as_warning(problem) if _is_excused(view, problem, now) else problem for problem in consequences]
    if any(problem.severity == FAULT for problem in consequences):
        cause = replace(cause, severity=FAULT)
    return replace(cause, consequences=consequences)


def _is_excused(view: View, problem: Problem, now: int) -> bool:
    if check_of(problem) == "site-down" and problem.since:
        service = view.get(Service, problem.id)
        will_return = service is not None and ends_by_itself(view, service, now)
        return now - parse_time(problem.since) < (PLANNED_NS if will_return else ORDINARY_NS)
    return check_of(problem) not in _NEVER_PLANNED


def _find_cause(view: View, problem: Problem, by_key: Mapping[str, Problem]) -> str:
    """Empty if none is known. A fault comes first, so that a planned absence does not excuse what a fault causes."""
    leaderless = by_key.get(problem_key("no-leader"))
    # Without a leader nothing is repaired or updated, so the loss of the leader is the cause to act on.
    if leaderless is not None and leaderless.severity == FAULT and check_of(problem) in _SEEN_WITHOUT_LEADER:
        return leaderless.key
    causes = [name for name in _iter_possible_causes(view, problem) if name in by_key]
    return min(causes, key=lambda name: by_key[name].severity != FAULT, default="")


def _iter_possible_causes(view: View, problem: Problem) -> Iterator[str]:
    """The keys of possible causes, the most likely first."""
    check = check_of(problem)
    service = view.get(Service, problem.id) if problem.kind == "service" else None
    if service is not None:
        yield from (problem_key("node-down", node_id) for node_id in _needed_nodes(view, service, problem))
        yield from _problem_keys_of_hosts(view, service, check)
        if check in _OF_WAITING_TASKS:
            yield from _problem_keys_of_dependencies(view, service)
    if check == "http-errors":
        yield problem_key("site-down", problem.key.partition("/")[2])
    if check == "no-backup":
        yield problem_key("backup", problem.key.partition("/")[2])
    yield from (problem_key(other, problem.id) for other in _OF_SAME_OBJECT.get(check, ()))


def _problem_keys_of_dependencies(view: View, service: Service) -> Iterator[str]:
    """The problems of the services for which the scheduler holds this one's tasks back."""
    for task in view.tasks_of_service(service.id):
        if (awaited := find_awaited_service(view, task)) is not None:
            yield from (problem_key(check, awaited.id) for check in _OF_DEPENDENCIES)


def _problem_keys_of_hosts(view: View, service: Service, check: str) -> Iterator[str]:
    """The problems of the service's nodes that explain one of its own."""
    for task in view.tasks_of_service(service.id):
        if check in ("crash-loop", "run-failed") and failure_of(task.status.err) is Failure.NO_SPACE:
            yield from (problem_key("disk", task.node_id), problem_key("inodes", task.node_id))
        elif check in ("crash-loop", "run-failed") and failure_of(task.status.err) is Failure.HOST_OUT_OF_MEMORY:
            yield problem_key("memory", task.node_id)
        elif check in ("route", "http-errors") and task.wanted:
            yield problem_key("overlay", task.node_id)
    if check == "route":  # also the proxy's own node may be cut off
        yield from (problem_key("overlay", node.id) for node in view.all(Node))


def _needed_nodes(view: View, service: Service, problem: Problem) -> Iterator[str]:
    """The nodes whose absence explains a problem of the service."""
    check, tasks = check_of(problem), view.tasks_of_service(service.id)
    if check == "missing-tasks":
        yield from _awaited_nodes(view, tasks)
    elif check in ("route", "run-overdue"):
        yield from (task.node_id for task in tasks if task.desired_state <= TaskState.RUNNING)
    elif check == "service-down" and any(task.wanted for task in tasks):
        yield from _awaited_nodes(view, [task for task in tasks if task.wanted])
    elif check == "service-down":
        yield from (task.node_id for task in tasks if task.status.state is TaskState.RUNNING)
    elif check == "volume-left":
        yield problem.key.rpartition("/")[2]
    elif check in ("volume-home", "volume-move", "standby", "backup", "no-backup"):
        for volume_set in view.all(VolumeSet):
            if any(member.service == service.spec.name for member in volume_set.members):
                yield volume_set.node_id
                if check == "standby" and volume_set.standby is not None:
                    yield volume_set.standby.target


def _awaited_nodes(view: View, tasks: Sequence[Task]) -> Iterator[str]:
    """The nodes that are down, and that a wanted task is assigned to, has its data on, or could run on."""
    down = {node.id: node for node in view.all(Node) if node.status.state is not NodeState.READY}
    if down:
        for task in tasks:
            if task.desired_state > TaskState.RUNNING:
                continue
            yield from (node_id for node_id in (task.node_id, task.home) if node_id in down)
            if task.status.state is TaskState.PENDING and not task.home:
                slot = view.tasks_of_slot(task.service_id, task.slot, task.node_id)
                placed = (earlier for earlier in slot if earlier.node_id)
                last = max(placed, key=lambda earlier: earlier.meta.created_at, default=None)
                # The slot ran on that node, and could run there again if it came back.
                if last is not None and last.node_id in down and meets_placement(down[last.node_id], task.spec):
                    yield last.node_id
                suited = [node.id for node in view.all(Node) if meets_placement(node, task.spec)]
                # One suitable node that is up would mean that the task waits for another reason.
                if down.keys() >= set(suited):
                    yield from suited
