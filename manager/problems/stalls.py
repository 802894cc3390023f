"""Schedules, backups and updates that get nowhere, whatever the reason. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from api.errors import InvalidArgument
from api.rules.wording.hints import rollback_command
from api.types.objects import Node, Service, Task, TaskState
from api.types.overview import Problem
from base.clock import NS
from manager.controlapi.pendingreasons import format_duration
from manager.cron import runs
from manager.cron import schedule as cron
from manager.labels import volumelabels
from manager.orchestrator.slots import takes_each
from manager.problems.failures import slots_by_run
from manager.spec import updatestatus
from manager.spec.checks import service_problem
from manager.store.view import View
from manager.updates import canary

RUN_NS: Final = 60 * NS
"""The least time that the run of the second period gets."""
STEP_NS: Final = 10 * 60 * NS
"""For one step of an update, beyond the waits that its spec asks for."""


def schedule_problems(view: View, service: Service, tasks: Sequence[Task], now: int) -> Iterator[Problem]:
    table = cron.schedule_or_none(service.spec.labels)
    if table is None or service.schedule is None or not runs.has_runs(service):
        return
    current = service.schedule.run
    succeeded_at, took_ns = 0, 0
    # The starts of the runs since the last success.
    attempts = [current.started_at] if current is not None and not current.finished_at else []
    for slots in slots_by_run(tasks):
        began = min(slot[0].meta.created_at for slot in slots)
        unfinished = (
            current is not None and not current.finished_at and runs.belongs_to_current_run(slots[0][0], service)
        )
        if not unfinished and all(slot[-1].status.state is TaskState.COMPLETE for slot in slots):
            succeeded_at = max(slot[-1].status.timestamp for slot in slots)
            took_ns = succeeded_at - began
            break
        attempts.append(began)
    since = succeeded_at or service.meta.created_at
    if service.spec.mode.on_each_node and not any(takes_each(service, node) for node in view.all(Node)):
        attempts.append(since)  # its runs end at once, without a task
    # The schedule may be newer than the last success, so one of its own runs must have had a whole period.
    first = min(attempts, default=table.next(service.schedule.handled_until))
    since, first = max(since, service.resumed_at), max(first, service.resumed_at)
    if now > max(table.next(table.next(since)), table.next(first)) + table.delay + max(took_ns, RUN_NS):
        name = service.spec.name
        yield service_problem(
            "no-success",
            service,
            f"No scheduled run of {name} has succeeded for two periods",
            f"the last success was {format_duration(now - succeeded_at)} ago"
            if succeeded_at
            else "none of its kept runs completed",
            f"see its runs with shoal ps {name}, and their output with shoal logs {name}",
        )


def backup_problems(service: Service, now: int) -> Iterator[Problem]:
    try:
        policy = volumelabels.backup_policy(service.spec.labels)
    except InvalidArgument:  # which is a fault of its own
        return
    if policy is None:
        return
    for number, slot in sorted(service.slots.items()):
        status = slot.backup
        if status is None or slot.removed_at:
            continue
        second = policy.schedule.next(policy.schedule.next(max(status.taken_at, status.since)))
        # A shorter schedule makes the last backup old at once, so the first try gets its time.
        trying = bool(status.run_id) and not status.error and now < status.started_at + RUN_NS
        if now > second + RUN_NS and not trying:
            yield service_problem(
                "no-backup",
                service,
                f"{service.spec.name}.{number} has not been backed up for two periods",
                f"the last backup is {format_duration(now - status.taken_at)} old"
                if status.taken_at
                else "it has no backup",
                "shoal volume ls shows its state",
                part=str(number),
            )


def update_problems(service: Service, tasks: Sequence[Task], now: int) -> Iterator[Problem]:
    """A canary waits for its promotion for as long as the user likes."""
    status = service.update_status
    if status is None or not updatestatus.is_under_way(service) or canary.promoted_spec(service) is not None:
        return
    rules = updatestatus.active_update_config(service)
    container = service.spec.task_template.container_spec
    waits_ns = rules.delay + rules.monitor + (container.stop_grace_period or 0)
    if container.healthcheck is not None:
        waits_ns += container.healthcheck.start_period
    # A task that replaces a failed one is no step.
    steps = [max(task.meta.created_at, task.status.ran_at) for task in tasks if not task.failures]
    still_ns = now - max([status.started_at, *steps])
    if still_ns > STEP_NS + waits_ns:
        name = service.spec.name
        yield service_problem(
            "update-stalled",
            service,
            f"The update of {name} has made no progress for {format_duration(still_ns)}",
            "",
            f"shoal status {name} shows what it waits for; {rollback_command(service.spec)} ends it",
        )
