"""The updater: the slots that may change to the new spec now, and the text of `UpdateStatus`. Pure.

A slot is busy from its replacement until its new task runs or has failed, and the delay has passed. A failure counts if
it comes within `Monitor` after the task began to run, or after its regular health check if an early one has let it run.
An update with too many failures pauses, goes on, or goes back to the spec before.
Source: v1.24 section 3.9, UpdateConfig, and its later additions.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from api.rules.wording.waits import has_code
from api.types import waits
from api.types.objects import Task, TaskState, UpdateStatus
from api.types.readiness import PortCheck
from api.types.stacks import TIMEOUT_S
from api.types.swarm import UpdateConfig
from base.clock import NS
from manager.data.places import replicas_of
from manager.labels.definitions import is_replicated
from manager.orchestrator.canaries import Targets
from manager.orchestrator.restart import SELF_ENDED, policy_of, was_lost_with_node
from manager.orchestrator.slots import (
    Context,
    Slot,
    find_current_task,
    has_running_task,
    is_dirty,
    is_outdated,
    is_settled,
    kept_for_pages_ns,
)
from manager.spec import updatestatus
from manager.startup.checks import awaits_first_port
from manager.startup.serving import find_awaited_node, lacks_node
from manager.startup.versions import is_from_compose
from manager.updates import canary

FIRST_PORT_NS: Final = TIMEOUT_S * NS
"""For an update that nobody watches, as after `--detach`."""


class UpdatePlan(msgspec.Struct, frozen=True):
    """`may_update`: keys of the slots to replace now. `status`: to be written if it differs from the service's."""

    may_update: frozenset[str]
    status: UpdateStatus | None
    wake_at: int | None = None
    roll_back: bool = False
    """The service gets its previous spec again, with this status."""


def plan_update(targets: Targets, slots: dict[str, Slot]) -> UpdatePlan:
    """The update's next step. Slots come in the order of their updates."""
    if targets.promoted is not None:
        return _plan_canary(targets, slots)
    context = targets.current
    service = context.service
    status = service.update_status
    dirty = [key for key, slot in slots.items() if is_outdated(context, slot)]
    if status is not None and status.state not in updatestatus.UNDER_WAY:
        # The update of a global service passes over paused nodes. Such a node catches up when it is active again.
        late = dirty if status.state in updatestatus.OVER and service.spec.mode.global_ is not None else ()
        return UpdatePlan(frozenset(late), status)
    if status is None:
        if not dirty:
            return UpdatePlan(frozenset(), None)
        status = _begin_update_status(context)
    config = updatestatus.active_update_config(service)
    if config.failure_action != "continue":
        ended = [
            (slot, task) for slot in slots.values() if (task := _find_failed_task(context, slot, status)) is not None
        ]
        failures = [
            task
            for slot, task in ended
            if updatestatus.has_ended_while_watched(service, task) and not _runs_once(slot, task)
        ]
        changed = len(dirty) + sum(
            any(_was_made_by_update(context, task, status) for task in slot.tasks) for slot in slots.values()
        )
        if failures and len(failures) > config.max_failure_ratio * changed:
            return _plan_after_failure(context, failures[0], status, config)
    return _plan_next_batch(targets, slots, dirty, status, config)


def _begin_update_status(context: Context) -> UpdateStatus:
    return UpdateStatus(state=updatestatus.UPDATING, started_at=context.now, message=updatestatus.IN_PROGRESS)


def _plan_canary(targets: Targets, slots: dict[str, Slot]) -> UpdatePlan:
    """Before the promotion. The update only completes for a service that is too small to keep any old task."""
    context, status = targets.current, targets.current.service.update_status
    dirty = [key for key, slot in slots.items() if _is_slot_outdated(targets, key, slot)]
    dirty.sort(key=targets.is_held)
    small = _is_small(context)
    if status is not None and status.state == updatestatus.COMPLETED and small and not dirty:
        return UpdatePlan(frozenset(), status)
    if status is None or status.state != updatestatus.UPDATING:
        status = _begin_update_status(context)
    config = updatestatus.active_update_config(context.service)
    failed = (task for slot in slots.values() for task in slot.tasks if _fails_canary(context, task, status))
    if (task := next(failed, None)) is not None:
        return _plan_after_failure(context, task, status, canary.canary_update_config(config))
    plan = _plan_next_batch(targets, slots, dirty, status, config)
    if small and plan.status is not None and plan.status.state == updatestatus.COMPLETED:
        return plan
    present = [find_current_task(context, slot) for key, slot in slots.items() if not targets.is_held(key)]
    new = sum(task is not None and not is_dirty(task, context.service) for task in present)
    if new == len(targets.canaries) and not small:
        status = msgspec.structs.replace(status, message=canary.format_waiting_message(new, len(slots)), wait=None)
    return UpdatePlan(plan.may_update, status, plan.wake_at)


def _is_slot_outdated(targets: Targets, key: str, slot: Slot) -> bool:
    """Outside the canary only unpromoted tasks are replaced. New ports and networks wait for the promotion, and so does
    the rest of an earlier update, which may have been paused for a reason."""
    context = targets.of(key)
    if targets.is_held(key):
        newer = (task for task in slot.live if task.spec_version > context.service.spec_version)
        if all(canary.has_template(task, context.service) for task in newer):
            return False
    return is_outdated(context, slot)


def _is_small(context: Context) -> bool:
    """Whether the canary is the whole service, and has been from its start."""
    service, status = context.service, context.service.canary
    if status is None or status.promoted_spec is None:
        return False
    if service.spec.mode.on_each_node:
        return len(context.nodes) <= status.count
    before = replicas_of(status.promoted_spec)
    return 0 < before <= status.count and 0 < replicas_of(service.spec) <= status.count


def _fails_canary(context: Context, task: Task, status: UpdateStatus) -> bool:
    state = context.service.canary
    if state is None or not _has_failed(context, task):
        return False
    fresh = task.desired_state <= TaskState.RUNNING or task.meta.created_at >= status.started_at
    return fresh and task.spec_version > state.after_version and canary.has_template(task, context.service)


def _plan_after_failure(context: Context, task: Task, status: UpdateStatus, config: UpdateConfig) -> UpdatePlan:
    why = f"due to failure or early termination of task {task.id}"
    if status.state == updatestatus.ROLLING_BACK:
        # In dockerd's words. Only a rollback that would have to be rolled back is called by its name.
        what = "rollback" if config.failure_action == "rollback" else "update"
        paused = UpdateStatus(
            state=updatestatus.ROLLBACK_PAUSED, started_at=status.started_at, message=f"{what} paused {why}"
        )
        return UpdatePlan(frozenset(), paused)
    if config.failure_action == "rollback" and canary.rollback_target(context.service) is not None:
        restart_error = task.status.restarts[0].err if task.status.restarts else ""
        back = UpdateStatus(
            state=updatestatus.ROLLING_BACK,
            started_at=context.now,
            message=f"update rolled back {why}",
            failure=task.status.err or restart_error or "a task ended early",
        )
        return UpdatePlan(frozenset(), back, roll_back=True)
    paused = UpdateStatus(state=updatestatus.PAUSED, started_at=status.started_at, message=f"update paused {why}")
    return UpdatePlan(frozenset(), paused)


def _plan_next_batch(
    targets: Targets, slots: dict[str, Slot], dirty: Sequence[str], status: UpdateStatus, config: UpdateConfig
) -> UpdatePlan:
    context, busy, wake_at = targets.current, 0, None
    proof = updatestatus.proof_ns(context.service) if updatestatus.starts_first(context.service) else 0
    watched = max(config.monitor, proof)
    held_up = any(map(targets.is_held, dirty))
    for key, slot in slots.items():
        if targets.is_held(key) and not (held_up and _has_node(slot)):
            continue  # the canary does not wait for tasks that were added or restarted meanwhile
        # The next slot does not wait for the longer watch, so an update pays for it only once.
        delay = config.delay if dirty else watched + _extra_watch_ns(context, slot)
        if proof and not dirty:  # no old task runs on after the update has completed
            delay = max(delay, proof + kept_for_pages_ns(context, slot))
        until = _busy_until(targets.of(key), slot, status, delay)
        if until is None or until > context.now:
            busy += 1
            wake_at = until if wake_at is None or (until is not None and until < wake_at) else wake_at
    back = status.state == updatestatus.ROLLING_BACK
    is_starting = back and any(_will_start(find_current_task(context, slot)) for slot in slots.values())
    if not dirty and not busy and not is_starting and not _is_untried(context, slots, status):
        done = UpdateStatus(
            state=updatestatus.ROLLED_BACK if back else updatestatus.COMPLETED,
            started_at=status.started_at,
            completed_at=context.now,
            message="rollback completed" if back else "update completed",
            failure=status.failure,
        )
        return UpdatePlan(frozenset(), done)
    remaining = max(config.parallelism - busy, 0) if config.parallelism else len(dirty)
    # An update may interrupt an earlier update. Slots that are starting serve nobody yet, so they are replaced first.
    order = sorted(dirty, key=lambda key: not _is_starting(slots[key]))
    if is_replicated(context.service.spec.labels):
        # A member that does not serve may always be stopped, and the update may be what repairs it.
        # The current ones go first, because the others wait for their start.
        current = {number for number, member in context.member_sets.items() if member.is_current}
        order.sort(key=lambda key: (has_running_task(context, slots[key]), slots[key].number not in current))
    if context.start_wait and not updatestatus.starts_first(context.service):
        order = [key for key in order if not has_running_task(context, slots[key])]
    return UpdatePlan(frozenset(order[:remaining]), _explain_wait(context, status, dirty), wake_at)


def _extra_watch_ns(context: Context, slot: Slot) -> int:
    task = find_current_task(context, slot)
    return 0 if task is None else updatestatus.extra_watch_ns(context.service, task)


def _will_start(task: Task | None) -> bool:
    """Whether the task does not run yet, and nothing holds it back. It may be older than the rollback that waits for
    it. One without a node or behind another service could keep the rollback open for ever."""
    if task is None or task.status.state >= TaskState.RUNNING or task.failures:
        return False
    return task.status.state >= TaskState.ASSIGNED or not task.status.err


def _is_untried(context: Context, slots: dict[str, Slot], status: UpdateStatus) -> bool:
    """Whether no slot has had a node for the new version. The update then stays open, so that it can still be rolled
    back when a node returns."""
    if status.state != updatestatus.UPDATING or not slots:
        return False
    tasks = [(slot, find_current_task(context, slot)) for slot in slots.values()]
    return all(task is not None and _is_missing_anyway(context, slot, task) for slot, task in tasks)


def _explain_wait(context: Context, status: UpdateStatus, dirty: Sequence[str]) -> UpdateStatus:
    """An update that keeps its old tasks has no pending task that could show the reason."""
    cause = status.wait
    if dirty and context.start_wait and status.state == updatestatus.UPDATING and not has_code(cause, waits.MEMBERS):
        return msgspec.structs.replace(status, message=context.start_wait, wait=context.start_cause)
    if has_code(cause, waits.SERVICE) and cause != context.start_cause:
        return updatestatus.without_wait(status)
    return status


def _has_node(slot: Slot) -> bool:
    return slot.wanted is not None and slot.wanted.status.state >= TaskState.ASSIGNED


def _is_starting(slot: Slot) -> bool:
    task = slot.wanted
    return task is not None and TaskState.ASSIGNED <= task.status.state < TaskState.RUNNING


def _busy_until(context: Context, slot: Slot, status: UpdateStatus, delay: int) -> int | None:
    """The end of the slot's busy time, ns; 0: not busy. None: depends on its task's progress."""
    ended = _find_failed_task(context, slot, status)
    if ended is not None:
        return ended.status.timestamp + delay  # the slot had its turn; the restart policy goes on with it
    task = find_current_task(context, slot)
    if task is None:
        return 0 if is_settled(slot) else None
    if is_dirty(task, context.service) or task.meta.created_at < status.started_at:
        return 0
    if _is_missing_anyway(context, slot, task):
        return 0
    if task.status.state < TaskState.RUNNING or task.desired_state < TaskState.RUNNING:
        return None
    return task.meta.updated_at + delay


def _is_missing_anyway(context: Context, slot: Slot, task: Task) -> bool:
    """Whether the slot has no node, and the update is not the cause. Otherwise a lost host would keep a fix from all
    other replicas."""
    if not is_from_compose(context.service) or not lacks_node(task):
        return False
    return not task.replaces_running or find_awaited_node(task, slot.tasks, context.nodes) is not None


def _was_made_by_update(context: Context, task: Task, status: UpdateStatus) -> bool:
    """Whether this update has made the task. The version alone does not tell: a client that only scales the service
    sends the same template in another form."""
    return task.meta.created_at >= status.started_at and canary.has_template(task, context.service)


def _runs_once(slot: Slot, ended: Task) -> bool:
    """Whether the task has completed for good, as the one before it did. A rollback would run that one again."""
    before = [task for task in slot.tasks if task.spec_version < ended.spec_version][-1:]
    states = [task.status.state for task in (*before, ended)]
    return policy_of(ended).condition in ("none", "on-failure") and states == [TaskState.COMPLETE] * 2


def _find_failed_task(context: Context, slot: Slot, status: UpdateStatus) -> Task | None:
    """The slot's first task of the new spec that has failed since the update began."""
    return next(
        (task for task in slot.tasks if _has_failed(context, task) and _was_made_by_update(context, task, status)), None
    )


def _has_failed(context: Context, task: Task) -> bool:
    """Whether it has ended by itself, keeps refusing the connections of the HTTP proxy, or never opens a port."""
    has_ended = bool(task.status.restarts) or (task.status.state in SELF_ENDED and not was_lost_with_node(task))
    return has_ended or task.status.port_check is PortCheck.FAILED or _is_past_time_limit(context, task)


def _is_past_time_limit(context: Context, task: Task) -> bool:
    """Its health checks do not count yet, so without this an update that no client watches would never end."""
    status = context.service.update_status
    if context.has_client or status is None or status.state != updatestatus.UPDATING:
        return False
    if not awaits_first_port(context.service, task):
        return False
    # The status has the time at which the container started.
    return context.now - task.status.timestamp >= FIRST_PORT_NS + _time_allowed_by_check(task)


def _time_allowed_by_check(task: Task) -> int:
    """The user may have asked for a longer start than the default limit."""
    check = task.spec.container_spec.healthcheck
    return 0 if check is None else check.start_period + check.interval * check.retries
