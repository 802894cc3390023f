"""A service without a serving task is down, whatever the reason. Pure.

The other rules mostly say why. This module raises their problems to the level `DOWN`, and reports the outages that
none of them explains, such as a wait for another service or a slow recovery.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.rules.wording.descriptions import hide_quotation
from api.types.objects import Node, NodeState, Service, Task, TaskState, Waiting
from api.types.overview import Problem
from base.clock import NS
from manager.controlapi.pendingreasons import list_waiting_tasks
from manager.orchestrator.restart import FAILURES
from manager.problems import failures
from manager.problems.failures import TOLERANCE_NS
from manager.problems.planned import awaits_reboot
from manager.spec.checks import as_down, service_problem
from manager.startup.serving import find_outage_start
from manager.store.view import View

LONG_NS: Final = 10 * 60 * NS
"""For what may take long: an image's download, a first health check, a restart delay."""
NO_TASK_NS: Final = 45 * NS
"""A service that has served may wait this long for a task to start: a minute, with the grace period of its check."""
STEADY_NS: Final = 10 * NS
"""A task that keeps crashing serves only once it has run for this long."""


def add_outage(view: View, service: Service, tasks: Sequence[Task], problems: list[Problem], now: int) -> list[Problem]:
    """Returns the problems of a service's tasks, with its outage if it has one."""
    if httplabels.HOST in service.spec.labels:
        return [*problems, *_site_down(view, service, tasks, now, is_explained=bool(problems))]
    if any(_is_serving(view, task, now) for task in tasks):
        return problems
    if problems:
        return [as_down(replace(problem, what=f"{problem.what}, and is down")) for problem in problems]
    what = f"{service.spec.name} is down"
    if is_left_on_nodes(tasks):
        return [service_problem("service-down", service, what, "all its nodes are down")]
    if _waits_too_long(view, service, tasks, now):
        return [service_problem("service-down", service, what, _explain_outage(tasks), _outage_hint(service, tasks))]
    return []  # it may be meant to end


def find_new_sites_down(view: View, turned_away: Collection[str], now: int) -> Iterator[Problem]:
    """A first start may take long, unless visitors already ask for the site. `turned_away`: IDs of services."""
    for service_id in sorted(turned_away):
        service, tasks = view.get(Service, service_id), view.tasks_of_service(service_id)
        if service is None or not _is_first_start(service, tasks) or not list_waiting_tasks(tasks):
            continue
        if now - find_outage_start(tasks, now) > NO_TASK_NS:
            yield from _describe_site(service, tasks, is_explained=False)


def is_down(view: View, service: Service, now: int) -> bool:
    """Whether the service should have a serving task and has none, however briefly. A task that has only just started
    may be the next one to crash."""
    tasks = view.tasks_of_service(service.id)
    if failures.runs_to_end(service) or service.stopped_at:
        return False
    if any(_is_running(view, task) and now - task.status.ran_at >= STEADY_NS for task in tasks):
        return False
    return bool(_find_waits(view, tasks)) or any(task.wanted and not failures.is_periodic(view, task) for task in tasks)


def is_left_on_nodes(tasks: Sequence[Task]) -> bool:
    """Whether the last tasks were given up while they ran. Those of a global service get no successors."""
    ran = any(task.status.state is TaskState.RUNNING and task.desired_state < TaskState.REMOVE for task in tasks)
    return ran and not any(task.wanted for task in tasks)


def _site_down(
    view: View, service: Service, tasks: Sequence[Task], now: int, *, is_explained: bool
) -> Iterator[Problem]:
    """Not during the first start, or a quick replacement. `is_explained`: the service's tasks have a problem."""
    if any(_is_running(view, task) for task in tasks):
        return
    has_crashed = any(task.wanted and task.crashes for task in tasks)
    is_late = _stays_without_task(view, service, tasks, now) or _waits_too_long(view, service, tasks, now)
    if is_explained or has_crashed or is_late:
        yield from _describe_site(service, tasks, is_explained=is_explained)


def _describe_site(service: Service, tasks: Sequence[Task], *, is_explained: bool) -> Iterator[Problem]:
    site = next(iter(httplabels.site_names(httplabels.routes(service.spec.labels)).values()), "")
    if not site:
        return
    name = service.spec.name
    why = f"no task of {name} is running and healthy, so requests wait or get a 503"
    hint = f"see why with shoal ps {name}"
    if not is_explained and any(task.wanted and task.status.err for task in tasks):
        why = f"{why}: {_explain_outage(tasks)}"
        hint = _outage_hint(service, tasks)
    yield service_problem("site-down", service, f"The site {site} is down", why, hint)


def _explain_outage(tasks: Sequence[Task]) -> str:
    """Readers and receivers get these checks' reasons unchanged, so they must not quote a program."""
    errors = {task.id: task.status.err for task in tasks}
    reasons = (errors[entry.task_id] or entry.reason for entry in list_waiting_tasks(tasks))
    return " / ".join(dict.fromkeys(map(hide_quotation, reasons)))


def _outage_hint(service: Service, tasks: Sequence[Task]) -> str:
    hints = (entry.hint for entry in list_waiting_tasks(tasks))
    return next(filter(None, hints), f"shoal status {service.spec.name} shows what it waits for")


def _waits_too_long(view: View, service: Service, tasks: Sequence[Task], now: int) -> bool:
    if _is_first_start(service, tasks) or not _find_waits(view, tasks):
        return False
    return now - find_outage_start(tasks, now) > NO_TASK_NS


def _find_waits(view: View, tasks: Sequence[Task]) -> list[Waiting]:
    """A task that the user repeats with a long restart delay is meant to pause."""
    periodic = {task.id for task in tasks if task.wanted and not task.status.err and failures.is_periodic(view, task)}
    return [entry for entry in list_waiting_tasks(tasks) if entry.task_id not in periodic]


def _is_first_start(service: Service, tasks: Sequence[Task]) -> bool:
    """Whether the service has neither served nor failed yet. Its deployment reports that start."""
    has_history = any(task.status.ran_at or task.status.state in FAILURES for task in tasks)
    return service.served is None and not has_history


def _is_running(view: View, task: Task) -> bool:
    """The last status of a task on a lost node stays, also if the task was to stop."""
    return task.status.state is TaskState.RUNNING and not task.unreachable and not _is_on_lost_node(view, task)


def _is_on_lost_node(view: View, task: Task) -> bool:
    node = view.get(Node, task.node_id)
    return node is not None and node.status.state is NodeState.DOWN


def _is_serving(view: View, task: Task, now: int) -> bool:
    """A restart between two long runs is no outage, and a run of a few seconds between two crashes does not end one."""
    status = task.status
    if _is_running(view, task):
        return now - status.ran_at >= STEADY_NS or not failures.is_in_crash_loop(view, task, now)
    if _is_on_lost_node(view, task):  # no restart follows there
        return False
    has_just_ended = status.state.terminal and now - status.timestamp < TOLERANCE_NS
    return has_just_ended and 0 < status.ran_at <= status.timestamp - STEADY_NS


def _stays_without_task(view: View, service: Service, tasks: Sequence[Task], now: int) -> bool:
    """Whether a service that has served has had no running task for too long, whatever the reason."""
    ends = [task.status.timestamp for task in tasks if task.status.ran_at and task.desired_state < TaskState.REMOVE]
    replicated = service.spec.mode.replicated
    if not ends or (replicated is not None and replicated.replicas == 0):
        return False
    if created := [task.meta.created_at for task in tasks if task.wanted]:
        return now - max(*ends, min(created)) > NO_TASK_NS
    # A global service has no task while its nodes reboot.
    will_return = replicated is None and awaits_reboot(view, service, now)
    return now - max(*ends, service.resumed_at) > (LONG_NS if will_return else NO_TASK_NS)
