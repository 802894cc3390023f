"""The restart supervisor's rules: whether an ended task gets a successor, and the successor's earliest start. Pure.

They read nothing but the slot's tasks in the store, so a new leader goes on from there. Source: v1.24 section 3.9,
RestartPolicy.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.wording.taskerrors import Failure, failure_of
from api.types.lease import is_exclusive
from api.types.mountsharing import is_local_volume, shared_mount
from api.types.objects import REPORT_NS, Node, NodeState, Task, TaskState
from api.types.swarm import RESTART_DELAY_NS, RestartPolicy
from base.clock import NS
from manager.cron.schedule import is_labelled
from manager.fencing import fence_time_of
from manager.labels.stopdelay import stop_delay_ns
from manager.spec.runtime import has_worked
from manager.spec.specequal import specs_equal

STOP_WAIT_NS: Final = 60 * NS
"""A successor waits no longer for the end of an earlier task: a long grace period must not leave its slot empty."""
SELF_ENDED: Final = frozenset({TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED})
"""Ended without a request to stop."""
FAILURES: Final = frozenset({TaskState.FAILED, TaskState.REJECTED})


def policy_of(task: Task) -> RestartPolicy:
    policy = task.spec.restart_policy or RestartPolicy()
    return replace(policy, condition="on-failure") if task.has_completed else policy


def runs_once(task: Task) -> bool:
    """Whether nothing may follow the task, whatever ends it: a migration must not begin again because its node was
    drained. Jobs do their work at least once."""
    return policy_of(task).condition == "none" and task.job_iteration is None


def was_lost_with_node(task: Task) -> bool:
    """Whether the task ended because its host did. That says nothing about its spec. A host that shuts down sends its
    containers a signal, so any exit while the node was down counts."""
    if task.status.state not in SELF_ENDED:
        return False
    just_back = task.reconnected_at > 0 and task.status.timestamp <= task.reconnected_at + REPORT_NS
    return failure_of(task.status.err) is Failure.LOST or task.unreachable or just_back


def should_restart(task: Task, history: Sequence[Task]) -> bool:
    """Whether a task ended without an order gets a successor.

    Args:
        history: the slot's tasks, oldest first, `task` among them. Only tasks of the same spec count as attempts, and
            with a window only tasks ended within the window before this task's end.
    """
    policy = policy_of(task)
    if policy.condition == "none" or task.has_completed:
        return False
    completed = task.status.state is TaskState.COMPLETE
    if was_lost_with_node(task) and not (completed and is_labelled(task.labels)):
        return True
    if policy.condition == "on-failure" and completed:
        return False
    if not policy.max_attempts or _failed_on_full_disk(task):
        return True
    window = policy.window or 0
    attempts = [
        other
        for other in history
        if other.id != task.id
        and other.spec_version == task.spec_version
        and other.status.state in SELF_ENDED
        and not was_lost_with_node(other)
        and not _failed_on_full_disk(other)
        and (not window or task.status.timestamp - other.status.timestamp < window)
    ]
    return len(attempts) < policy.max_attempts


def _failed_on_full_disk(task: Task) -> bool:
    """Its program never started, because another task may have filled the disk. That is no attempt of its own."""
    return task.status.state is TaskState.REJECTED and failure_of(task.status.err) is Failure.NO_SPACE


def attempts_to_remember(task: Task) -> int:
    """Number of a slot's tasks to keep in the store for the right result of `should_restart`."""
    return (policy_of(task).max_attempts or 0) + 1


def has_stopped(task: Task, nodes: Mapping[str, Node]) -> bool:
    """Whether nothing of the task runs any more, as far as known: a dead node's tasks count as gone."""
    if task.status.state.terminal or task.status.state < TaskState.ASSIGNED:
        return True
    node = nodes.get(task.node_id)
    return node is None or node.status.state is NodeState.DOWN


def _may_share_data(task: Task, other: Task) -> bool:
    """A bind mount or a volume with a driver can be the same network file system on two nodes."""
    mounts = task.spec.container_spec.mounts
    if other.node_id != task.node_id:
        mounts = [mount for mount in mounts if not is_local_volume(mount)]
    return shared_mount(mounts, other.spec.container_spec.mounts) is not None


def _find_fence_time(task: Task, nodes: Mapping[str, Node]) -> int | None:
    """As `fence_time_of`. The task of a removed node is orphaned at that time, which releases its successor."""
    node = nodes.get(task.node_id)
    when = fence_time_of(task, node)
    return None if when and node is None else when


def release_time(task: Task, before: Sequence[Task], nodes: Mapping[str, Node]) -> int | None:
    """The earliest start of a task held at READY, in ns, if no earlier task stops until then; 0: at once. None: only
    after the stop of an earlier task, which has ports or resources of the same node, or may write to the same data."""
    fences = [
        _find_fence_time(other, nodes) for other in before if is_exclusive(task.labels) or is_exclusive(other.labels)
    ]
    times = [_release_time(task, before, nodes), *fences]
    return None if None in times else max(time or 0 for time in times)


def _is_restart(task: Task, last: Task) -> bool:
    """Whether `task` follows `last` without an update. A change that keeps the tasks, such as a restart delay of 5 s
    in place of none, gives the spec a new version too."""
    if last.spec_version == task.spec_version:
        return True
    return last.job_iteration == task.job_iteration and specs_equal(last.spec, task.spec)


def _release_time(task: Task, before: Sequence[Task], nodes: Mapping[str, Node]) -> int | None:
    stopping = [other for other in before if not has_stopped(other, nodes)]
    if (task.host_ports or task.generic_resources) and any(other.node_id == task.node_id for other in stopping):
        return None
    if any(_may_share_data(task, other) for other in stopping):
        return None
    if stopping:
        return max(other.meta.updated_at for other in stopping) + stop_delay_ns(task.labels) + STOP_WAIT_NS
    if not before:
        return 0
    last = before[-1]
    if last.status.state not in SELF_ENDED or was_lost_with_node(last):
        return 0
    delay = policy_of(task).delay
    if delay is not None and _is_restart(task, last):
        return task.meta.created_at + delay
    if last.spec_version != task.spec_version:
        return 0
    # The default delay slows down a program that keeps crashing. One that has worked should serve again at once.
    if has_worked(last):
        return 0
    return task.meta.created_at + RESTART_DELAY_NS
