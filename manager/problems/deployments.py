"""Names the deployment with which a problem began, because a rollback is then the fastest remedy. Pure."""

from collections.abc import Collection, Iterable
from typing import Final

from msgspec.structs import replace

from api.types.labels import STACK_LABEL
from api.types.objects import Node, NodeState, Service, TaskState
from api.types.overview import Problem
from api.types.stacks import Result, StackRevision
from base.clock import NS, parse_time
from manager.spec.checks import check_of
from manager.stacks import history
from manager.store.view import View

AFTER_END_NS: Final = 5 * 60 * NS
"""A problem that begins this long after a deployment's end still counts. Errors need visitors to appear."""
DURATION_MAX_NS: Final = 30 * 60 * NS
"""A revision is also written later for other reasons, so its last change counts as its end only within this time."""
_OF_PROGRAMS: Final = ("site-down", "service-down", "http-errors", "route", "crash-loop", "missing-tasks")
"""The checks that a new version can cause, and whose own hints do not know of deployments."""


def with_deployments(view: View, problems: Iterable[Problem], silent: Collection[str] = ()) -> list[Problem]:
    """`problems`: grouped, and with their start times. One with a known cause, such as a lost node, is a consequence of
    that, and so is not blamed on a deployment. `silent`: the nodes that do not respond, but are not down yet."""
    revisions_by_stack: dict[str, list[StackRevision]] = {}
    result = []
    for problem in problems:
        service = view.get(Service, problem.id) if check_of(problem) in _OF_PROGRAMS else None
        stack = service.spec.labels.get(STACK_LABEL, "") if service is not None else ""
        if stack and stack not in revisions_by_stack:
            revisions = history.revisions_of_stack(view, stack)
            revisions_by_stack[stack] = [] if revisions and _has_lost_node(view, revisions[-1], silent) else revisions
        result.append(_with_deployment(problem, revisions_by_stack.get(stack, [])))
    return result


def _has_lost_node(view: View, revision: StackRevision, silent: Collection[str]) -> bool:
    """Whether a task of the stack is on a lost or drained node, or waits for one. That may break any of its services,
    and a rollback would not help."""
    services = [service for service in view.all(Service) if service.spec.labels.get(STACK_LABEL) == revision.stack]
    tasks = [task for service in services for task in view.tasks_of_service(service.id)]
    for task in tasks:
        node = view.get(Node, task.node_id or task.home)
        if node is None or node.spec.availability != "drain":
            continue
        # A task that a drain has stopped may have no successor that names the node.
        if task.desired_state <= TaskState.RUNNING or node.meta.updated_at >= revision.time:
            return True
    for node_id in {task.node_id or task.home for task in tasks if task.desired_state <= TaskState.RUNNING} - {""}:
        node = view.get(Node, node_id)
        if node is None:
            return True
        if node.status.state is not NodeState.DOWN and node_id in silent:
            return True
        # One that was down before the deployment does not explain what began with it.
        if node.status.state is NodeState.DOWN and node.meta.updated_at >= revision.time:
            return True
    return False


def _with_deployment(problem: Problem, revisions: list[StackRevision]) -> Problem:
    """Any change of the stack counts: a new database can break an unchanged web service."""
    if not any(revision.result.is_good for revision in revisions[:-1]):
        return problem  # there is nothing to return to
    last = revisions[-1]
    # A rollback would not undo a rollback, but go further back.
    if last.result in (Result.FOUND, Result.REVERTED) or last.rollback_to or not last.planned:
        return problem
    began_at = min(parse_time(entry.since) for entry in (problem, *problem.consequences))
    ended_at = last.time + DURATION_MAX_NS
    if last.result is not Result.RUNNING:
        ended_at = min(ended_at, max(last.time, last.meta.updated_at))
    if not last.time - last.time % NS <= began_at <= ended_at + AFTER_END_NS:  # start times have whole seconds
        return problem
    advice = f"it began with revision {last.number} of {last.stack}, which shoal rollback {last.stack} undoes"
    # Only the time points to the revision, and a host may have died a moment ago, so the advice comes last.
    return replace(problem, revision=last.number, hint="; ".join(filter(None, (problem.hint, advice))))
