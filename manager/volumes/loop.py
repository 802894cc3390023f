"""The shell around the volume planners: it follows the store, and exchanges orders and reports with the nodes."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from api.rpc.methods import Method
from api.rpc.server import Handler, Peer
from api.rpc.swarm_methods import NODES, VOLUMES_REPORT
from api.rules.wording.logins import without_logins
from api.types.objects import Node, Service
from api.types.volumeidentity import Inventory
from api.types.volumelocations import LOCATION_LABEL
from api.types.volumeorders import VolumeOrders, VolumeReport, VolumeReported
from api.types.volumesets import Phase, VolumeSet
from base import faultpoint
from base.clock import NS
from base.ids import swarm_id
from base.taskhealth import RETRY_OBJECT_S
from manager import operations as ops
from manager.data import homes, locationrecords, membership, records
from manager.labels.backuppolicy import has_default
from manager.labels.definitions import volume_policy
from manager.store.memory import Change
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from manager.volumes import (
    backups,
    defaultbackups,
    identity,
    leftbehind,
    locations,
    orders,
    replicated,
    requests,
    reservations,
    standby,
    transfers,
)

log = logging.getLogger(__name__)

TABLES: Final = (
    "services",
    "tasks",
    "nodes",
    "volumesets",
    "secrets",
    "data_locations",
    "site_backup",
    "site_restore",
    "stack_locks",
)
SLEEP_MAX_S: Final = 10.0
"""Expiry of old copies, and the patience with a standby node, are noticed this late."""


class VolumeController:
    """Lives as long as its manager; `run` lasts for a term as leader."""

    def __init__(self, store: Store, notify: Callable[[Iterable[str]], None]) -> None:
        """`notify`: the orders of these nodes have changed."""
        self._store = store
        self._notify = notify
        self._orders: dict[str, VolumeOrders] | None = None
        self._service_ids: set[str] = set()
        """Services with any of the volume labels, or with state from them."""
        self._watcher = leftbehind.Watcher()
        self._watched: list[str] = []
        """As last sent to all nodes."""
        self._inventories: dict[str, Inventory] = {}
        self._inventory_id = ""

    def orders_for(self, node_id: str) -> VolumeOrders | None:
        """None until this leader knows them: the node then keeps its last orders."""
        if self._orders is None:
            return None
        own = self._orders.get(node_id) or VolumeOrders()
        return replace(own, watched=self._watched, inventory_id=self._inventory_id)

    def rpc_handlers(self) -> dict[Method[Any, Any], tuple[frozenset[str], Handler]]:
        return {VOLUMES_REPORT: (NODES, self.report)}

    def handlers(self) -> ops.Handlers:
        return {
            ops.TransferVolumes: self.transfer,
            ops.BackUpVolumes: self.back_up,
            ops.RecordLocations: self.record_locations,
        }

    async def run(self) -> None:
        self._inventories, self._inventory_id = {}, swarm_id()
        try:
            async with self._store.watch(TABLES) as watch:
                self._service_ids = {service.id for service in self._store.view().all(Service) if _is_relevant(service)}
                self._watch_all()
                while True:
                    wake_at = await self._store.update(Component.ORCHESTRATOR, self.step)
                    self._publish_orders()
                    loop = asyncio.get_running_loop()
                    until = None if wake_at is None else loop.time() + self._sleep_s(wake_at)
                    while until is None or loop.time() < until:
                        batch = await watch.next(None if until is None else max(until - loop.time(), 0))
                        if batch.rescan:
                            self._service_ids |= {service.id for service in self._store.view().all(Service)}
                            self._watch_all()
                        if any([self._is_relevant_change(change) for change in batch.changes]) or batch.rescan:  # noqa: C419
                            break
        finally:
            self._orders = None

    def _watch_all(self) -> None:
        self._watcher = leftbehind.Watcher()
        for service in self._store.view().all(Service):
            self._watcher.note_service_change(service.id, service)

    def _sleep_s(self, wake_at: int) -> float:
        return min(max(wake_at - self._store.clock.now_ns(), 0) / NS, SLEEP_MAX_S)

    def _is_relevant_change(self, change: Change) -> bool:
        if change.table == "tasks":
            task = change.new or change.old
            return task.service_id in self._service_ids or bool(volume_policy(task.labels))
        if change.table == "services":
            if change.new is not None and _is_relevant(change.new):
                self._service_ids.add(change.id)
            # A service without the labels may have taken the name of a set's member.
            created = change.old is None and bool(self._orders or self._inventories)
            is_watched = self._watcher.note_service_change(change.id, change.new)
            has_volumes = any(map(reservations.has_volumes, filter(None, (change.old, change.new))))
            return change.id in self._service_ids or created or is_watched or has_volumes
        return change.table == "volumesets" or bool(self._service_ids or self._orders or self._inventories)

    def _list_services(self, view: View) -> list[Service]:
        services = (view.get(Service, service_id) for service_id in sorted(self._service_ids))
        return [service for service in services if service is not None and _is_relevant(service)]

    def step(self, batch: Batch) -> int | None:
        """One round of all planners. Returns when to look again, in ns."""
        services = self._list_services(batch.view)
        self._service_ids = {service.id for service in services}
        self._inventories = {
            key: inventory for key, inventory in self._inventories.items() if batch.view.get(Node, key)
        }
        wake_at = plan(batch, services, self._inventories, swarm_id)
        self._compare_left_volumes(batch)
        return wake_at

    def _compare_left_volumes(self, batch: Batch) -> None:
        written = {action.id for action in batch.actions}
        for service in self._watcher.due_services(batch.view):
            with batch.isolate_errors(service.id):
                after = leftbehind.record_left_volumes(batch.view, service, self._inventories)
                if after is service:
                    self._watcher.mark_settled(service.id)
                elif service.id not in written and not batch.full:
                    batch.put_state(after)

    def _publish_orders(self) -> None:
        view, before = self._store.view(), self._orders
        by_node = orders.orders_by_node(view, self._list_services(view), self._inventories, self._store.clock.now_ns())
        for node_id, name in self._watcher.expected_volumes():
            by_node[node_id].expected.append(name)
        self._orders = now = dict(by_node)
        watched_before, self._watched = self._watched, self._watcher.watched_volumes()
        if before is not None and _transfer_phases(before) != _transfer_phases(now):
            faultpoint.reach("copy.planned")
        if before is None or self._watched != watched_before:
            self._notify(node.id for node in view.all(Node))
        else:
            self._notify(node_id for node_id in {*before, *now} if before.get(node_id) != now.get(node_id))

    async def report(self, report: VolumeReport, peer: Peer) -> VolumeReported:
        """Acknowledged once it is durable. An inventory is not stored: each leader asks for it again."""
        if report.inventory is not None:
            await self._take_inventory(peer.node_id, report.id, report.inventory)
            return VolumeReported()
        await self._store.update(
            Component.ORCHESTRATOR, lambda batch: record(batch, self._list_services(batch.view), peer.node_id, report)
        )
        return VolumeReported()

    async def _take_inventory(self, node_id: str, inventory_id: str, inventory: Inventory) -> None:
        if inventory_id != self._inventory_id:
            return
        known = self._inventories.pop(node_id, None)
        has_copies = any(
            copy.node_id == node_id for own in self._store.view().all(VolumeSet) for copy in own.other_copies
        )
        if known is not None or has_copies or inventory != Inventory():
            self._inventories[node_id] = inventory
            self._watcher.inventory_changed(known or Inventory(), inventory)
            await self._store.update(Component.ORCHESTRATOR, self.step)
            if self._orders is not None:
                self._publish_orders()

    async def transfer(self, operation: ops.TransferVolumes) -> VolumeSet:
        def change(batch: Batch) -> VolumeSet:
            after = requests.with_transfer(batch.view, operation.request, batch.now, swarm_id)
            service = batch.view.service_named(operation.request.service)
            if (fallback := replicated.plan_fallback(batch.view, operation.request, batch.now)) is not None:
                if not operation.dry_run:
                    _give_up_members(batch, fallback)
                    batch.put(fallback.volume_set)
                return after  # the volumes stay where they are, so the transfer is not stored
            if (lost := replicated.find_set_to_give_up(batch.view, operation.request)) is not None:
                if not operation.dry_run:
                    batch.put_state(replicated.after_adoption(batch.view, lost, batch.now))
                    batch.delete(lost)
                return after  # it is not stored, because a transfer would stop the member that has the data
            if service is None:
                after, replaced = replicated.plan_restore_of_removed(batch.view, operation.request, after, batch.now)
                if not operation.dry_run:
                    for volume_set in replaced:
                        batch.delete(volume_set)
            elif replicated.restores_all_members(batch.view, service, operation.request):
                restore = replicated.plan_restore(batch.view, service, operation.request.slot, after, batch.now)
                after = restore.volume_set
                if not operation.dry_run:
                    _give_up_members(batch, restore)
            if operation.dry_run:
                return after
            _store_set(batch, after)
            if operation.request.adopts and service is not None and any(records.unaccepted_changes(service)):
                batch.put_state(records.adopt_volumes(service))
            return after

        # An adoption may stop tasks, which only the orchestrator does.
        return await self._store.update(Component.ORCHESTRATOR, change)

    async def back_up(self, operation: ops.BackUpVolumes) -> None:
        def change(batch: Batch) -> None:
            options = {"new_repository": operation.new_repository, "by_certificate": operation.by_certificate}
            batch.put_state(
                requests.with_backup(batch.view, operation.ref, operation.slot, batch.now, swarm_id, **options)
            )

        await self._store.update(Component.CONTROL_API, change)

    async def record_locations(self, operation: ops.RecordLocations) -> None:
        def change(batch: Batch) -> None:
            rows = locationrecords.build_records(batch.view, operation.request)
            for row in rows:
                batch.put(row)
            renewed = {row.id for row in rows}
            for old in locationrecords.find_expired(batch.view, batch.now):
                if old.id not in renewed and not batch.full:
                    batch.delete(old)

        await self._store.update(Component.CONTROL_API, change)


def _give_up_members(batch: Batch, restore: replicated.Restore) -> None:
    batch.put_state(restore.service)
    for removed in restore.removed_sets:
        batch.delete(removed)
    for task in restore.stopped_tasks:
        batch.put(task)


def _transfer_phases(by_node: dict[str, VolumeOrders]) -> set[tuple[str, Phase]]:
    return {(order.id, order.phase) for node_orders in by_node.values() for order in node_orders.transfers}


def _is_awaiting_data(service: Service) -> bool:
    return service.data is not None and service.data.accepted is not None


def _is_relevant(service: Service) -> bool:
    labels = service.spec.labels
    if volume_policy(labels) or LOCATION_LABEL in labels or _is_awaiting_data(service) or has_default(service):
        return True
    return any(slot.backup is not None for slot in service.slots.values())


def plan(
    batch: Batch, services: Sequence[Service], inventories: identity.Inventories, new_id: Callable[[], str]
) -> int | None:
    """Sets change one at a time, because the decision for one depends on the others; each change begins a new round."""
    view, now = batch.view, batch.now
    for location in locationrecords.first_used(view, services):
        if not batch.full:
            batch.put(location)
    copies = identity.Copies(view, inventories)
    sets = membership.reconcile_sets(view, services, now, new_id)
    wakes: list[int | None] = [now + int(SLEEP_MAX_S * NS)] if sets else []
    for candidate in copies.recover_sets() or sets:
        with batch.isolate_errors(candidate.id) as outcome:
            checked = copies.with_others(identity.verify_identities(view, candidate, inventories, now))
            if checked != view.get(VolumeSet, candidate.id) and not batch.full:
                batch.put(checked)
        wakes.append(now + int(RETRY_OBJECT_S * NS) if outcome.failed else None)
    if batch.actions:
        return now
    for stored in sets:
        if replicated.is_replaceable(view, stored, now):
            batch.put_state(replicated.without_member(view, stored, now))
            batch.delete(stored)
            return now
        if (separated := replicated.separate_members(view, stored, now)) is not None:
            service, remaining = separated
            batch.put_state(service)
            batch.put(remaining)
            return now
        if identity.current_inventory(stored, inventories) is not None and standby.only_blocks_a_failover(view, stored):
            for service in membership.without_homes(view, stored, now):
                batch.put_state(service)
            batch.delete(stored)
            return now
    for stored in sets:
        with batch.isolate_errors(stored.id) as outcome:
            confirmed = identity.current_inventory(stored, inventories) is not None
            wakes.append(_plan_set(batch, stored, copies, new_id, confirmed=confirmed))
        wakes.append(now + int(RETRY_OBJECT_S * NS) if outcome.failed else None)
        if batch.actions:
            break
    written = {action.id for action in batch.actions}
    is_busy = any(map(defaultbackups.keeps_others_waiting, services))
    for stored_service in services:
        if stored_service.id in written:
            continue  # the view lacks that change, so the service waits for the next round
        with batch.isolate_errors(stored_service.id) as outcome:
            service = backups.following_moves(membership.with_homes(view, stored_service, sets, now), new_id)
            service, wake_at = backups.plan_backups(view, service, now, new_id, is_busy=is_busy)
            is_busy = is_busy or defaultbackups.keeps_others_waiting(service)
            wakes.append(wake_at)
            # Until a deployment has ended, `--atomic` may return the service to its earlier data.
            if _is_awaiting_data(service) and defaultbackups.is_being_deployed(view, service, now):
                wakes.append(now + NS)
            elif _is_awaiting_data(service):
                proven_at = records.proven_at(view, service)
                has_run = proven_at is not None and proven_at <= now
                service = records.settle_after_update(view, service, has_run=has_run)
                wakes.append(None if has_run else proven_at)
            if service != stored_service and not batch.full:
                batch.put_state(service)
            for task in locations.find_misplaced_tasks(view, service):
                if not batch.full:
                    batch.put(task)
        wakes.append(now + int(RETRY_OBJECT_S * NS) if outcome.failed else None)
    return min((wake_time for wake_time in wakes if wake_time is not None), default=None)


def _plan_set(
    batch: Batch, stored: VolumeSet, copies: identity.Copies, new_id: Callable[[], str], *, confirmed: bool
) -> int | None:
    view, now = batch.view, batch.now
    if (adopted := copies.adopt_newest_copy(stored, now, new_id)) != stored:
        _store_set(batch, adopted)
        return now
    step = transfers.advance(view, _without_lost_copies(view, stored), now, new_id)
    after = standby.plan_standby(view, step.volume_set, now, new_id, confirmed=confirmed)
    if _is_obsolete(view, after):
        batch.delete(stored)
    elif after != stored:
        _store_set(batch, after)
    for task in step.stop:
        batch.put(task)
    return step.wake_at


def _without_lost_copies(view: View, volume_set: VolumeSet) -> VolumeSet:
    """A node that has left the swarm takes no more orders."""
    return replace(volume_set, old_copies=[old for old in volume_set.old_copies if view.get(Node, old.node_id)])


def _is_obsolete(view: View, volume_set: VolumeSet) -> bool:
    if volume_set.transfer is not None or volume_set.old_copies:
        return False
    dormant = next(membership.services_of(view, volume_set), None) is None
    nodes = (volume_set.node_id, volume_set.standby.node_id if volume_set.standby is not None else "")
    if not volume_set.members and volume_set.standby is not None:
        return view.get(Node, volume_set.node_id) is None
    is_gone = dormant and not any(view.get(Node, node_id) for node_id in nodes)
    return not volume_set.members or (is_gone and not replicated.is_needed_by_group(view, volume_set))


def _put_followers(batch: Batch, source: str, volume_set: VolumeSet) -> None:
    """What refers to the node `source`, which the set's current copy has left. Each service is written once."""
    constrained = set()
    for follower in list(locations.follow_moved_set(batch.view, source, volume_set, batch.now)):
        if isinstance(follower, Service):
            constrained.add(follower.id)
            batch.put(homes.following_dropped(follower, volume_set.volumes, source, volume_set.node_id))
        else:
            batch.put(follower)
    for service in batch.view.all(Service):
        followed = homes.following_dropped(service, volume_set.volumes, source, volume_set.node_id)
        if followed is not service and service.id not in constrained:
            batch.put_state(followed)


def record(batch: Batch, services: Sequence[Service], node_id: str, report: VolumeReport) -> None:
    error = without_logins(report.error[:2000])[:1000]  # release 0.2.0 accepted a password in a repository's location
    report = replace(report, error=error, notice=report.notice[:1000], snapshot=report.snapshot[:64])
    report = replace(report, repository_id=report.repository_id[:64], waiting=report.waiting and report.waiting[:1000])
    for stored in batch.view.all(VolumeSet):
        if (after := orders.apply_report(batch.view, stored, node_id, report, batch.now, swarm_id)) != stored:
            _store_set(batch, after)
    for service in services:
        if (updated := backups.apply_report(batch.view, service, node_id, report, batch.now)) != service:
            batch.put_state(updated)


def _store_set(batch: Batch, after: VolumeSet) -> None:
    """Logs the start and the end of a transfer. The location of the volumes changes with their current copy."""
    stored, volumes = batch.view.get(VolumeSet, after.id), ",".join(after.volumes)
    before = stored.transfer if stored is not None else None
    if before is None and after.transfer is not None:
        log.info("volume %s started volumes=%s target=%s", after.transfer.kind.value, volumes, after.transfer.target)
    elif before is not None and after.transfer is None:
        error = after.outcomes[-1].error
        text = f"failed error={error}" if error else "finished"
        log.log(logging.WARNING if error else logging.INFO, "volume %s %s volumes=%s", before.kind.value, text, volumes)
    source = stored.node_id if stored is not None else ""
    if source != after.node_id and (stored is not None or after.transfer is not None):
        _put_followers(batch, source, after)
    batch.put(after)
