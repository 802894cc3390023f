"""Stores the leader's claims in this node's volume records, and tells the leader what the node really has."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from api.types.container import TASK_ID_LABEL, MountPoint
from api.types.mountsharing import is_system_path
from api.types.volumeidentity import OLD_COPY_LABEL, Claim, Inventory, KnownVolume, WatchedVolume
from api.types.volumeorders import ClaimOrder, VolumeOrders, VolumeReport
from worker.engine.volumes.model import VolumeRecord
from worker.engine.volumes.pruning import is_plain_directory
from worker.volumes.local import LocalVolumes, empty_directories

POLL_S = 5.0
"""For changes behind the daemon's back, and for the mounts of containers."""
PAUSE_S = 0.05


class InventoryReporter:
    def __init__(self, local: LocalVolumes, report: Callable[[VolumeReport], Awaitable[None]]) -> None:
        self._local = local
        self._report = report
        self._orders = VolumeOrders()
        self._changed = asyncio.Event()

    def apply_orders(self, orders: VolumeOrders) -> None:
        self._orders = orders
        self.wake()

    def wake(self) -> None:
        self._changed.set()

    async def run(self) -> None:
        reported = None
        while True:
            self._changed.clear()
            orders = self._orders
            polls = bool(orders.claims)
            if orders.inventory_id:
                await self._store_claims(orders)
                inventory = await self._take_inventory(orders)
                # Nothing tells the daemon of the first write to a volume.
                polls = polls or not all(volume.has_data for volume in inventory.watched.values())
                report = VolumeReport(id=orders.inventory_id, inventory=inventory)
                if report != reported:
                    await self._report(report)
                    reported = report
            await asyncio.sleep(PAUSE_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S if polls else None):
                    await self._changed.wait()

    async def _store_claims(self, orders: VolumeOrders) -> None:
        store = self._local.store
        for name in orders.released:
            if (record := store.find(name)) is not None and record.claim is not None:
                await store.set_claim(record, None)
        for order in orders.claims:
            for record in filter(None, map(store.find, order.identities)):
                if (claim := claim_for(record, order)) != record.claim:
                    await store.set_claim(record, claim)
        for record in store.all():
            if (services := tuple(orders.reserved.get(record.name, ()))) != record.services:
                await store.set_services(record.name, services)

    async def _take_inventory(self, orders: VolumeOrders) -> Inventory:
        store, named = self._local.store, {name for order in orders.claims for name in order.volumes}
        mounts = await self._other_mounts(named)
        volumes = {
            record.name: KnownVolume(
                identity=record.identity,
                claim=record.claim,
                old_copy_of=record.labels.get(OLD_COPY_LABEL, ""),
                other_mounts=mounts.get(record.name),
            )
            for record in store.all()
            if (record.name in named or record.claim or OLD_COPY_LABEL in record.labels) and store.identity(record.name)
        }
        removed = {name: removal for name in named if (removal := store.removals.of(name))}
        seen = {order.claim.set_id: order.version for order in orders.claims}
        watched = await self._inspect_watched([*orders.watched, *orders.expected])
        absent = [name for name in orders.expected if store.find(name) is None]
        # A volume with options may be shared storage, so it does not count as data of this node.
        with_data = {name for name, volume in watched.items() if volume.has_data}
        empty = [name for name in orders.expected if name not in absent and name not in with_data]
        return Inventory(volumes=volumes, removed=removed, seen=seen, watched=watched, absent=absent, empty=empty)

    async def _inspect_watched(self, names: Sequence[str]) -> dict[str, WatchedVolume]:
        store = self._local.store
        identities = {name: identity for name in names if (identity := store.identity(name)) is not None}
        if not identities:
            return {}
        empty = await asyncio.to_thread(empty_directories, {name: store.data(name) for name in identities})
        return {
            name: WatchedVolume(created_ns=identity.created_ns, has_data=name not in empty)
            for name, identity in identities.items()
        }

    async def _other_mounts(self, names: set[str]) -> Mapping[str, dict[str, str]]:
        """Only the container shows the volumes that its image declares."""
        mounts: dict[str, dict[str, str]] = {}
        for user in await self._local.list_users(names):
            if TASK_ID_LABEL in user.labels:
                others = {
                    mount.destination: kind for mount in user.mounts if mount.rw and (kind := self._kind_of(mount))
                }
                for mount in user.mounts:
                    mounts.setdefault(mount.name, {}).update(others)
        return mounts

    def _kind_of(self, mount: MountPoint) -> str:
        if mount.type == "bind":
            return "" if is_system_path(mount.source) else "bind"
        record = self._local.store.find(mount.name) if mount.type == "volume" else None
        if record is None or record.claim is not None:
            return ""
        return "anonymous" if record.anonymous else "" if is_plain_directory(record) else "external"


def claim_for(record: VolumeRecord, order: ClaimOrder) -> Claim | None:
    """A leader whose state went back must not make a copy look older than it is. Pure."""
    if record.identity != order.identities.get(record.name):
        return record.claim
    if record.claim is not None and record.claim.set_id == order.claim.set_id:
        return replace(order.claim, epoch=max(order.claim.epoch, record.claim.epoch))
    return order.claim
