"""Which node keeps the standby copy of a set. Pure.

The last complete copy is given up only after another node has a complete one, or when the label is removed and the node
with the current copy has confirmed since that it has the volumes.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from api.types.labels import STANDBY
from api.types.objects import Node
from api.types.volumeidentity import origin_of_volume
from api.types.volumeorders import VolumeReport
from api.types.volumesets import OldCopy, OldCopyKind, Progress, Standby, TransferKind, VolumeSet
from base.clock import NS
from manager.data import origins
from manager.data.membership import services_of
from manager.labels.volumelabels import duration_of
from manager.store.view import View
from manager.volumes import targets

PATIENCE_NS: Final = 5 * 60 * NS
"""How long a standby node may be down, or fail to make its first copy, before another node takes over."""
RETRY_NS: Final = 60 * 60 * NS
"""A node whose copies have failed is the last choice for at least this long. Each attempt delays the next refresh."""


def interval_ns(view: View, volume_set: VolumeSet) -> int:
    """The shortest interval that a member asks for; 0: none."""
    wanted = (duration_of(service.spec.labels, STANDBY) for service, _ in services_of(view, volume_set))
    return min(filter(None, wanted), default=0)


def plan_standby(
    view: View, volume_set: VolumeSet, now: int, new_id: Callable[[], str], *, confirmed: bool
) -> VolumeSet:
    """`confirmed`: the node with the current copy has reported its volumes since the set last changed."""
    if volume_set.transfer is not None:
        return volume_set
    if not interval_ns(view, volume_set):
        return _drop_unwanted_standby(view, volume_set, now, new_id, confirmed=confirmed)
    standby = replace(volume_set.standby or Standby(), unwanted_since=0)
    if standby.node_id == volume_set.node_id or (standby.node_id and view.get(Node, standby.node_id) is None):
        # Only a move has brought all of its data. Without an order, the node keeps the copy as volumes.
        if all(outcome.kind is TransferKind.MOVE for outcome in volume_set.outcomes[-1:]):
            volume_set = _discard_copy(volume_set, standby.node_id, new_id)
        standby = replace(standby, node_id="", taken_at=0, freeze_ns=0)
    if not targets.is_intact(view, volume_set) or _keeps_target(view, volume_set, standby, now):
        return replace(volume_set, standby=standby)
    return replace(volume_set, standby=_with_next_target(view, volume_set, standby, now))


def _with_next_target(view: View, volume_set: VolumeSet, standby: Standby, now: int) -> Standby:
    failed_at = _recent_failures(standby, now)
    if standby.target and _has_failed(view, volume_set, standby, now):
        failed_at[standby.target] = now
    free, refused = _free_nodes(view, volume_set)
    choices = list(free)
    # A node that would get no new copy still refreshes the one that it has, if no other node can take over.
    present = view.get(Node, standby.node_id)
    if present is not None and targets.is_ready(present) and _may_keep_copy(view, volume_set, present):
        choices.append(present.id)
    if not choices:
        return replace(standby, target="", error=targets.describe_no_target(view, refused))
    load = Counter(volume_set.standby.target for volume_set in view.all(VolumeSet) if volume_set.standby is not None)
    blocked = targets.nodes_that_block_a_failover(view, volume_set)

    def rank(node_id: str) -> tuple[int, ...]:
        return (
            failed_at.get(node_id, 0),  # nodes that fail come last, and take turns
            node_id == standby.target,
            node_id not in free,
            node_id in blocked,
            node_id != standby.node_id,  # the node with the last copy needs only the changes
            load[node_id],
        )

    target = min(choices, key=rank)
    return replace(standby, target=target, since=now, error="", progress=Progress(), failed_at=failed_at)


def _recent_failures(standby: Standby, now: int) -> dict[str, int]:
    """A time in the future is from a clock that was wrong, and would keep its node last for as long as the error.

    A failure counts until a copy has been made since. Otherwise nodes that together take longer than `RETRY_NS` to
    fail would take turns for ever, and the node that works would never get its turn.
    """
    return {
        node_id: time
        for node_id, time in standby.failed_at.items()
        if time <= now and (now < time + RETRY_NS or standby.taken_at < time)
    }


def _has_failed(view: View, volume_set: VolumeSet, standby: Standby, now: int) -> bool:
    due_at = max(standby.since, standby.taken_at + interval_ns(view, volume_set))
    return bool(standby.error) and now > due_at + PATIENCE_NS


def _may_keep_copy(view: View, volume_set: VolumeSet, node: Node) -> bool:
    if node.spec.availability == "drain":
        return False
    return node.spec.availability == "pause" or targets.meets_constraints(view, volume_set, node, recovery=True)


def only_blocks_a_failover(view: View, volume_set: VolumeSet) -> bool:
    """Whether the set belongs to replicas that were scaled away, has no data left anywhere, and is in the way of
    another set's standby copy. Its node must have reported its volumes."""
    if volume_set.identities or volume_set.missing or volume_set.old_copies or volume_set.transfer is not None:
        return False
    if volume_set.stays or (volume_set.standby is not None and volume_set.standby.node_id):
        return False
    if not volume_set.members or targets.is_in_use(view, volume_set):
        return False
    for other in view.all(VolumeSet):
        is_there = other.standby is not None and other.standby.node_id == volume_set.node_id
        if is_there and not set(other.volumes).isdisjoint(volume_set.volumes):
            return True
    return False


def _free_nodes(view: View, volume_set: VolumeSet) -> tuple[list[str], dict[str, str]]:
    """As `targets.rank_candidates`, without the nodes that are still removing an earlier standby copy."""
    ranked, refused = targets.rank_candidates(view, volume_set, recovery=True)
    return [node_id for node_id in ranked if not _is_discarding(volume_set, node_id)], refused


def _drop_unwanted_standby(
    view: View, volume_set: VolumeSet, now: int, new_id: Callable[[], str], *, confirmed: bool
) -> VolumeSet:
    """Without any of its services the set keeps its copy: a stack may be removed and deployed again."""
    standby = volume_set.standby
    if standby is None or (volume_set.members and next(services_of(view, volume_set), None) is None):
        return volume_set
    if view.get(Node, standby.node_id) is None:
        return replace(volume_set, standby=None)
    if not standby.unwanted_since:
        return replace(volume_set, standby=replace(standby, unwanted_since=now))
    if not confirmed or not targets.is_intact(view, volume_set):
        return volume_set
    return replace(_discard_copy(volume_set, standby.node_id, new_id), standby=None)


def _keeps_target(view: View, volume_set: VolumeSet, standby: Standby, now: int) -> bool:
    node = view.get(Node, standby.target)
    if node is None or node.id == volume_set.node_id or node.spec.availability == "drain":
        return False
    if not targets.is_ready(node):
        return now < node.meta.updated_at + PATIENCE_NS
    if _has_failed(view, volume_set, standby, now) or _has_better_node(view, volume_set, standby, now):
        return False
    return _may_keep_copy(view, volume_set, node)


def _has_better_node(view: View, volume_set: VolumeSet, standby: Standby, now: int) -> bool:
    """A failover is refused where another replica has a volume of the same name, or where an exclusive task would wait.

    Until a better node exists and works, a fresh copy there is worth more than none.
    """
    unsuitable = set(_recent_failures(standby, now))
    if targets.other_set_on(view, volume_set, standby.target) is None:
        blocked = targets.nodes_that_block_a_failover(view, volume_set)
        if standby.target not in blocked:
            return False
        unsuitable.update(blocked)
    free, _ = _free_nodes(view, volume_set)
    return any(node_id not in unsuitable for node_id in free)


def _is_discarding(volume_set: VolumeSet, node_id: str) -> bool:
    return any(old.kind is OldCopyKind.STANDBY and old.node_id == node_id for old in volume_set.old_copies)


def _discard_copy(volume_set: VolumeSet, node_id: str, new_id: Callable[[], str]) -> VolumeSet:
    if not node_id:
        return volume_set
    old = OldCopy(id=new_id(), kind=OldCopyKind.STANDBY, node_id=node_id, volumes=volume_set.volumes, generation=0)
    return replace(volume_set, old_copies=[*volume_set.old_copies, old])


def apply_report(volume_set: VolumeSet, report: VolumeReport, new_id: Callable[[], str]) -> VolumeSet:
    """After a report of the standby's target."""
    standby = volume_set.standby
    assert standby is not None
    if not report.done:
        error = report.error if report.progress is None else standby.error
        return replace(volume_set, standby=replace(standby, error=error, progress=report.progress or Progress()))
    if standby.node_id != standby.target:
        if volume_set.transfer is not None:  # a failover counts on the copy that it has announced
            return volume_set
        volume_set = _discard_copy(volume_set, standby.node_id, new_id)
    volumes, copied_origins = _reported_contents(volume_set, standby, report)
    fresh = Standby(
        target=standby.target,
        node_id=standby.target,
        taken_at=report.taken_at,
        freeze_ns=report.freeze_ns,
        since=standby.since,
        unwanted_since=standby.unwanted_since,
        unchecked=not report.checked,
        volumes=volumes,
        origins=copied_origins,
        failed_at={node_id: time for node_id, time in standby.failed_at.items() if node_id != standby.target},
    )
    return replace(volume_set, standby=fresh)


def _reported_contents(
    volume_set: VolumeSet, standby: Standby, report: VolumeReport
) -> tuple[list[str], dict[str, str]]:
    """Return the volumes of the reported copy, and their origins."""
    # A node reports its last copy again whenever its order changes, when the set may have other volumes already.
    is_repeated = (standby.node_id, standby.taken_at) == (standby.target, report.taken_at)
    if is_repeated and (standby.origins or not report.identities):
        return standby.volumes, standby.origins
    if not report.identities:  # a node before release 0.6.0
        return volume_set.volumes, {}
    present = origins.origins_of_set(volume_set)
    copied = {}
    for name in volume_set.volumes:
        if (identity := report.identities.get(name)) is not None:
            is_present = name in present and volume_set.identities[name].created_ns == identity.created_ns
            copied[name] = present[name] if is_present else origin_of_volume(identity.created_ns)
    # An empty list would mean that they are unknown.
    return list(copied) or sorted(report.identities)[:1], copied
