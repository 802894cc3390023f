"""Problems of tasks that end by themselves: crash loops, and failed or overdue runs of jobs and schedules. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.specs.localrestarts import last_start_of
from api.rules.wording.hints import hint_for_task
from api.rules.wording.taskerrors import Failure, failure_of, has_started
from api.types.objects import Hold, Service, Task, TaskState
from api.types.overview import Problem
from api.types.stacks import ONE_OFF_LABEL
from base.clock import NS
from manager.controlapi.pendingreasons import format_duration, with_check_output
from manager.cron import runs
from manager.cron import schedule as cron
from manager.orchestrator.restart import FAILURES, SELF_ENDED, policy_of, was_lost_with_node
from manager.spec.checks import as_warning, service_problem
from manager.store.view import View

TOLERANCE_NS: Final = 20 * NS
"""For what takes a moment: the choice of a node, a task's arrival there, the first failures."""
TWICE_NS: Final = 5 * 60 * NS
"""Two crashes within this time are a loop; otherwise it takes three."""
PERIODIC_DELAY_NS: Final = 60 * NS
"""Shorter restart delays are common for programs that should never exit, and a wrapper script may hide their status."""
OVERDUE_MIN_NS, OVERDUE_MAX_NS = 60 * NS, 3600 * NS


def runs_to_end(service: Service) -> bool:
    return service.job is not None or runs.has_runs(service)


def find_predecessor(view: View, task: Task) -> Task | None:
    """The task of its slot that ended last, which may be the task itself."""
    ended = _list_ended_in_slot(view, task)
    return max(ended, key=lambda other: other.status.timestamp, default=None)


def _list_ended_in_slot(view: View, task: Task) -> list[Task]:
    slot = view.tasks_of_slot(task.service_id, task.slot, task.node_id)
    return [other for other in slot if other.status.state.terminal]


def is_periodic(view: View, task: Task) -> bool:
    """Whether the user repeats a successful task with a long restart delay."""
    if (policy_of(task).delay or 0) < PERIODIC_DELAY_NS or task.crashes:
        return False
    ended = _list_ended_in_slot(view, task)
    if not ended:
        return True
    # A drain or a reboot during the pause replaces the waiting task, which says nothing about the program.
    tried = [other for other in ended if not _was_replaced_before_start(other)]
    last = max(tried, key=lambda other: other.status.timestamp, default=None)
    return last is not None and last.status.state is TaskState.COMPLETE


def _was_replaced_before_start(task: Task) -> bool:
    if task.status.ran_at or task.status.state is TaskState.COMPLETE:
        return False
    return task.status.state not in FAILURES or was_lost_with_node(task)


# --- crash loops ------------------------------------------------------------------------------------------------------


def may_loop(task: Task) -> bool:
    return task.wanted and (task.failures > 1 or task.crashes > 1 or _count_restarts(task) > 1)


def _count_restarts(task: Task) -> int:
    return task.status.restarts[-1].number if task.status.restarts else 0


def _find_last_end(view: View, task: Task) -> Task | None:
    """The task as it would have ended without its last restart in place, or else its predecessor."""
    status = task.status
    if not status.restarts or status.state.terminal:
        return find_predecessor(view, task)
    *earlier, last = status.restarts
    ran_at = last_start_of(replace(status, restarts=earlier))
    state = TaskState.FAILED if last.err else TaskState.COMPLETE
    ended = replace(status, state=state, timestamp=last.ended_at, ran_at=ran_at, exit_code=last.exit_code, err=last.err)
    return replace(task, status=ended)


def _loops_in_place(task: Task, now: int) -> bool:
    count = _count_restarts(task)
    if count < 2:
        return False
    first, last = task.status.restarts[0], task.status.restarts[-1]
    interval = (last.ended_at - first.ended_at) // (count - 1)
    is_repeated = not last.err and (policy_of(task).delay or 0) >= PERIODIC_DELAY_NS
    if is_repeated or (count == 2 and interval > TWICE_NS):
        return False
    return now - last_start_of(task.status) < 2 * interval + TOLERANCE_NS // 4


def is_in_crash_loop(view: View, task: Task, now: int) -> bool:
    """Whether the task's predecessors or its own container ended again and again, and it has not outlived them."""
    if not may_loop(task):
        return False
    if _loops_in_place(task, now):
        return True
    if max(task.failures, task.crashes) <= 1 or is_periodic(view, task):
        return False
    last = find_predecessor(view, task)
    lived = last.status.timestamp - last.status.ran_at if last is not None and last.status.ran_at else 0
    if task.crashes > max(task.failures, 1):
        interval = (task.meta.created_at - task.crashing_since) // (task.crashes - 1)
        if task.crashes == 2 and interval > TWICE_NS:
            return False
        lived = max(lived, interval)
    return task.status.state is not TaskState.RUNNING or now - task.status.ran_at < 2 * lived + TOLERANCE_NS // 4


def series_of(task: Task) -> tuple[int, int]:
    """How many of its predecessors ended, or how often it was restarted in place, and since when."""
    if _count_restarts(task) > max(task.crashes, task.failures):
        return _count_restarts(task), task.status.restarts[0].ended_at
    return (task.crashes, task.crashing_since) if task.crashes > task.failures else (task.failures, task.failing_since)


def loop_text(view: View, task: Task, now: int) -> str:
    """How the predecessors of a task end, and how often."""
    count, since = series_of(task)
    return f"{_describe_task_end(_find_last_end(view, task))}, {count} times in {format_duration(now - since)}"


def crash_loop(view: View, service: Service, tasks: Sequence[Task], now: int) -> Iterator[Problem]:
    loops = [task for task in tasks if is_in_crash_loop(view, task, now)]
    if loops and now - min(series_of(task)[1] for task in loops) > TOLERANCE_NS:
        worst = max(loops, key=lambda task: series_of(task)[0])
        last, what = _find_last_end(view, worst), f"{service.spec.name} {loop_text(view, worst, now)}"
        why = last.status.err if last is not None and not last.status.exit_code else ""
        if why and last is not None:
            why = with_check_output(last.status)
        # That the next task waits for another service does not explain the crashes.
        own_hint = "" if worst.status.hold is Hold.SERVICE else hint_for_task(worst)
        yield service_problem("crash-loop", service, what, why, own_hint or _failure_hint(service, last))


def _failure_hint(service: Service, last: Task | None) -> str:
    return (hint_for_task(last) if last is not None else "") or f"see its output: shoal logs {service.spec.name}"


def _describe_task_end(last: Task | None) -> str:
    """How a task ended, after the name of its service."""
    if last is None:
        return "ended"
    status, failure = last.status, failure_of(last.status.err)
    if failure is Failure.NO_IMAGE:
        return f"cannot pull its image {last.spec.container_spec.image}"
    # What ends at once may never have been seen to run.
    lived_ns = status.timestamp - status.ran_at if status.ran_at else 0
    lived = f"after {format_duration(lived_ns)}" if lived_ns >= NS else "immediately"
    if failure is Failure.UNHEALTHY:
        return f"becomes unhealthy {lived}" if status.ran_at else "never passes its health check"
    if not status.ran_at and status.err and not has_started(status.err):
        return "fails to start"
    if failure is Failure.HOST_OUT_OF_MEMORY:
        return f"is killed {lived} because its node is out of memory"
    if failure is Failure.OUT_OF_MEMORY:
        return f"runs out of memory {lived}"
    return f"exits with code {status.exit_code} {lived}"


# --- runs -------------------------------------------------------------------------------------------------------------


def run_problems(service: Service, tasks: Sequence[Task], now: int) -> Iterator[Problem]:
    """A failed run is reported until a later one succeeds. The user of `shoal run` sees the result already."""
    if ONE_OFF_LABEL in service.spec.labels:
        return
    name = service.spec.name
    if (failed := _find_failed_task(tasks)) is not None:
        yield service_problem(
            "run-failed",
            service,
            f"The last run of {name} failed",
            failed.status.err,
            f"{_failure_hint(service, failed)}; docker service update -d --force {name} starts another run",
        )
    yield from _check_overdue_run(service, now)


def slots_by_run(tasks: Sequence[Task]) -> list[list[list[Task]]]:
    """The newest run first. Each has its slots, and each slot its tasks with the newest last."""
    by_run: dict[int, dict[object, list[Task]]] = {}
    for task in sorted(tasks, key=lambda task: task.meta.created_at):
        number = task.spec.force_update if task.job_iteration is None else task.job_iteration
        by_run.setdefault(number, {}).setdefault(task.slot or task.node_id, []).append(task)
    return [list(by_run[number].values()) for number in sorted(by_run, reverse=True)]


def _find_failed_task(tasks: Sequence[Task]) -> Task | None:
    """A failed task of the newest run that has a result."""
    for slots in slots_by_run(tasks):
        for slot in slots:
            ended = [task for task in slot if task.status.state in SELF_ENDED and not was_lost_with_node(task)]
            first_retry = len(ended) == 1 and any(task.wanted for task in slot)
            if ended and ended[-1].status.state in FAILURES and not first_retry:
                return ended[-1]
        if all(slot[-1].status.state is TaskState.COMPLETE for slot in slots):
            return None
    return None


def _check_overdue_run(service: Service, now: int) -> Iterator[Problem]:
    """A warning when the run has delayed one scheduled time; a fault at the next one, or an hour later."""
    run = service.schedule.run if service.schedule is not None else None
    table = cron.schedule_or_none(service.spec.labels) if run is not None and not run.finished_at else None
    if run is None or table is None or table.overlap == "replace":
        return
    started_at = max(run.started_at, service.resumed_at)
    missed = table.next(started_at)
    if now < max(missed + TOLERANCE_NS, started_at + OVERDUE_MIN_NS):
        return
    name = service.spec.name
    problem = service_problem(
        "run-overdue",
        service,
        f"The scheduled run of {name} has not ended after {format_duration(now - started_at)}",
        f"later runs {'are skipped' if table.overlap == 'skip' else 'wait'} until it ends",
        f"see its output: shoal logs {name}. docker service update -d --force {name} replaces it",
    )
    yield problem if now >= min(table.next(missed), missed + OVERDUE_MAX_NS) else as_warning(problem)
