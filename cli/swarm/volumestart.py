"""Waits for a service's tasks after its volumes have changed their node, or were replaced."""

from typing import Final

from api.client.client import Client
from api.errors import NotFound
from api.types.swarm_views import NodeView, ServiceView, TaskView
from api.types.volumeviews import Images, SwarmVolumes, TransferView
from cli.output import make_printable
from cli.progress import show_elapsed_time
from cli.swarm.common.connection import service_path
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.progress import describe_task_reason
from cli.swarm.nodes.state import name_of

UNSCHEDULABLE_S: Final = 20.0
START_S: Final = 600.0
"""A database may have to replay its log before it is healthy."""
FAILURES_MAX: Final = 3
_FAILED: Final = ("failed", "rejected")


def start_failure(client: Client, service: str, transfer: TransferView) -> str:
    """Returns once the service's tasks on these volumes run. Otherwise returns why one of them does not."""
    try:
        view = call_with_retries(lambda: client.get(service_path(service), ServiceView))
    except NotFound:
        return ""  # restored for a service that is deployed later
    name, poll = view.spec["Name"], Poll(START_S)
    earlier = {task.id for task in call_with_retries(lambda: tasks_of(client, view.id)) if task.status.state in _FAILED}
    progress_s = 0.0
    with show_elapsed_time(f"starting {name}"):
        while True:
            tasks = _tasks_on_volumes(client, view, transfer)
            newest = {task.slot: task for task in tasks}
            late = [task for task in newest.values() if not _has_started(task)]
            if not late:
                return ""
            failed = [task for task in tasks if task.status.state in _FAILED and task.id not in earlier]
            if len(failed) >= FAILURES_MAX:
                return _describe_stopped_task(name, failed[-1])
            if poll.expired:
                return _describe_stopped_task(name, late[0])
            # The scheduler needs a moment after each move, so the time counts from the last sign of progress.
            stuck = [task for task in late if _is_stuck(client, name, task)]
            if not stuck:
                progress_s = poll.elapsed_s
            elif poll.elapsed_s - progress_s > UNSCHEDULABLE_S:
                return _describe_stopped_task(name, stuck[0])
            poll.pause()


def onward_move(client: Client, service: str, transfer: TransferView) -> str:
    """After `start_failure`: a sentence if the service does not run on the transfer's target. If that node does not
    suit the service, as when it is drained, the managers move the volumes again before they start a task."""
    try:
        view = call_with_retries(lambda: client.get(service_path(service), ServiceView))
    except NotFound:
        return ""
    node_ids = {task.node_id for task in _tasks_on_volumes(client, view, transfer) if _is_running(task)}
    nodes = call_with_retries(lambda: client.get("/nodes", list[NodeView]))
    names = sorted(name_of(node) for node in nodes if node.id in node_ids)
    if not names or transfer.target in names:
        return ""
    return make_printable(
        f"{transfer.target} cannot run {view.spec['Name']}, so the volumes were moved again. It runs on {names[0]}."
    )


def _tasks_on_volumes(client: Client, service: ServiceView, transfer: TransferView) -> list[TaskView]:
    if service.stopped_at:
        return []
    tasks = [task for task in call_with_retries(lambda: tasks_of(client, service.id)) if task.desired_state != "remove"]
    replicas = (service.spec.get("Mode", {}).get("Replicated") or {}).get("Replicas")
    if replicas is not None:
        # A slot that was scaled away may keep the task of a lost node, and gets no other one.
        wanted = {task.slot for task in tasks if task.desired_state in ("ready", "running")}
        if len(wanted) >= replicas:
            tasks = [task for task in tasks if task.slot in wanted]
    return [task for task in tasks if f"{service.spec['Name']}.{task.slot}" in transfer.slots]


def lacks_build(client: Client, service: str) -> bool:
    """Whether the nodes reject the service's tasks, and none has the image that was built for it."""
    view = call_with_retries(lambda: client.get(service_path(service), ServiceView))
    ended = [task for task in call_with_retries(lambda: tasks_of(client, view.id)) if task.status.state in _FAILED]
    if not view.pinned_image or not ended or ended[-1].status.state != "rejected":
        return False
    build = Images(images=[view.pinned_image.id])
    return bool(call_with_retries(lambda: client.post("/swarm/missing-images", Images, build)).images)


def _has_started(task: TaskView) -> bool:
    return task.status.state == "complete" or _is_running(task)


def _is_running(task: TaskView) -> bool:
    return task.status.state == task.desired_state == "running"


def _is_stuck(client: Client, service: str, task: TaskView) -> bool:
    if task.status.state == "pending":
        return bool(task.status.err) and not _is_moving(client, service, task)
    return task.desired_state == "shutdown"  # and the slot has got no other task


def _is_moving(client: Client, service: str, task: TaskView) -> bool:
    """Whether the task's volumes go on to a node that suits it."""
    volumes = call_with_retries(lambda: client.get("/swarm/volumes", SwarmVolumes, service=service)).volumes
    return any(volume.transfer and f"{service}.{task.slot}" in volume.slots for volume in volumes)


def _describe_stopped_task(service: str, task: TaskView) -> str:
    return make_printable(
        f"{service}.{task.slot} does not run: {describe_task_reason(task)}. See shoal status {service}"
    )
