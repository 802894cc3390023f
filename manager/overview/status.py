"""The state of a service as `shoal status` shows it. Pure.

A feature adds its section here, to `ServiceReport`, and to `SECTIONS` in `cli/swarm/status.py`.
"""

import math
from collections.abc import Sequence

from api.rules.wording.taskerrors import Failure, failure_of
from api.rules.wording.waits import cause_of_task
from api.types.labels import SCHEDULE, STACK_LABEL, VOLUMES
from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.servicestatus import (
    CanaryReport,
    HomeReport,
    RolloutReport,
    RunReport,
    ScalingReport,
    ScheduleReport,
    ServiceReport,
    VolumesReport,
    WaitReport,
)
from base.clock import NS
from manager.autoscaler import decide as autoscaling
from manager.controlapi.counts import count_tasks
from manager.controlapi.pendingreasons import list_waiting_tasks
from manager.cron import runs
from manager.cron import schedule as cron
from manager.data import homes
from manager.labels.canary import count_of
from manager.labels.definitions import is_replicated
from manager.orchestrator.restart import was_lost_with_node
from manager.problems.rules import check_service, unprocessable_problem
from manager.replication import members
from manager.site.report import time_text
from manager.spec import updatestatus
from manager.stacks import commits
from manager.startup.serving import find_awaited_nodes, is_serving
from manager.startup.versions import has_version_served
from manager.store.view import View
from manager.updates import canary


def report(view: View, stored: Service, now: int) -> ServiceReport:
    try:
        return _build_service_report(view, stored, now)
    except Exception as error:  # noqa: BLE001 - one service must not hide the state of all others
        counts = count_tasks(stored, view.tasks_of_service(stored.id))
        return ServiceReport(
            id=stored.id,
            name=stored.spec.name,
            mode=stored.spec.mode.name,
            running_tasks=counts.running_tasks,
            desired_tasks=counts.desired_tasks,
            rollout=None,
            canary=None,
            schedule=None,
            scaling=None,
            volumes=None,
            waiting=[],
            leaving=[],
            problems=[unprocessable_problem(stored, repr(error))],
        )


def _build_service_report(view: View, stored: Service, now: int) -> ServiceReport:
    tasks = view.tasks_of_service(stored.id)
    service = homes.record_homes(stored, tasks, now, view.all(Node))
    counts = count_tasks(service, tasks)
    awaited = find_awaited_nodes(tasks, view.by_id(Node))
    serving = [task for task in tasks if is_serving(task)]
    return ServiceReport(
        id=service.id,
        name=service.spec.name,
        mode=service.spec.mode.name,
        running_tasks=counts.running_tasks,
        completed_tasks=counts.completed_tasks,
        desired_tasks=counts.desired_tasks,
        rollout=_report_rollout(service, tasks),
        canary=_report_canary(service, tasks),
        schedule=_report_schedule(view, service, tasks, now),
        scaling=_report_scaling(service),
        volumes=_report_volumes(view, service, now),
        waiting=_report_waiting_tasks(view, tasks),
        leaving=_report_leaving_tasks(view, tasks),
        problems=list(check_service(view, service, now)),
        has_served=has_version_served(service, tasks, now),
        awaited_nodes={slot: node.shown_name for slot, node in awaited.items()},
        listens=bool(serving) and all(task.status.listens for task in serving),
        waits={task.id: cause for task in tasks if (cause := cause_of_task(task)) is not None},
        crashed_tasks=[task.id for task in tasks if _has_crashed(service, task)],
        stopped_at=time_text(service.stopped_at),
        old_tasks=sum(_is_old_and_running(view, service, task) for task in tasks),
        stack=service.spec.labels.get(STACK_LABEL, ""),
        commits=commits.list_running(view, service),
    )


def _is_old_and_running(view: View, service: Service, task: Task) -> bool:
    if task.status.state is not TaskState.RUNNING:
        return False
    # The tasks beside a canary keep their version until its promotion.
    if task.wanted and (canary.has_template(task, service) or canary.promoted_spec(service) is not None):
        return False
    node = view.get(Node, task.node_id)
    return node is not None and node.status.state is NodeState.READY


def _has_crashed(service: Service, task: Task) -> bool:
    if updatestatus.is_under_way(service) and updatestatus.has_ended_while_watched(service, task):
        return False
    if task.status.state is TaskState.FAILED:
        return not was_lost_with_node(task)
    return any(restart.err and failure_of(restart.err) is not Failure.LOST for restart in task.status.restarts)


def _count_updated_slots(service: Service, tasks: Sequence[Task]) -> int:
    running = (task for task in tasks if task.wanted and task.status.state is TaskState.RUNNING)
    return len({task.slot or task.node_id for task in running if canary.has_template(task, service)})


def _report_rollout(service: Service, tasks: Sequence[Task]) -> RolloutReport | None:
    status = service.update_status
    if status is None:
        return None
    new_tasks = [task for task in tasks if is_serving(task) and task.meta.created_at >= status.started_at]
    extra_watch_ns = max((updatestatus.extra_watch_ns(service, task) for task in new_tasks), default=0)
    return RolloutReport(
        extra_watch_s=math.ceil(extra_watch_ns / NS),
        state=status.state,
        message=status.message,
        wait=status.wait,
        is_automatic_rollback=bool(status.failure),
        started_at=time_text(status.started_at),
        updated_tasks=_count_updated_slots(service, tasks),
        last_failure="" if status.state in (updatestatus.UPDATING, updatestatus.COMPLETED) else _last_failure(tasks),
    )


def _last_failure(tasks: Sequence[Task]) -> str:
    failed = [task for task in tasks if task.status.state in (TaskState.FAILED, TaskState.REJECTED)]
    last = max(failed, key=lambda task: task.status.timestamp, default=None)
    return f"{last.status.err} (task {last.id})" if last is not None else ""


def _report_canary(service: Service, tasks: Sequence[Task]) -> CanaryReport | None:
    promoted = canary.promoted_spec(service)
    if service.canary is None or (promoted is None and not count_of(service.spec)):
        return None
    return CanaryReport(
        waiting=promoted is not None,
        count=service.canary.count or count_of(service.spec),
        running_tasks=_count_updated_slots(service, tasks) if promoted is not None else 0,
        image=service.spec.task_template.container_spec.image,
        promoted_image=(promoted or service.spec).task_template.container_spec.image,
    )


def _report_schedule(view: View, service: Service, tasks: Sequence[Task], now: int) -> ScheduleReport | None:
    labels, status = service.spec.labels, service.schedule
    if not cron.is_labelled(labels):
        return None
    table, note = cron.schedule_or_none(labels), cron.error_of(labels)
    if SCHEDULE not in labels and (program := cron.cronjob_service(view.all(Service))) is not None:
        note = f"swarm-cronjob starts them, in service {program.spec.name}"
    if service.stopped_at:
        note = "the service is stopped"
    return ScheduleReport(
        times=labels.get(SCHEDULE) or labels.get(f"{cron.CRONJOB}schedule", ""),
        zone=str(table.zone) if table is not None else "",
        overlap=table.overlap if table is not None else "",
        next_run="" if note else time_text(runs.next_run(service, now) or 0),
        last_run=_build_run_report(service, tasks),
        queued=time_text(status.queued if status is not None else 0),
        last_skipped=time_text(status.skipped_at if status is not None else 0),
        note=note,
    )


def _build_run_report(service: Service, tasks: Sequence[Task]) -> RunReport | None:
    run = service.schedule.run if service.schedule is not None else None
    if run is None:
        return None
    states = [task.status.state for task in tasks if runs.belongs_to_current_run(task, service)]
    return RunReport(
        scheduled_at=time_text(run.scheduled_at),
        started_at=time_text(run.started_at),
        finished_at=time_text(run.finished_at),
        completed_tasks=states.count(TaskState.COMPLETE),
        failed_tasks=states.count(TaskState.FAILED) + states.count(TaskState.REJECTED),
    )


def _report_scaling(service: Service) -> ScalingReport | None:
    policy, step = autoscaling.policy_or_none(service.spec.labels), service.last_scaling
    if policy is None:
        return None
    return ScalingReport(
        min=policy.least,
        max=policy.most,
        targets=dict(policy.wanted),
        paused=not autoscaling.may_scale(service),
        last_change=time_text(step.at if step is not None else 0),
        last_reason=f"{step.before} to {step.after} tasks: {step.reason}" if step is not None else "",
    )


def _report_volumes(view: View, service: Service, now: int) -> VolumesReport | None:
    if not homes.is_tracked(service):
        return None
    home_reports = [
        HomeReport(
            slot=number - service.spec.mode.is_job,
            node_id=slot.home,
            node=view.node_name(slot.home),
            node_state=_node_state(view.get(Node, slot.home)),
            scaled_away=bool(slot.removed_at),
        )
        for number, slot in sorted(service.slots.items())
        if slot.home
    ]
    report = VolumesReport(policy=service.spec.labels.get(VOLUMES, ""), homes=home_reports)
    if is_replicated(service.spec.labels):
        serving = members.find_serving(view.tasks_of_service(service.id), view.by_id(Node))
        report.min_serving = members.min_serving(service.spec)
        report.serving_nodes = sorted(task.node_id for task in serving.values() if members.is_confirmed(task, now))
    return report


def _node_state(node: Node | None) -> str:
    if node is None:
        return "removed"
    available = node.status.state is not NodeState.READY or node.spec.availability == "active"
    return node.status.state.value if available else node.spec.availability


def _report_waiting_tasks(view: View, tasks: Sequence[Task]) -> list[WaitReport]:
    return [
        WaitReport(
            task_id=waiting.task_id,
            slot=waiting.slot,
            node=view.node_name(waiting.node_id),
            since=time_text(waiting.since),
            reason=waiting.reason,
            hint=waiting.hint,
        )
        for waiting in list_waiting_tasks(tasks, with_held=True)
    ]


def _report_leaving_tasks(view: View, tasks: Sequence[Task]) -> list[WaitReport]:
    return [
        WaitReport(
            task_id=task.id,
            slot=task.shown_slot,
            node=view.node_name(task.node_id),
            since=time_text(task.eviction.since),
            reason=task.eviction.reason,
            cause=task.eviction.cause.value,
            deadline=time_text(task.eviction.deadline),
        )
        for task in sorted(tasks, key=lambda task: (task.slot, task.node_id))
        if task.eviction is not None and task.desired_state <= TaskState.RUNNING
    ]
