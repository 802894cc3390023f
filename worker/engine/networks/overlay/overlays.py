"""Overlay networks on this host: puts the managers' state into the kernel and keeps it there.

`apply` takes a change: it writes the change to disk, then updates the forwarding tables, then the load balancer tables
of the containers on the changed networks (`viptables.py`). `join` and `write_vip_table` connect a new container.
`leave` removes a network that its last container has left. `check` compares everything with the kernel and repairs the
kernel.

Invariant: `_peers` contains what was last written to the kernel. A failed write is not part of it, so
the next change or check repeats it.

A node gets its tasks with the same message as the networks' changes. So a change does not wait until another network's
namespace is made or removed, or a check is over: `_lock` is held for one table at a time, and each namespace has a lock
of its own. Whoever needs both locks takes the namespace's first.
"""

import asyncio
import itertools
import logging
import socket
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from api.errors import Forbidden, NotSupported, ShoalError
from api.types.dataplane import Overlay, OverlayChange, OverlayService
from api.types.network import OPTION_MTU
from base.locks import KeyedLocks
from base.offload import Pool
from base.supervise import TaskOwner, to_its_end
from worker.engine.database.records import Delete, Put, Records
from worker.engine.networks import model
from worker.engine.networks.endpoints import not_attachable_error
from worker.engine.networks.kernel.conntrack import abort_connections
from worker.engine.networks.model import EndpointRecord, NetworkRecord, SandboxRecord
from worker.engine.networks.overlay import learning, vxlan
from worker.engine.networks.overlay.esp import Esp
from worker.engine.networks.overlay.isolation import BridgeFilters
from worker.engine.networks.overlay.learning import Standby
from worker.engine.networks.overlay.routing import Reachability
from worker.engine.networks.overlay.state import Effect, OverlayState
from worker.engine.networks.overlay.viptables import VipTables
from worker.engine.networks.store import NetworkStore
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

LINGER_S = 1.0
"""Time for an ended container's last packets."""


class Report(msgspec.Struct, frozen=True):
    """The result of a check."""

    desired_index: int
    applied_index: int
    repairs: tuple[str, ...]
    """Repaired differences, one line each."""
    failures: tuple[str, ...] = ()
    """Differences that could not be repaired."""


class Overlays:
    """One per daemon."""

    def __init__(
        self,
        records: Records,
        directory: Path,
        catalog: NetworkStore,
        sandboxes: Callable[[], Collection[SandboxRecord]],
        esp: Esp,
        standby: Standby,
    ) -> None:
        """
        Args:
            directory: for the networks' namespaces (below the exec root).
            sandboxes: returns the present sandboxes of all containers.
        """
        self.directory = directory
        self.esp = esp
        self.state = OverlayState()
        self.applied_index = 0
        """The last entry of the managers' log that the kernel has."""
        self.repaired = 0
        """How often a check found something wrong."""
        self.generations: dict[str, int] = {}
        """The networks with a namespace. The number changes when the namespace is replaced."""
        self.changed = asyncio.Event()
        """Set when the managers' state or `generations` has changed."""
        self.on_services: Callable[[Iterable[str]], None] = lambda keys: None
        """Called with the keys of changed services."""
        self._standby = standby
        self._generation = itertools.count()
        self._records = records
        self._catalog = catalog
        self._sandboxes = sandboxes
        self._pool = Pool("overlay", 4)
        self._lock = asyncio.Lock()
        """Of the state and the tables."""
        self._standing = KeyedLocks()
        """By network: of its namespace."""
        self._owner = TaskOwner("overlays")
        self._removals: dict[int, asyncio.Task[bool]] = {}
        """By VXLAN number: the kernel has no second link of a number."""
        self._peers: dict[str, dict[str, str]] = {}
        """Content of the forwarding tables, by network. Only networks with a namespace."""
        self._exact: set[str] = set()
        """The networks whose `_peers` and filters have all changes so far."""
        self._vips = VipTables(self.state, self._pool, sandboxes)
        self._filters = BridgeFilters(self.state, self._pool, directory, sandboxes)
        self._lingering: dict[str, set[str]] = {}
        """By network: the links of containers that have just left."""
        self._learning: dict[str, socket.socket] = {}
        """The networks whose VXLAN link learns, with the result of `learning.enable_and_watch`."""
        self._ended: set[str] = set()
        """The names of the tasks that have ended while no daemon ran, as in a reboot, until the managers know that."""
        self._silent: set[str] = set()
        """The networks that were set up meanwhile. They ignore probes, so that those tasks get no traffic."""

    @property
    def lag(self) -> int:
        """Number of log entries by which the kernel is behind the managers' last message."""
        return max(self.state.index - self.applied_index, 0)

    # --- life -------------------------------------------------------------------------------------------------

    async def start_up(self, nodes: Mapping[str, Reachability]) -> None:
        """Read the state of the last run, which is valid until the managers send a new state. `nodes`: the last results
        of probes."""
        self.state.set_reachability(nodes)
        await self.esp.start_up()
        networks = await self._records.all(model.OVERLAYS, Overlay)
        services = await self._records.all(model.OVERLAY_SERVICES, OverlayService)
        change = OverlayChange(
            index=0, complete=True, update=list(networks.values()), update_services=list(services.values())
        )
        self._vips.plan(self.state.apply(change))
        for network in networks.values():
            self._catalog.add(record_of(network))

    async def close(self) -> None:
        """The kernel keeps everything."""
        await self._owner.close()
        for events in self._learning.values():
            events.close()
        if any(map(self._is_in_use, self.generations)):
            self._standby.detach()
        else:
            await self._standby.stop()
        await self.esp.close()
        await asyncio.to_thread(self._pool.close)

    # --- changes from the managers ----------------------------------------------------------------------------

    async def apply(self, change: OverlayChange) -> bool:
        """Apply a change. Returns whether the kernel has taken all of it. The next check repeats the failed parts."""
        # A session can end at any moment. The next one repeats the change, to no effect once the state has it.
        complete = await to_its_end(self._apply_change(change))
        if change.complete and self._removals:  # also after the node has left the swarm: then nothing may be left
            await asyncio.wait(self._removals.values())
        return complete

    async def _apply_change(self, change: OverlayChange) -> bool:
        async with self._lock:
            effect = self.state.apply(change)
            vips = self._vips.plan(effect)
            exact, self._exact = self._exact, self._exact - effect.touched
            self._notify_listeners(effect)
            if effect:
                self.changed.set()
                await self._save(effect)
            complete = True
            if any(network.encrypted for network in (*effect.networks.values(), *effect.removed.values())):
                complete &= await self._run_or_log(self.esp.follow(self.state.networks.values()), "encryption")
            for network in effect.networks.values():
                complete &= await self._run_or_log(self._write_mtu(network), f"MTU of network {network.id}")
            for network_id in sorted(effect.touched):
                writing = self._write_peers(network_id, effect if network_id in exact else None)
                complete &= await self._run_or_log(writing, f"peers of network {network_id}")
            complete &= await self._vips.write(vips)
            await self._abort_connections(effect)
        complete &= await self._run_or_log(self._end_silence(), "responses to probes")
        self._removals = {vni: task for vni, task in self._removals.items() if not task.done()}
        for network in effect.removed.values():
            removal = self._run_or_log(self._drop_if_unused(network.id), f"removal of network {network.id}")
            self._removals[network.vni] = self._owner.spawn(removal, name=f"remove {network.id}")
        return complete

    async def set_reachability(self, nodes: Mapping[str, Reachability]) -> bool:
        """Apply the results of probes. Returns as `apply`."""
        async with self._lock:
            effect = self.state.set_reachability(nodes)
            self._notify_listeners(effect)
            complete = await self._vips.write(self._vips.plan(effect))
            await self._abort_connections(effect)
            return complete

    async def _abort_connections(self, effect: Effect) -> None:
        for network_id, addresses in effect.abandoned.items():
            for sandbox in list(self._sandboxes()):
                if any(endpoint.network_id == network_id for endpoint in sandbox.endpoints):
                    with suppress(OSError):  # the container has just ended
                        await self._pool.run(netns.call, Path(sandbox.netns), partial(abort_connections, addresses))

    async def set_learning(self, *, on: bool) -> None:
        """Call regularly: `on` while this node has no managers. See `learning.py`."""
        for network_id in (self.generations.keys() ^ self._learning.keys()) if on else list(self._learning):
            async with self._standing.of(network_id):
                await self._stop_learning(network_id)
                if on and network_id in self.generations:
                    with suppress(OSError):  # the check repairs the namespace
                        self._learning[network_id] = await self._pool.run(
                            netns.call, self.path(network_id), learning.enable_and_watch
                        )
        for network_id, events in list(self._learning.items()):
            if learning.has_news(events):
                await self._run_or_log(
                    self._pool.run(netns.call, self.path(network_id), learning.add_neighbours), "learning"
                )

    async def _stop_learning(self, network_id: str) -> None:
        if (events := self._learning.pop(network_id, None)) is not None:
            events.close()
            with suppress(OSError):  # the namespace is gone
                await self._pool.run(netns.call, self.path(network_id), vxlan.stop_learning)
                async with self._lock:
                    wanted = self.state.peers(network_id)
                    difference = await self._pool.run(vxlan.find_differences, self.path(network_id), wanted)
                    await self._pool.run(vxlan.change, self.path(network_id), difference.missing, difference.surplus)
                    self._peers[network_id] = wanted

    async def _end_silence(self) -> None:
        if self._ended:
            self._ended &= self.state.local_tasks()
        if self._ended:
            return
        for network_id in list(self._silent):
            with suppress(FileNotFoundError):  # the namespace is gone
                await self._pool.run(vxlan.answer_probes, self.path(network_id), on=True)
            self._silent.discard(network_id)

    async def ignore_probes(self) -> None:
        """Make the other nodes take this host for dead, until the next daemon starts."""
        for network_id in list(self.generations):
            await self._run_or_log(
                self._pool.run(vxlan.answer_probes, self.path(network_id), on=False), "responses to probes"
            )

    def _notify_listeners(self, effect: Effect) -> None:
        self.on_services({service.key for pair in effect.services for service in pair if service is not None})

    async def _write_mtu(self, network: Overlay) -> bool:
        """Returns whether a link had another MTU."""
        if network.id not in self._peers:
            return False
        containers = {
            endpoint.link: (Path(sandbox.netns), endpoint.interface)
            for sandbox in self._sandboxes()
            for endpoint in sandbox.endpoints
            if endpoint.network_id == network.id
        }
        return await self._pool.run(vxlan.set_mtu, self.path(network.id), network.mtu, containers)

    def acknowledge(self) -> None:
        """All of the state is in the kernel."""
        self.applied_index = self.state.index

    async def _save(self, effect: Effect) -> None:
        changes: list[Put | Delete] = []
        for network in effect.networks.values():
            changes.append(Put(model.OVERLAYS, network.id, replace(network, keys=None)))  # keys are not for the disk
            self._catalog.add(record_of(network))
        for network_id in effect.removed:
            changes.append(Delete(model.OVERLAYS, network_id))
            self._catalog.drop(network_id)
        for key, service in effect.assigned.items():
            changes.append(
                Put(model.OVERLAY_SERVICES, key, service.without_keys)
                if service
                else Delete(model.OVERLAY_SERVICES, key)
            )
        await self._records.write(*changes, deferrable=True)

    async def _run_or_log(self, work: Coroutine[Any, Any, Any], what: str) -> bool:
        try:
            await work
        except (ShoalError, OSError) as error:
            log.error("failed to update the data plane what=%r error=%s", what, error)
            return False
        return True

    async def _write_peers(self, network_id: str, effect: Effect | None) -> None:
        """`effect`: the only change since the last write. If it removes no address, other services are not read."""
        known = self._peers.get(network_id)
        if known is None:
            return  # no container of this host is on this network
        old, new = effect.changes_on(network_id) if effect is not None else ([], [])
        wanted = self.state.peers(network_id, new)
        whole = effect is None or network_id in effect.networks
        surplus: frozenset[str] = frozenset()
        if whole or not self.state.peers(network_id, old).keys() <= wanted.keys():
            wanted = self.state.peers(network_id)
            surplus = frozenset(known.keys() - wanted.keys())
        missing = {address: node for address, node in wanted.items() if known.get(address) != node}
        if missing or surplus:
            await self._pool.run(vxlan.change, self.path(network_id), missing, surplus)
            known.update(missing)
            for address in surplus:
                del known[address]
        if (
            whole
            or self.state.networks[network_id].stale_addresses
            or any(service.isolated for service in (*old, *new))
        ):
            await self._filters.write(network_id)
        self._exact.add(network_id)

    # --- containers -------------------------------------------------------------------------------------------

    async def require_encryption(self, network_ids: Iterable[str]) -> None:
        """Raises NotSupported if one of the networks is encrypted and this host can't encrypt."""
        networks = [self.state.networks[network_id] for network_id in network_ids if network_id in self.state.networks]
        for network in networks:
            await self._require_encryption(network)

    async def _require_encryption(self, network: Overlay) -> None:
        if network.encrypted and ":" in network.local:
            raise NotSupported(f"network {network.name} is encrypted, which needs IPv4 between the nodes")
        if network.encrypted:
            await self.esp.require()

    def check_endpoint(self, sandbox: SandboxRecord) -> None:
        """Raises Forbidden unless the managers have assigned these addresses to the container."""
        for endpoint in sandbox.endpoints:
            if not endpoint.overlay:
                continue
            network = self.state.networks.get(endpoint.network_id)
            mine = (
                self.state.find_assigned_task(endpoint.network_id, sandbox.container_name, endpoint.address) is not None
            )
            ingress_sandbox = (
                sandbox.container_id == model.INGRESS_SANDBOX
                and network is not None
                and network.gate.startswith(endpoint.address)
            )
            if not mine and not ingress_sandbox:
                raise not_attachable_error(self._catalog.networks[endpoint.network_id])

    async def join(self, sandbox: SandboxRecord) -> None:
        """Make the namespaces of the sandbox's networks. Comes before the container's links. Raises Internal,
        OSError."""
        for endpoint in sandbox.endpoints:
            if endpoint.overlay:
                network = self.state.networks.get(endpoint.network_id)
                if network is not None and (removal := self._removals.get(network.vni)) is not None:
                    await asyncio.wait([removal])
                async with self._standing.of(endpoint.network_id):
                    await self._set_up(endpoint.network_id, endpoint)

    async def _set_up(self, network_id: str, joining: EndpointRecord | None = None) -> None:
        """The caller has the lock of the network's namespace."""
        network = self.state.networks.get(network_id)
        if network is None:
            raise Forbidden(f"network {network_id} is no longer on this node")
        await self._require_encryption(network)
        if network.encrypted:
            async with self._lock:
                await self.esp.guard()
        is_silent = bool(self._ended)
        was_created = await self._pool.run(vxlan.ensure, self.path(network_id), network, is_silent=is_silent)
        if is_silent:
            self._silent.add(network_id)
            await self._end_silence()  # the managers' state may have changed meanwhile
        if was_created or network_id not in self.generations:
            if not was_created:
                await self._pool.run(vxlan.reset_after_restart, self.path(network_id))
            self.generations[network_id] = next(self._generation)
            self.changed.set()
            self._standby.start()
        if was_created or network_id not in self._peers:
            async with self._lock:
                wanted = self.state.peers(network_id)
                difference = vxlan.Difference(wanted, frozenset())  # a new namespace has no entries yet
                if not was_created:
                    difference = await self._pool.run(vxlan.find_differences, self.path(network_id), wanted)
                if difference.missing:
                    await self._pool.run(vxlan.change, self.path(network_id), difference.missing, frozenset())
                # Entries that were learnt while no daemon ran are newer than the stored state. They stay until the
                # managers' next change.
                self._peers[network_id] = dict.fromkeys(difference.surplus, "") | wanted
                self._exact.discard(network_id)
        async with self._lock:
            if was_created:
                self._filters.reset(network_id)
            await self._filters.write(network_id)
        await self._filters.write_sources(network, joining)

    async def write_vip_table(self, sandbox: SandboxRecord) -> None:
        """Write the table of VIPs into a container's namespace. Comes after a change of the container's links."""
        if sandbox.owned and (self._vips.networks_of(sandbox) or sandbox.id in self._vips):
            async with self._lock:
                await self._vips.replace(sandbox)

    async def leave(self, sandbox: SandboxRecord) -> None:
        """Clean up after a container has left the networks of `sandbox`, which may be only some of its networks. A
        network that the managers have removed is deleted with its last container."""
        async with self._lock:
            self._vips.forget_ended(sandbox)
        for endpoint in sandbox.endpoints:
            if endpoint.overlay:
                await self._run_or_log(
                    self._drop_if_unused(endpoint.network_id), f"removal of network {endpoint.network_id}"
                )
                if endpoint.network_id not in self._lingering:
                    self._owner.spawn(self._remove_lingering(endpoint.network_id), name=f"links {endpoint.network_id}")
                self._lingering.setdefault(endpoint.network_id, set()).add(endpoint.link)

    async def _remove_lingering(self, network_id: str) -> None:
        """A socket that waits for an unreachable peer keeps an ended container's namespace alive for minutes. Its link
        would take the packets for the next holder of its address."""
        try:
            while links := set(self._lingering[network_id]):
                await asyncio.sleep(LINGER_S)
                with suppress(OSError):  # the network's namespace is gone
                    await self._pool.run(vxlan.remove_ports, self.path(network_id), links.__contains__)
                self._lingering[network_id] -= links
        finally:
            del self._lingering[network_id]

    async def _drop_if_unused(self, network_id: str) -> None:
        if network_id not in self.state.networks:
            await self._remove_namespace_if_unused(network_id)

    async def _remove_namespace_if_unused(self, network_id: str) -> bool:
        """Remove the network's namespace unless a container needs it. Returns whether it was removed."""
        async with self._standing.of(network_id):
            if self._is_in_use(network_id) or not self.path(network_id).exists():
                return False
            await self._stop_learning(network_id)
            async with self._lock:
                self._peers.pop(network_id, None)
                self._filters.forget(network_id)
            self.generations.pop(network_id, None)
            self.changed.set()
            if not self.generations:
                await self._standby.stop()
            await self._pool.run(vxlan.remove, self.path(network_id))
            return True

    # --- the reconciler ---------------------------------------------------------------------------------------

    async def check(self, *, full: bool = True) -> Report:
        """Compare the kernel with the state, network by network and container by container, and repair the kernel.
        Unless `full`, a container's table is read only if another program has used nftables in its namespace."""
        repairs: list[str] = []
        failures: list[str] = []
        await self._run_or_log(self._end_silence(), "responses to probes")
        async with self._lock:
            await self._run_check(self._check_encryption(), "encryption", repairs, failures)
        for network in list(self.state.networks.values()):
            await self._run_check(self._check_network(network), f"network {network.name}", repairs, failures)
        async with self._lock:
            await self._vips.write(self._vips.plan_all())
            suspects = self._vips.sandboxes() if full else await self._vips.changed_by_others()
        for sandbox in suspects:
            async with self._lock:
                what = f"balancing of {sandbox.container_name}"
                await self._run_check(self._vips.check(sandbox), what, repairs, failures)
        await self._remove_unused_namespaces(repairs)
        self.repaired += len(repairs)
        for line in repairs:
            log.warning("data plane repaired what=%r", line)
        return Report(self.state.index, self.applied_index, tuple(repairs), tuple(failures))

    def _is_in_use(self, network_id: str) -> bool:
        return any(endpoint.network_id == network_id for sandbox in self._sandboxes() for endpoint in sandbox.endpoints)

    async def _run_check(
        self, work: Coroutine[Any, Any, Any], what: str, repairs: list[str], failures: list[str]
    ) -> None:
        try:
            repair = await work
        except (ShoalError, OSError) as error:
            failures.append(f"{what}: {error}")
            return
        if repair:
            repairs.append(f"{what}: {repair}")

    async def _check_encryption(self) -> str:
        networks = self.state.networks
        if any(network.encrypted for network in networks.values()):
            changes = await self.esp.follow(networks.values())
            return f"{changes} keys or policies missing, wrong or too many" if changes else ""
        # A namespace here may belong to an encrypted network that the managers have removed, also one in the making.
        network_ids = {
            endpoint.network_id for sandbox in self._sandboxes() for endpoint in sandbox.endpoints if endpoint.overlay
        }
        if all(
            network_id in networks for network_id in network_ids.union(path.name for path in self.directory.glob("*"))
        ):
            await self.esp.clear()
        return ""

    async def _check_network(self, network: Overlay) -> str:
        path = self.path(network.id)
        async with self._standing.of(network.id):
            if network.id not in self.state.networks or not self._is_in_use(network.id):
                return ""
            if not await self._pool.run(netns.is_namespace, path):
                stood = self._peers.pop(network.id, None) is not None
                await self._set_up(network.id)
                return "namespace was missing" if stood else ""  # a container is about to join
            relinked = await self._pool.run(vxlan.repair_link, path, network)
            await self._filters.write_sources(network)
            links = {endpoint.link for sandbox in self._sandboxes() for endpoint in sandbox.endpoints}
            links |= self._lingering.get(network.id, set())
            await self._pool.run(vxlan.remove_ports, path, lambda name: name not in links)  # left by the last daemon
            async with self._lock:
                wanted = self.state.peers(network.id)
                difference = await self._pool.run(vxlan.find_differences, path, wanted)
                self._peers[network.id] = wanted
                await self._filters.write(network.id, force=True)
                wrong_mtu = await self._write_mtu(self.state.networks.get(network.id, network))
                if network.id in self._learning and not relinked:  # learnt entries are newer than the state
                    difference = vxlan.Difference({}, frozenset())
                if not difference and not relinked:
                    return "wrong MTU" if wrong_mtu else ""
                await self._pool.run(vxlan.change, path, difference.missing, difference.surplus)
        if relinked:
            return "the VXLAN link was down or missing"
        return f"{len(difference.missing)} entries missing or wrong, {len(difference.surplus)} too many"

    async def _remove_unused_namespaces(self, repairs: list[str]) -> None:
        """Remove the namespaces of networks without containers."""
        if not self.directory.is_dir():
            return
        for path in list(self.directory.iterdir()):
            if await self._remove_namespace_if_unused(path.name) and path.name not in self.state.networks:
                repairs.append(f"namespace of a network that is not here: {path.name}")

    async def repair_after_restart(self) -> None:
        """After a restart of the daemon, repair the networks and tables of containers that ran on."""
        self._ended = self.state.local_tasks() - {sandbox.container_name for sandbox in self._sandboxes()}
        for sandbox in list(self._sandboxes()):
            for endpoint in sandbox.endpoints:
                if endpoint.overlay and endpoint.network_id in self.state.networks:
                    async with self._standing.of(endpoint.network_id):
                        await self._run_or_log(
                            self._set_up(endpoint.network_id, endpoint), f"network {endpoint.network_id}"
                        )
            if sandbox.owned and self._vips.networks_of(sandbox):
                async with self._lock:
                    await self._run_or_log(self._vips.replace(sandbox), f"balancing of {sandbox.container_id}")
        await self._remove_unused_namespaces([])

    # --- small things -----------------------------------------------------------------------------------------

    def path(self, network_id: str) -> Path:
        return self.directory / network_id


def record_of(overlay: Overlay) -> NetworkRecord:
    """The network's record for the catalog of this host."""
    six = overlay.pool6
    return NetworkRecord(
        id=overlay.id,
        name=overlay.name,
        driver=model.OVERLAY,
        created_ns=overlay.created_ns,
        internal=overlay.internal,
        attachable=overlay.attachable,
        ingress=overlay.ingress,
        options=overlay.options | {OPTION_MTU: str(overlay.mtu)},
        labels=overlay.labels,
        pools=tuple((pool.subnet, pool.gateway) for pool in overlay.pools),
        checks_gateway=overlay.checks_gateway,
        ipv6=six is not None,
        pool6=model.PoolRecord(subnet=six.subnet, gateway=six.gateway, ip_range=six.range) if six is not None else None,
    )
