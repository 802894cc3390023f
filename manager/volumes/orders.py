"""Each node's orders, derived from the store, and the effect of its reports. Pure."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from api.types.objects import Node, Service, Task
from api.types.peers import PeerAddress
from api.types.swarm import ContainerSpec, TaskSpec
from api.types.volumeidentity import VolumeIdentity
from api.types.volumeorders import ServeOrder, SetAsideOrder, StandbyOrder, TransferOrder, VolumeOrders, VolumeReport
from api.types.volumesets import OldCopy, OldCopyKind, Phase, TransferKind, VolumeSet
from manager.data.membership import services_of
from manager.labels.volumelabels import MAX_FREEZE, duration_of
from manager.spec.logins import earlier_login_for, login_for
from manager.spec.peers import address_of
from manager.store.view import View
from manager.volumes import backups, identity, standby, transfers
from manager.volumes.reservations import reservations_by_node
from manager.volumes.targets import is_intact

Orders = defaultdict[str, VolumeOrders]


def orders_by_node(view: View, services: Iterable[Service], inventories: identity.Inventories, now: int) -> Orders:
    orders: Orders = defaultdict(VolumeOrders)
    for volume_set in view.all(VolumeSet):
        node, intact = view.get(Node, volume_set.node_id), is_intact(view, volume_set)
        source = address_of(node) if node is not None else PeerAddress(node_id=volume_set.node_id)
        orders[volume_set.node_id].claims.append(identity.claim_order(view, volume_set))
        _add_transfer_orders(view, volume_set, source, orders)
        _add_standby_orders(view, volume_set, source if intact else None, orders)
        for old in volume_set.old_copies:
            if intact or old.kind is not OldCopyKind.STANDBY:  # without an order, its node keeps it as volumes
                orders[old.node_id].set_aside.append(_set_aside(volume_set, old, intact, now))
        if _is_unused(view, volume_set):
            orders[volume_set.node_id].unused[volume_set.id] = volume_set.volumes
    for node_id, inventory in inventories.items():
        if released := identity.find_released_volumes(view, inventory):
            orders[node_id].released.extend(released)
    for node_id, reserved in reservations_by_node(view).items():
        orders[node_id].reserved.update(reserved)
    for node_id, order in backups.serialize_orders(view, services, now):
        orders[node_id].backups.append(order)
    return orders


def _add_transfer_orders(view: View, volume_set: VolumeSet, source: PeerAddress, orders: Orders) -> None:
    transfer = volume_set.transfer
    if transfer is None:
        return
    services = [service for service, _ in services_of(view, volume_set)]
    orders[transfer.target].transfers.append(
        TransferOrder(
            id=transfer.id,
            set_id=volume_set.id,
            kind=transfer.kind,
            phase=transfer.phase,
            source=source,
            volumes=volume_set.volumes,
            generation=transfer.generation,
            restored=transfer.restored,
            images=[_image_of(service) for service in services],
            adopts=transfer.adopts,
            binds=sorted({path for service in services for path in _bind_sources(service)}),
        )
    )
    if transfer.kind is TransferKind.MOVE:
        orders[volume_set.node_id].serve.append(
            ServeOrder(
                id=transfer.id,
                peer=transfer.target,
                volumes=volume_set.volumes,
                final=transfer.phase is Phase.FINISHING,
                identities=volume_set.identities,
            )
        )


def _bind_sources(service: Service) -> Iterator[str]:
    """Those without which a node rejects the service's tasks."""
    for mount in service.spec.task_template.container_spec.mounts:
        is_created = mount.bind_options is not None and mount.bind_options.create_mountpoint
        if mount.type == "bind" and not is_created and mount.source.startswith("/") and "{{" not in mount.source:
            yield mount.source


def _image_of(service: Service) -> Task:
    template = service.spec.task_template
    spec = TaskSpec(
        container_spec=ContainerSpec(image=template.container_spec.image), pinned_image=template.pinned_image
    )
    return Task(id="", spec=spec, registry_auth=login_for(service, spec), earlier_auth=earlier_login_for(service, spec))


def _add_standby_orders(view: View, volume_set: VolumeSet, source: PeerAddress | None, orders: Orders) -> None:
    state, interval = volume_set.standby, standby.interval_ns(view, volume_set)
    if state is None:
        return
    paused = volume_set.transfer is not None and volume_set.transfer.phase is not Phase.COPYING
    refreshes = source is not None and interval and state.target not in ("", volume_set.node_id) and not paused
    for node_id in {state.node_id, state.target} - {""}:
        order = StandbyOrder(set_id=volume_set.id)
        if refreshes and node_id == state.target:
            order = replace(order, source=source, interval_ns=interval, generation=volume_set.generation)
            order = replace(order, identities=_settled_identities(view, volume_set))
        orders[node_id].standbys.append(order)
    if refreshes:
        limit = min(duration_of(service.spec.labels, MAX_FREEZE) for service, _ in services_of(view, volume_set))
        serve = ServeOrder(
            id=volume_set.id,
            peer=state.target,
            volumes=volume_set.volumes,
            max_freeze_ns=limit,
            interval_ns=interval,
            identities=volume_set.identities,
        )
        orders[volume_set.node_id].serve.append(serve)


def _settled_identities(view: View, volume_set: VolumeSet) -> dict[str, VolumeIdentity]:
    """Return the volumes that the standby copy must have now. Until a change of volumes has succeeded, the program may
    not have created its files, and the earlier copy is still the one that a rollback needs."""
    records = [service.data for service, _ in services_of(view, volume_set)]
    is_changing = any(record is not None and record.accepted is not None for record in records)
    return {} if is_changing else volume_set.identities


def _set_aside(volume_set: VolumeSet, old: OldCopy, intact: bool, now: int) -> SetAsideOrder:
    """An old copy does not expire while the current copy is missing or its node is down: it may be all that is left."""
    expired = old.kind is OldCopyKind.ABORTED or (old.kind is OldCopyKind.MOVED and old.expires_at <= now)
    return SetAsideOrder(
        id=old.id,
        volumes=old.volumes,
        generation=old.generation,
        exact=old.kind is OldCopyKind.ABORTED,
        renamed=old.set_aside,
        remove=expired and intact,
        standby_of=volume_set.id if old.kind is OldCopyKind.STANDBY else "",
    )


def _is_unused(view: View, volume_set: VolumeSet) -> bool:
    """A volume that was lost, and not removed, keeps its identity: a new service must not start empty either."""
    dormant = bool(volume_set.members) and next(services_of(view, volume_set), None) is None
    return dormant and volume_set.transfer is None and not volume_set.identities


def apply_report(
    view: View, volume_set: VolumeSet, node_id: str, report: VolumeReport, now: int, new_id: Callable[[], str]
) -> VolumeSet:
    """The set after a node's report. Only the node that got an order can report on it."""
    transfer, state = volume_set.transfer, volume_set.standby
    if transfer is not None and (report.id, node_id) == (transfer.id, transfer.target):
        if report.error and not report.retrying:
            return transfers.fail_transfer(volume_set, report.error, now)
        if report.done and transfer.phase is Phase.FINISHING:
            return _record_notice(transfers.finish_transfer(view, volume_set, report.identities, now), report, now)
        progress = report.progress or transfer.progress
        transfer = replace(transfer, ready=transfer.ready or report.ready, progress=progress)
        return replace(volume_set, transfer=replace(transfer, waiting=report.error or transfer.waiting))
    if report.id == volume_set.id and report.gone:
        removed = node_id == volume_set.node_id and _is_unused(view, volume_set)
        # Its node then keeps a standby copy as ordinary volumes: the source may be gone because a disk was lost.
        return replace(volume_set, members=[], standby=None) if removed else volume_set
    if report.id == volume_set.id and state is not None and node_id == state.target:
        return _record_notice(standby.apply_report(volume_set, report, new_id), report, now)
    old_copies = []
    for old in volume_set.old_copies:
        if (report.id, node_id) != (old.id, old.node_id):
            old_copies.append(old)
        elif not report.done:
            old_copies.append(replace(old, set_aside=old.set_aside or report.ready, error=report.error))
    return replace(volume_set, old_copies=old_copies)


def _record_notice(volume_set: VolumeSet, report: VolumeReport, now: int) -> VolumeSet:
    return (
        replace(volume_set, notice=f"{report.notice}, and was repaired", notice_at=now) if report.notice else volume_set
    )
