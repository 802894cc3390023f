"""The summaries of objects in the overview of a swarm (`manager/overview/watch.py`). Pure."""

from collections.abc import Iterable

from api.rules.labels import httplabels
from api.types.labels import STACK_LABEL
from api.types.objects import Node, Service, Task, TaskState
from api.types.overview import NodeSummary, OverviewMessage, PortSummary, ServiceSummary, TaskSummary, UsageSummary
from api.types.usage import NodeUsage
from base.clock import NS
from manager.controlapi.pendingreasons import list_waiting_tasks
from manager.cron import runs
from manager.cron import schedule as cron
from manager.httpproxy.report import list_urls
from manager.httpproxy.routes import config_of
from manager.orchestrator.progress import measure_progress
from manager.spec.reservations import reservations_of
from manager.store.memory import Change
from manager.store.view import View
from manager.updates import canary


def summarize_changes(view: View, changes: Iterable[Change]) -> OverviewMessage:
    """The sum of the changes, each object once. `view` is the state after the changes."""
    last = {(change.table, change.id): change for change in changes}
    shown = {(change.table, change.id) for change in changes if change.table != "tasks" or _was_shown(change)}
    message = OverviewMessage(nodes=[], services=[], tasks=[], ended=[], gone=[])
    for key, change in last.items():
        new = change.new
        if change.table != "tasks" and new is None:
            message.gone.append(change.id)
        elif isinstance(new, Node):
            message.nodes.append(node_summary(new))
        elif isinstance(new, Service):
            message.services.append(service_summary(view, new))
        elif isinstance(new, Task) and is_shown(new):
            message.tasks.append(task_summary(view, new))
        elif key in shown:
            message.ended.append(task_summary(view, new or change.old))
    return message


def summarize_updates(view: View, service_ids: Iterable[str]) -> OverviewMessage:
    """The progress of these services' updates, canaries and runs; nothing for other services."""
    services = [service for service_id in service_ids if (service := view.get(Service, service_id)) is not None]
    summaries = [
        service_summary(view, service)
        for service in services
        if service.update_status or _runs_to_completion(view, service)
    ]
    return OverviewMessage(services=[summary for summary in summaries if _follows_tasks(summary)])


def _follows_tasks(summary: ServiceSummary) -> bool:
    return bool(summary.update_of or summary.run_state) or summary.canary_tasks is not None


def _runs_to_completion(view: View, service: Service) -> bool:
    if cron.runs_end(service.spec) or cron.is_labelled(service.spec.labels):
        return True
    tasks = view.tasks_of_service(service.id)
    return any(task.has_completed for task in tasks) and not any(task.wanted for task in tasks)


def _summarize_run(view: View, service: Service) -> tuple[str, int]:
    """`ServiceSummary.run_state` and `run_completed`."""
    if not _runs_to_completion(view, service):
        return "", 0
    tasks = view.tasks_of_service(service.id)
    if service.job is not None or service.schedule is not None:
        tasks = [task for task in tasks if runs.belongs_to_current_run(task, service)]
    newest = {task.slot or task.node_id: task for task in sorted(tasks, key=lambda task: task.meta.created_at)}
    states = [task.status.state for task in newest.values()]
    completed = states.count(TaskState.COMPLETE)
    if not all(state.terminal for state in states):
        return "running", completed
    if TaskState.FAILED in states or TaskState.REJECTED in states:
        return "failed", completed
    return "completed" if completed else "none", completed


def _published_ports(service: Service) -> list[PortSummary]:
    if service.endpoint is None:
        return []
    return [
        PortSummary(port.published_port, port.target_port, port.protocol, port.publish_mode)
        for port in service.endpoint.ports
        if port.published_port
    ]


def _canary_tasks(view: View, service: Service) -> list[str] | None:
    if canary.promoted_spec(service) is None:
        return None
    return [task.id for task in view.tasks_of_service(service.id) if task.wanted and canary.has_template(task, service)]


def _was_shown(change: Change) -> bool:
    return change.old is not None and is_shown(change.old)


def is_shown(task: Task) -> bool:
    """Whether the task runs, or shall run."""
    return task.desired_state <= TaskState.RUNNING or not task.status.state.terminal


def node_summary(node: Node) -> NodeSummary:
    known = node.description
    return NodeSummary(
        id=node.id,
        name=known.hostname if known is not None else "",
        state=node.status.state.value,
        message=node.status.message,
        availability=node.spec.availability or "active",
        role=node.role,
        addr=node.status.addr,
        nano_cpus=known.nano_cpus if known is not None else 0,
        memory_bytes=known.memory_bytes if known is not None else 0,
    )


def usage_summary(node_id: str, usage: NodeUsage) -> UsageSummary:
    return UsageSummary(node_id, usage.cpu, usage.memory_bytes, usage.disk_bytes, usage.disk_size)


def service_summary(view: View, service: Service) -> ServiceSummary:
    """`view`: has the service's tasks, which show the progress of an update."""
    spec, mode, status = service.spec, service.spec.mode, service.update_status
    now = measure_progress(service, view.tasks_of_service(service.id)) if status is not None else None
    wanted = reservations_of(spec.task_template)
    replicas, (run_state, run_completed) = 0, _summarize_run(view, service)
    if mode.replicated_job is not None:
        replicas = mode.replicated_job.max_concurrent or 1
    elif mode.replicated is not None:
        replicas = 1 if mode.replicated.replicas is None else mode.replicated.replicas
    urls = [
        (url, route.priority) for route in httplabels.routes(spec.labels) for url in list_urls(config_of(view), route)
    ]
    return ServiceSummary(
        id=service.id,
        name=spec.name,
        image=spec.task_template.container_spec.image,
        stack=spec.labels.get(STACK_LABEL, ""),
        mode=("global" if mode.on_each_node else "replicated") + ("-job" if mode.is_job else ""),
        replicas=0 if service.stopped_at else replicas,
        stopped=bool(service.stopped_at),
        update_state=status.state if status is not None else "",
        update_message=status.message if status is not None else "",
        update_done=now.done if now is not None else 0,
        update_of=now.of if now is not None else 0,
        nano_cpus=wanted.nano_cpus,
        memory_bytes=wanted.memory_bytes,
        ports=_published_ports(service),
        urls=[url for url, _ in urls],
        priorities={url: priority for url, priority in urls if priority},
        canary_tasks=_canary_tasks(view, service),
        scheduled=cron.is_labelled(spec.labels),
        run_state=run_state,
        run_completed=run_completed,
    )


def task_summary(view: View, task: Task) -> TaskSummary:
    """`view`: has the other tasks of the slot: one of them may be the reason for this task's wait."""
    state, since, reason = task.status.state, task.status.timestamp or task.meta.created_at, task.status.err
    if state < TaskState.RUNNING and task.desired_state <= TaskState.RUNNING:
        for entry in list_waiting_tasks(view.tasks_of_slot(task.service_id, task.slot, task.node_id)):
            if entry.task_id == task.id:
                since, reason = entry.since, entry.reason
    return TaskSummary(
        task.id,
        task.service_id,
        task.node_id,
        task.shown_slot,
        state.label,
        task.desired_label,
        since // NS,
        reason,
    )
