"""A `Scenario` whose nodes have disks, carry out volume orders, and fence exclusive tasks.

A volume is the list of what was written to it. Each commit and each start of a container is checked against the disks.
"""

import asyncio
import itertools
from collections import Counter
from copy import deepcopy
from dataclasses import dataclass, field

from api.errors import Unavailable
from api.rpc.server import Peer
from api.rules.volumes.volumenames import old_copy_name
from api.types import lease
from api.types.objects import TaskState
from api.types.volumeidentity import Claim, Inventory, KnownVolume, VolumeIdentity, WatchedVolume
from api.types.volumeorders import TransferRequest, VolumeOrders, VolumeReport
from api.types.volumesets import Phase, Progress, TransferKind, VolumeSet
from base.clock import NS
from manager import operations as ops
from tests.simulation.services.scenarios import Scenario
from worker.engine.volumes.model import VolumeRecord
from worker.volumes.inventory import claim_for
from worker.volumes.jobs import is_old

TICK_S = 0.5
HEARTBEAT_S = 5


@dataclass
class Volume:
    generation: int = 0
    writes: list[int] = field(default_factory=list)
    created_ns: int = 0
    claim: Claim | None = None
    old_copy_of: str = ""

    def record(self, name: str) -> VolumeRecord:
        return VolumeRecord(name=name, generation=self.generation, created_ns=self.created_ns, claim=self.claim)

    def copy(self, generation: int) -> Volume:
        return Volume(generation, list(self.writes), self.created_ns)


@dataclass
class Disk:
    volumes: dict[str, Volume] = field(default_factory=dict)
    standbys: dict[str, tuple[float, dict[str, Volume]]] = field(default_factory=dict)
    orders: VolumeOrders = field(default_factory=VolumeOrders)
    heard_at: float = 0.0
    full: bool = False
    backup_error: str = "full"
    removed: dict[str, list[VolumeIdentity]] = field(default_factory=dict)
    reported: VolumeReport | None = None

    def identities(self, names) -> dict[str, VolumeIdentity]:
        return {name: self.volumes[name].record(name).identity for name in names if name in self.volumes}

    def remove(self, name: str) -> None:
        """As `docker volume rm`."""
        self.removed.setdefault(name, []).append(self.volumes.pop(name).record(name).identity)

    def inventory(self):
        for name in self.orders.released:
            self.volumes.get(name, Volume()).claim = None
        for order in self.orders.claims:
            for name in self.volumes.keys() & order.identities.keys():
                self.volumes[name].claim = claim_for(self.volumes[name].record(name), order)
        volumes = {
            name: KnownVolume(identity=volume.record(name).identity, claim=volume.claim, old_copy_of=volume.old_copy_of)
            for name, volume in self.volumes.items()
        }
        seen = {order.claim.set_id: order.version for order in self.orders.claims}
        watched = {
            name: WatchedVolume(created_ns=volume.created_ns, has_data=bool(volume.writes))
            for name, volume in self.volumes.items()
            if name in self.orders.watched or name in self.orders.expected
        }
        inventory = Inventory(
            volumes=volumes,
            removed=deepcopy(self.removed),
            seen=seen,
            watched=watched,
            absent=[name for name in self.orders.expected if name not in watched],
            empty=[name for name in self.orders.expected if name in watched and not watched[name].has_data],
        )
        if (report := VolumeReport(id=self.orders.inventory_id, inventory=inventory)) != self.reported:
            yield report


def volumes_of(task):
    return [mount.source.replace("{{.Task.Slot}}", str(task.slot)) for mount in task.spec.container_spec.mounts]


class VolumeWorld(Scenario):
    def __init__(self, nodes: int = 3) -> None:
        super().__init__(nodes)
        self.machines = dict(self.hosts)
        """Also those that were removed from the swarm."""
        self.disks = {name: Disk() for name in self.hosts}
        self.backups: list[tuple[str, str]] = []
        self._counter = itertools.count()
        self._started: set[str] = set()
        self.observe = self._check_commit
        self._ticking = self._spawn(self._tick())

    def close(self) -> None:
        self._cancel([self._ticking])
        super().close()

    def sets(self) -> list[VolumeSet]:
        return self.store.view().all(VolumeSet)

    def request(self, kind: str, service: str = "web", **more) -> None:
        self.run(
            self.execute(ops.TransferVolumes(request=TransferRequest(kind=TransferKind(kind), service=service, **more)))
        )

    def _check_commit(self, changes) -> None:
        for change in changes:
            old, new = change.old, change.new
            if change.table == "volumesets" and old and new and old.transfer and old.node_id != new.node_id:
                for name in old.volumes if old.transfer.kind is TransferKind.MOVE else ():
                    source, target = (
                        self.disks[volume_set.node_id].volumes.get(name, Volume()) for volume_set in (old, new)
                    )
                    assert source.writes == target.writes, f"the move of {name} lost writes"

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            for name, host in self.machines.items():
                disk = self.disks[name]
                if reachable := name in self.hosts and host.connected and bool(self._leader):
                    disk.heard_at, disk.orders = self.loop.time(), self.volumes.orders_for(name) or disk.orders
                self._write(name)
                for report in list(self._work(name)) if reachable else ():
                    try:
                        await self.volumes.report(report, Peer(name, "", "", ""))
                    except Unavailable:
                        break
                    disk.reported = report if report.inventory is not None else disk.reported
            running = [host.tasks[key] for host in self.machines.values() for key in host.containers]
            slots = Counter((task.service_name, task.slot) for task in running if lease.is_exclusive(task.labels))
            assert max(slots.values(), default=0) <= 1, f"an exclusive slot runs twice: {slots}"

    def _write(self, name: str) -> None:
        host, disk = self.machines[name], self.disks[name]
        fenced = self.loop.time() - disk.heard_at > HEARTBEAT_S + lease.LEASE_S + lease.STOP_GRACE_S - 2 * TICK_S
        for task in [host.tasks[key] for key in host.containers]:
            if fenced and lease.is_exclusive(task.labels):
                host.end(task.id, TaskState.FAILED, self.clock, "task: non-zero exit (137): fenced")
                self._woken.set()
                continue
            if task.id not in self._started and host.connected and task.labels.get("shoal.volumes") == "move":
                for volume_set in self.sets():
                    if any(
                        (member.service, member.slot) == (task.service_name, task.slot) for member in volume_set.members
                    ):
                        assert volume_set.node_id == name, f"{task.name} starts on {name}, without the current copy"
            self._started.add(task.id)
            for volume in volumes_of(task):
                number = next(self._counter)
                disk.volumes.setdefault(volume, Volume(created_ns=self.clock.now_ns() + number)).writes.append(number)

    def _in_use(self, name: str, volumes) -> bool:
        host = self.machines[name]
        return any(set(volumes_of(host.tasks[key])) & set(volumes) for key in host.containers)

    def _serves(self, source: str, order_id: str, peer: str):
        orders = self.disks[source].orders.serve if self.machines[source].connected else []
        return next((order for order in orders if (order.id, order.peer) == (order_id, peer)), None)

    def _work(self, name: str):
        disk = self.disks[name]
        yield from disk.inventory()
        for order in disk.orders.transfers:
            yield from self._transfer(name, order)
        for order in disk.orders.standbys:
            serve = order.source and self._serves(order.source.node_id, order.set_id, name)
            if serve and self.loop.time() >= disk.standbys.get(order.set_id, (-1e9,))[0] + order.interval_ns / NS:
                if disk.full:
                    yield VolumeReport(id=order.set_id, error="the disk is full")
                    continue
                source = self.disks[order.source.node_id].volumes
                copy = {volume: source[volume].copy(0) for volume in serve.volumes if volume in source}
                disk.standbys[order.set_id] = self.loop.time(), copy
                yield VolumeReport(id=order.set_id, done=True, taken_at=self.clock.now_ns(), checked=True)
        for order in disk.orders.set_aside:
            yield from self._set_aside(name, order)
        for order in disk.orders.backups:
            if order.wait:
                yield VolumeReport(id=order.id, ready=True, progress=Progress())
                continue
            self.backups.append((order.name, name))
            taken = {} if order.check else {"snapshot": "abc", "taken_at": self.clock.now_ns()}
            yield VolumeReport(id=order.id, done=True, **({"error": disk.backup_error} if disk.full else taken))
        for set_id, names in disk.orders.unused.items():
            if not set(names) & disk.volumes.keys():
                yield VolumeReport(id=set_id, gone=True)

    def _transfer(self, name: str, order):
        disk, source = self.disks[name], order.source.node_id
        present = [disk.volumes[volume] for volume in order.volumes if volume in disk.volumes]
        if order.adopts or (present and present[0].generation == order.generation):
            # A tick after the installation: the report can be lost.
            yield VolumeReport(id=order.id, done=True, identities=disk.identities(order.volumes))
        elif present or disk.full:
            yield VolumeReport(id=order.id, error="another volume" if present else "the disk is full")
        elif order.kind is TransferKind.FAILOVER:
            if order.phase is Phase.FINISHING:
                copy = disk.standbys.pop(order.set_id)[1]
                disk.volumes |= {name: found.copy(order.generation) for name, found in copy.items()}
                yield from [] if copy else [VolumeReport(id=order.id, done=True)]
        elif (serve := self._serves(source, order.id, name)) and order.phase is Phase.COPYING:
            yield VolumeReport(id=order.id, ready=True)
        elif serve and serve.final and order.phase is Phase.FINISHING:
            assert not self._in_use(source, order.volumes), "the final pass begins while a task runs"
            theirs = {volume: found for volume in order.volumes if (found := self.disks[source].volumes.get(volume))}
            disk.volumes |= {name: found.copy(order.generation) for name, found in theirs.items()}
            yield from [] if theirs else [VolumeReport(id=order.id, done=True)]

    def _set_aside(self, name: str, order):
        disk = self.disks[name]
        if order.standby_of:
            disk.standbys.pop(order.standby_of, None)
            yield VolumeReport(id=order.id, done=True)
        elif order.renamed or not self._in_use(name, order.volumes):
            names = {volume: old_copy_name(volume, order.generation) for volume in order.volumes}
            for volume_name, new in names.items():
                found = disk.volumes.get(volume_name)
                if found and not order.renamed and is_old(found.record(volume_name), order):
                    disk.volumes[new] = disk.volumes.pop(volume_name).copy(order.generation)
                    disk.volumes[new].old_copy_of = volume_name
                if order.remove:
                    disk.volumes.pop(new, None)
            left = set(names.values()) & disk.volumes.keys()
            yield from [] if left and order.renamed else [VolumeReport(id=order.id, ready=True, done=not left)]
