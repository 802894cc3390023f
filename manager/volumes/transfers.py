"""The state machine of moves, failovers and restores. Pure.

Invariants: `VolumeSet.node_id` changes only in `finish_transfer`, after the target has reported that the volumes are
complete and on disk. From the phase STOPPING on, the scheduler gives no task of the set a node. The phase FINISHING
begins only when no task of the set can run any more.
"""

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from api.types.lease import EXCLUSIVE, is_exclusive
from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.volumeidentity import VolumeIdentity
from api.types.volumesets import OldCopy, OldCopyKind, Outcome, Phase, Transfer, TransferKind, VolumeSet
from base.clock import NS
from manager import fencing
from manager.data import origins
from manager.data.membership import services_of, tasks_on_source
from manager.labels import availability
from manager.labels.volumelabels import KEEP_OLD, duration_of
from manager.store.view import View
from manager.volumes import targets

RETRY_NS: Final = 30 * NS
"""A node on which a move failed is not chosen again for this long. The time doubles with each further failure."""
OUTCOMES_KEPT: Final = 6
SETTLE_NS: Final = 5 * 60 * NS
"""How long a move waits for the task of the service's last move to run."""
WAITS_NS: Final = NS


class Step(msgspec.Struct):
    volume_set: VolumeSet
    stop: list[Task] = msgspec.field(default_factory=list)
    wake_at: int | None = None


def advance(view: View, volume_set: VolumeSet, now: int, new_id: Callable[[], str]) -> Step:
    """The next step of a set's transfer, or the start of a move that a drain or a constraint demands."""
    transfer = volume_set.transfer
    if transfer is None:
        return _start_if_needed(view, volume_set, now, new_id)
    if reason := _reason_to_cancel(view, volume_set, transfer):
        return Step(fail_transfer(volume_set, reason, now, cancelled=True))
    if transfer.phase is Phase.COPYING:
        waiting = _reason_not_to_stop(view, volume_set, transfer, now) if transfer.ready else ""
        if waiting or not transfer.ready:
            return Step(update_transfer(volume_set, waiting=waiting), wake_at=now + WAITS_NS if waiting else None)
        volume_set = update_transfer(volume_set, phase=Phase.STOPPING)
    if transfer.phase is Phase.FINISHING:
        down = f"node {view.node_name(transfer.target)} is down"
        if not targets.is_ready(view.get(Node, transfer.target)):
            return Step(update_transfer(volume_set, waiting=down))
        return Step(update_transfer(volume_set, waiting="") if transfer.waiting == down else volume_set)
    return _stop_tasks(view, volume_set, now)


def update_transfer(volume_set: VolumeSet, **changes: object) -> VolumeSet:
    """The set with these fields of its transfer replaced."""
    assert volume_set.transfer is not None
    return replace(volume_set, transfer=replace(volume_set.transfer, **changes))


def begin_transfer(volume_set: VolumeSet, kind: TransferKind, target: str, now: int, transfer_id: str) -> VolumeSet:
    # The generation names old copies to the second, and must grow also when the clock goes back.
    earlier = [old.generation for old in volume_set.old_copies] + [
        earlier.generation for earlier in volume_set.superseded
    ]
    latest = max([volume_set.epoch, *earlier])
    transfer = Transfer(
        id=transfer_id,
        kind=kind,
        target=target,
        phase=Phase.COPYING if kind is TransferKind.MOVE else Phase.STOPPING,
        started_at=now,
        generation=max(now, latest + NS),
    )
    after = replace(volume_set, transfer=transfer, blocked="")
    # During a move the tasks write to the current copy again, so no earlier transfer may replace it afterwards.
    return _without_superseded(after) if kind is TransferKind.MOVE else after


def is_stranded(view: View, volume_set: VolumeSet) -> bool:
    """Whether its transfer can neither go on nor be cancelled, because the target went down in the last phase."""
    transfer = volume_set.transfer
    if transfer is None or transfer.kind is TransferKind.MOVE or transfer.phase is not Phase.FINISHING:
        return False
    return not targets.is_ready(view.get(Node, transfer.target))


def drop_stranded_transfer(volume_set: VolumeSet, now: int) -> VolumeSet:
    """The set without its stranded transfer, so that another one can begin."""
    assert volume_set.transfer is not None
    ended = _end_transfer(volume_set, "another command has replaced it", now, cancelled=True)
    return replace(ended, superseded=[*volume_set.superseded, volume_set.transfer])


def _without_superseded(volume_set: VolumeSet) -> VolumeSet:
    """When their targets return, they set aside whatever they have installed. Only a user removes that."""
    transfer = volume_set.transfer
    assert transfer is not None
    nodes = {earlier.target for earlier in volume_set.superseded} - {volume_set.node_id, transfer.target}
    old_copies = [
        replace(_old_copy(volume_set, OldCopyKind.REPLACED, node_id), id=f"{transfer.id}-{node_id}")
        for node_id in sorted(nodes)
    ]
    return replace(volume_set, superseded=[], old_copies=[*volume_set.old_copies, *old_copies])


def _start_if_needed(view: View, volume_set: VolumeSet, now: int, new_id: Callable[[], str]) -> Step:
    if not targets.must_move(view, volume_set):
        return Step(replace(volume_set, blocked=""))
    if reason := targets.why_unmovable(view, volume_set):
        return Step(replace(volume_set, blocked=reason), wake_at=now + 5 * WAITS_NS)
    ranked, refused = targets.rank_candidates(view, volume_set)
    refused |= {node_id: error for node_id, error in _recent_failures(volume_set, now).items() if node_id in ranked}
    if (target := choose_target(volume_set, [node_id for node_id in ranked if node_id not in refused])) is None:
        return Step(replace(volume_set, blocked=targets.describe_no_target(view, refused)), wake_at=now + 5 * WAITS_NS)
    return Step(begin_transfer(volume_set, TransferKind.MOVE, target, now, new_id()))


def choose_target(volume_set: VolumeSet, ranked: list[str]) -> str | None:
    """The standby's node comes last: a move there would leave the set without a standby copy for a while."""
    standby = volume_set.standby.node_id if volume_set.standby is not None else ""
    return min(ranked, key=lambda node_id: node_id == standby, default=None)


def _recent_failures(volume_set: VolumeSet, now: int) -> dict[str, str]:
    """Those since the last success, by their order: a generation may be ahead of the clock."""
    failures: list[Outcome] = []
    for outcome in volume_set.outcomes:
        if not outcome.error:
            failures.clear()
        elif not outcome.no_delay:
            failures.append(outcome)
    return {
        failure.target: failure.error
        for count, failure in enumerate(failures)
        if now < failure.ended_at + (RETRY_NS << count)
    }


def _reason_to_cancel(view: View, volume_set: VolumeSet, transfer: Transfer) -> str:
    target, name = view.get(Node, transfer.target), view.node_name(transfer.target)
    if target is None:
        return f"node {name} has left the swarm"
    if transfer.kind is not TransferKind.MOVE and transfer.phase is Phase.FINISHING:
        return ""  # the target may have replaced some volumes already
    if not targets.is_ready(target):
        return f"node {name} is down"
    if transfer.kind is not TransferKind.MOVE:
        return ""
    if not targets.is_ready(view.get(Node, volume_set.node_id)):
        return targets.why_unmovable(view, volume_set)
    if transfer.phase is not Phase.COPYING:
        return ""
    if target.spec.availability != "active":
        return f"node {name} no longer takes tasks"
    if not transfer.requested and not targets.must_move(view, volume_set):
        return "the volumes no longer have to move"
    if not transfer.ready:
        return ""
    unsuitable = targets.rank_candidates(view, volume_set)[1].get(target.id)
    return targets.why_unmovable(view, volume_set) or (f"node {name}: {unsuitable}" if unsuitable else "")


def _reason_not_to_stop(view: View, volume_set: VolumeSet, transfer: Transfer, now: int) -> str:
    """The replicas of a service move one after the other, and `shoal.min-available` holds as in a drain."""
    for service, slot in services_of(view, volume_set):
        serving = {task.slot for task in view.tasks_of_service(service.id) if _is_serving(task)}
        if slot not in serving:
            continue
        own = {member.slot for member in volume_set.members if member.service == service.spec.name}
        if (other := _slot_in_transit(view, service, serving | own, now)) is not None:
            return f"{service.spec.name}.{other} moves first"
        minimum = availability.min_available(service.spec.labels)
        deadline = transfer.started_at + availability.drain_timeout_ns(service.spec.labels)
        if len(serving - own) < minimum and now < deadline:
            return f"fewer than {minimum} tasks of {service.spec.name} would serve ({availability.MIN_AVAILABLE})"
    return ""


def _is_serving(task: Task) -> bool:
    return task.wanted and task.status.state is TaskState.RUNNING


def _slot_in_transit(view: View, service: Service, others: set[int], now: int) -> int | None:
    for volume_set in view.all(VolumeSet):
        stopped = volume_set.transfer is not None and volume_set.transfer.phase is not Phase.COPYING
        starting = any(not outcome.error and now < outcome.ended_at + SETTLE_NS for outcome in volume_set.outcomes[-1:])
        if stopped or starting:
            for member in volume_set.members:
                slot = service.slots.get(member.slot) if member.service == service.spec.name else None
                if slot is not None and not slot.removed_at and member.slot not in others:
                    return member.slot
    return None


def _stop_tasks(view: View, volume_set: VolumeSet, now: int) -> Step:
    source, tasks = view.get(Node, volume_set.node_id), tasks_on_source(view, volume_set)
    stop = [
        replace(task, desired_state=TaskState.SHUTDOWN) for task in tasks if task.desired_state <= TaskState.RUNNING
    ]
    if source is not None and source.status.state is not NodeState.DOWN and tasks:
        return Step(update_transfer(volume_set, waiting=""), stop)
    if any(is_exclusive(task.labels) and not fencing.is_fenced(task, source, now) for task in tasks):
        waiting = f"node {view.node_name(volume_set.node_id)} may still run the task ({EXCLUSIVE})"
        return Step(update_transfer(volume_set, waiting=waiting), stop, now + WAITS_NS)
    return Step(update_transfer(volume_set, phase=Phase.FINISHING, waiting=""), stop)


def fail_transfer(volume_set: VolumeSet, error: str, now: int, *, cancelled: bool = False) -> VolumeSet:
    """The current copy stays where it is."""
    transfer = volume_set.transfer
    assert transfer is not None
    old_copies = volume_set.old_copies
    if transfer.kind is TransferKind.MOVE and transfer.phase is Phase.FINISHING:
        old_copies = [*old_copies, _old_copy(volume_set, OldCopyKind.ABORTED, transfer.target)]
    after = _end_transfer(replace(volume_set, old_copies=old_copies), error, now, cancelled=cancelled)
    if not after.superseded:
        return after
    # With another ID, its target reports again if it has finished meanwhile.
    *earlier, resumed = after.superseded
    return replace(after, transfer=replace(resumed, id=f"{transfer.id}-resumed"), superseded=earlier)


def finish_transfer(view: View, volume_set: VolumeSet, identities: dict[str, VolumeIdentity], now: int) -> VolumeSet:
    """The target's copy becomes the current one."""
    volume_set = _without_superseded(volume_set)
    transfer = volume_set.transfer
    assert transfer is not None
    old = _old_copy(volume_set, OldCopyKind.REPLACED, volume_set.node_id)
    if transfer.kind is TransferKind.RESTORE and transfer.target == volume_set.node_id:
        old = replace(old, volumes=sorted(transfer.restored))
    if transfer.kind is TransferKind.MOVE:
        times = [duration_of(service.spec.labels, KEEP_OLD) for service, _ in services_of(view, volume_set)]
        old = replace(old, kind=OldCopyKind.MOVED, expires_at=now + max(times, default=duration_of({}, KEEP_OLD)))
    # A failover consumes the standby copy.
    standby = None if transfer.kind is TransferKind.FAILOVER else volume_set.standby
    # A restore on the same node leaves the volumes that it does not replace as they are, also the wrong ones.
    partial = transfer.target == volume_set.node_id and not transfer.adopts
    intact = {
        name: identity for name, identity in volume_set.identities.items() if partial and name not in transfer.restored
    }
    after = replace(
        volume_set,
        identities={name: identity for name, identity in identities.items() if name in volume_set.volumes} | intact,
        missing={name: wrong for name, wrong in volume_set.missing.items() if name in intact},
        node_id=transfer.target,
        generation=transfer.generation,
        standby=standby,
        old_copies=[*(volume_set.old_copies if transfer.kind is TransferKind.MOVE else kept_for_good(volume_set)), old],
    )
    return _end_transfer(replace(after, origins=_origins_after(volume_set, after)), "", now)


def _origins_after(before: VolumeSet, after: VolumeSet) -> dict[str, str]:
    """Return `VolumeSet.origins` after a transfer. Copies keep a volume's creation time, but a restore does not."""
    transfer = before.transfer
    assert transfer is not None
    earlier = origins.origins_of_set(before)
    result = {}
    for name, identity in after.identities.items():
        if name in before.identities and before.identities[name].created_ns == identity.created_ns:
            result[name] = earlier[name]
        elif transfer.kind is TransferKind.FAILOVER and before.standby is not None:
            result[name] = before.standby.origins.get(name, "")
        elif name in transfer.restored and not transfer.adopts:
            # A snapshot of an earlier release does not say, and counts as one of the present data.
            result[name] = transfer.origins.get(name) or earlier.get(name, "")
    own = origins.origins_of_set(replace(after, origins={}))
    return {name: origin for name, origin in result.items() if origin not in ("", own[name])}


def kept_for_good(volume_set: VolumeSet) -> list[OldCopy]:
    """The old copies without an expiry. Once the current copy has other data, that of a move may be the last one."""
    return [
        replace(old, kind=OldCopyKind.REPLACED, expires_at=0, left_by_move=True)
        if old.kind is OldCopyKind.MOVED
        else old
        for old in volume_set.old_copies
    ]


def _old_copy(volume_set: VolumeSet, kind: OldCopyKind, node_id: str) -> OldCopy:
    transfer = volume_set.transfer
    assert transfer is not None
    return OldCopy(
        id=f"{transfer.id}-old", kind=kind, node_id=node_id, volumes=volume_set.volumes, generation=transfer.generation
    )


def _end_transfer(volume_set: VolumeSet, error: str, now: int, *, cancelled: bool = False) -> VolumeSet:
    transfer = volume_set.transfer
    assert transfer is not None
    outcome = Outcome(
        id=transfer.id,
        kind=transfer.kind,
        target=transfer.target,
        ended_at=now,
        error=error,
        no_delay=cancelled or transfer.requested,
    )
    return replace(volume_set, transfer=None, outcomes=[*volume_set.outcomes, outcome][-OUTCOMES_KEPT:])
