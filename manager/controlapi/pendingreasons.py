"""Why tasks of a service don't run yet, and since when. Pure."""

from collections.abc import Collection

from api.rules.wording.hints import hint_for_task
from api.types.labels import DEPLOYED_BY, VOLUMES
from api.types.mountsharing import writable_local_volumes
from api.types.objects import Task, TaskState, TaskStatus, Waiting
from base.clock import NS
from manager.labels.definitions import STAY, stays_with_data

_STEPS = {
    TaskState.NEW: "allocating addresses and ports",
    TaskState.PENDING: "waiting to be scheduled",
    TaskState.ASSIGNED: "waiting for its node to accept it",
    TaskState.ACCEPTED: "accepted by its node",
    TaskState.PREPARING: "pulling the image or creating the container",
    TaskState.READY: "waiting for the previous task to stop, or for the restart delay",
    TaskState.STARTING: "starting, or waiting for its first successful health check",
}


def list_waiting_tasks(tasks: Collection[Task], *, with_held: bool = False) -> list[Waiting]:
    """`tasks`: all tasks of a service. Returns tasks that shall run and don't, by their slot.

    `with_held`: also a successor that is held for its responses while the slot's old task serves. It is no fault of the
    service, but it explains why the update does not go on.
    """
    by_slot: dict[object, list[Task]] = {}
    serving = {task.slot or task.node_id for task in tasks if task.status.state is TaskState.RUNNING and task.wanted}
    others = [task for task in tasks if (task.slot or task.node_id) not in serving or (with_held and _is_held(task))]
    for task in sorted(others, key=lambda task: task.meta.created_at):
        by_slot.setdefault(task.slot or task.node_id, []).append(task)
    waiting = [entry for slot in by_slot.values() if (entry := _explain_slot(slot)) is not None]
    return sorted(waiting, key=lambda entry: (entry.slot, entry.node_id))


def _is_held(task: Task) -> bool:
    return task.wanted and task.status.state is TaskState.STARTING and task.status.held is not None


def format_duration(time_ns: int) -> str:
    """A time in words."""
    seconds = time_ns // NS
    return f"{seconds} s" if seconds < 120 else f"{seconds // 60} min"


def with_check_output(status: TaskStatus) -> str:
    """The error with the output of the failing health check. Clients compare `err`, so that lacks it."""
    if not status.err or not status.check_output:
        return status.err
    # Readers get no clause from this one on, even if the output looks like one of Shoal's own (`descriptions`).
    return f'{status.err}: check output "{status.check_output}"'


def _explain_abandoned_slot(last: Task) -> Waiting | None:
    """For a slot given up although nobody scaled it away: its tasks have failed too often."""
    if last.desired_state is not TaskState.SHUTDOWN or last.status.state not in (TaskState.FAILED, TaskState.REJECTED):
        return None
    policy = last.spec.restart_policy
    if not last.slot and (policy is None or (policy.condition != "none" and not policy.max_attempts)):
        return None  # the policy never gives up: the node of a global service takes no tasks now
    again = f"docker service update --force {last.service_name} restarts it"
    volumes = writable_local_volumes(last.spec.container_spec.mounts)
    may_leave_data = bool(volumes) and not stays_with_data(last.labels)
    if may_leave_data and DEPLOYED_BY in last.labels:
        again = (
            f"give {last.service_name} the label {VOLUMES}: {STAY} in its Compose file, and deploy with "
            f"--force-recreate: that restarts it on the node that has its volume {volumes[0]}"
        )
    elif may_leave_data:
        again = (
            f"docker service update --force --label-add {VOLUMES}={STAY} {last.service_name} restarts it on the node "
            f"that has its volume {volumes[0]}"
        )
    return Waiting(
        task_id=last.id,
        slot=last.shown_slot,
        node_id=last.node_id,
        state=last.status.state,
        since=last.status.timestamp,
        reason=f"its restart policy allows no further restart: {with_check_output(last.status)}",
        hint="; ".join(filter(None, (hint_for_task(last), again))),
    )


def _failed_predecessor(slot: list[Task], task: Task) -> Task | None:
    """The task that `task` replaces, if it ended with an error. Older failures say nothing about why `task` waits."""
    position = slot.index(task)
    previous = slot[position - 1] if position else None
    return previous if previous is not None and previous.status.state.terminal and previous.status.err else None


def _explain_slot(slot: list[Task]) -> Waiting | None:
    """`slot`: the tasks of a slot that does not serve, the newest last."""
    wanted = [task for task in slot if task.wanted]
    if not wanted:
        return _explain_abandoned_slot(slot[-1])
    task = wanted[-1]
    if task.status.state.terminal:
        return None
    failed = _failed_predecessor(slot, task)
    since = failed.status.timestamp if failed is not None else task.meta.created_at
    reason = with_check_output(task.status) or _STEPS.get(task.status.state, "")
    if failed is not None and not task.status.err:
        reason = f"the previous task ended: {with_check_output(failed.status)}" + (f"; {reason}" if reason else "")
    if task.failures > 1:
        since = task.failing_since
        often = f"restarted {task.failures} times in {format_duration(task.meta.created_at - since)}"
        reason = f"{with_check_output(failed.status) if failed is not None else reason}; {often}"
    return Waiting(
        task_id=task.id,
        slot=task.shown_slot,
        node_id=task.node_id,
        state=task.status.state,
        since=since,
        reason=reason or "waiting to start",
        hint=hint_for_task(task) or (hint_for_task(failed) if failed is not None else ""),
    )
