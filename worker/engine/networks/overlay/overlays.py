"""Overlay networks on this host: puts the managers' state into the kernel and keeps it there.

`apply` takes a change: it writes the change to disk, then updates the forwarding tables, then the balancing tables of
the containers on the changed networks, each in one transaction. `join` and `settle` connect a new container. `leave`
removes a network that its last container has left. `check` compares everything with the kernel and repairs the kernel.

Invariant: `_peers` and `_clients` contain what was last written to the kernel. A failed write is not part of them, so
the next change or check repeats it.

A node gets its tasks with the same message as the networks' changes. So a change does not wait until another network's
namespace is made or removed, or a check is over: `_lock` is held for one table at a time, and each namespace has a lock
of its own. Whoever needs both locks takes the namespace's first.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping
from pathlib import Path
from typing import Any, ParamSpec, TypeVar

import msgspec
from msgspec.structs import replace

from api.errors import Forbidden, Internal, NotSupported, ShoalError
from api.types.dataplane import Overlay, OverlayChange, OverlayService
from api.types.network import OPTION_MTU
from base.locks import KeyedLocks
from base.offload import Pool
from base.supervise import TaskOwner
from worker.engine.database.records import Delete, Put, Records
from worker.engine.networks import model
from worker.engine.networks.endpoints import not_attachable
from worker.engine.networks.kernel.conntrack import forget_backends, forget_ended, forget_unanswered
from worker.engine.networks.kernel.nft import Context, apply_here, remove_here
from worker.engine.networks.model import NetworkRecord, SandboxRecord
from worker.engine.networks.overlay import isolation, loadbalancer, vxlan
from worker.engine.networks.overlay.esp import Esp
from worker.engine.networks.overlay.learning import Standby
from worker.engine.networks.overlay.routing import Reachability
from worker.engine.networks.overlay.state import Effect, OverlayState, changed_backends, ended_tasks, silenced
from worker.engine.networks.store import NetworkStore
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)
P = ParamSpec("P")
R = TypeVar("R")

Backends = Mapping[str, tuple[str, ...]]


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
        self._clients: dict[str, dict[str, tuple[str, ...]]] = {}
        """Content of the balancing tables, by sandbox."""
        self._isolation: dict[str, str] = {}
        """The isolation rules, by network."""

    @property
    def lag(self) -> int:
        """Number of log entries by which the kernel is behind the managers' last message."""
        return max(self.state.index - self.applied_index, 0)

    # --- life -------------------------------------------------------------------------------------------------

    async def start_up(self) -> None:
        """Read the state of the last run, which is valid until the managers send a new state."""
        await self.esp.start_up()
        networks = await self._records.all(model.OVERLAYS, Overlay)
        services = await self._records.all(model.OVERLAY_SERVICES, OverlayService)
        change = OverlayChange(
            index=0, complete=True, update=list(networks.values()), update_services=list(services.values())
        )
        self.state.apply(change)
        for network in networks.values():
            self._catalog.add(record_of(network))

    async def close(self) -> None:
        """The kernel keeps everything."""
        await self._owner.close()
        if any(map(self._stands, self.generations)):
            self._standby.detach()
        else:
            await self._standby.stop()
        await self.esp.close()
        await asyncio.to_thread(self._pool.close)

    # --- changes from the managers ----------------------------------------------------------------------------

    async def apply(self, change: OverlayChange) -> bool:
        """Apply a change. Returns whether the kernel has taken all of it. The next check repeats the failed parts."""
        async with self._lock:
            effect = self.state.apply(change)
            self._announce(effect)
            if effect:
                self.changed.set()
                await self._save(effect)
            complete = True
            if any(network.encrypted for network in (*effect.networks.values(), *effect.removed.values())):
                complete &= await self._tried(self.esp.follow(self.state.networks.values()), "encryption")
            for network in effect.networks.values():
                complete &= await self._tried(self._write_mtu(network), f"MTU of network {network.id}")
            for network_id in sorted(effect.touched):
                complete &= await self._tried(self._write_peers(network_id), f"peers of network {network_id}")
            complete &= await self._rebalance_all(effect)
        self._removals = {vni: task for vni, task in self._removals.items() if not task.done()}
        for network in effect.removed.values():
            removal = self._tried(self._drop_if_unused(network.id), f"removal of network {network.id}")
            self._removals[network.vni] = self._owner.spawn(removal, name=network.id)
        if change.complete and self._removals:  # also after the node has left the swarm: then nothing may be left
            await asyncio.wait(self._removals.values())
        return complete

    async def set_reachability(self, nodes: Mapping[str, Reachability]) -> bool:
        """Apply the results of probes. Returns as `apply`."""
        async with self._lock:
            effect = self.state.set_reachability(nodes)
            self._announce(effect)
            return await self._rebalance_all(effect)

    async def ignore_probes(self) -> None:
        """Make the other nodes take this host for dead, until the next daemon starts."""
        for network_id in list(self.generations):
            await self._tried(self._run(vxlan.answer_probes, self.path(network_id), on=False), "responses to probes")

    def _announce(self, effect: Effect) -> None:
        self.on_services({service.key for pair in effect.services for service in pair if service is not None})

    async def _rebalance_all(self, effect: Effect) -> bool:
        complete = True
        for sandbox in self._clients_of(effect.touched):
            complete &= await self._tried(self._rebalance(sandbox, effect), f"balancing of {sandbox.container_id}")
        return complete

    async def _write_mtu(self, network: Overlay) -> bool:
        """Returns whether a link had another MTU."""
        if network.id not in self._peers:
            return False
        containers = {
            made.link: (Path(sandbox.netns), made.interface)
            for sandbox in self._sandboxes()
            for made in sandbox.endpoints
            if made.network_id == network.id
        }
        return await self._run(vxlan.set_mtu, self.path(network.id), network.mtu, containers)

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
        await self._records.write(*changes, happened=True)

    async def _tried(self, work: Coroutine[Any, Any, Any], what: str) -> bool:
        try:
            await work
        except (ShoalError, OSError) as error:
            log.error("data plane not written what=%r error=%s", what, error)
            return False
        return True

    async def _write_peers(self, network_id: str) -> None:
        known = self._peers.get(network_id)
        if known is None:
            return  # no container of this host is on this network
        wanted = self.state.peers(network_id)
        missing = {address: node for address, node in wanted.items() if known.get(address) != node}
        surplus = frozenset(address for address in known if address not in wanted)
        if missing or surplus:
            await self._run(vxlan.change, self.path(network_id), missing, surplus)
            self._peers[network_id] = wanted
        await self._write_isolation(network_id)

    async def _write_isolation(self, network_id: str, *, force: bool = False) -> None:
        network = self.state.networks.get(network_id)
        if network is None or not network.ingress:
            return
        wanted = isolation.rules(network, self.state.on(network_id))
        if wanted != self._isolation.get(network_id, "") or (force and wanted):
            await self._run(isolation.write, self.path(network_id), wanted)
            self._isolation[network_id] = wanted

    def _clients_of(self, network_ids: Collection[str]) -> list[SandboxRecord]:
        return [
            sandbox
            for sandbox in self._sandboxes()
            if sandbox.id in self._clients and any(made.network_id in network_ids for made in sandbox.endpoints)
        ]

    async def _rebalance(self, sandbox: SandboxRecord, effect: Effect) -> None:
        known = self._clients[sandbox.id]
        networks = _balanced(sandbox, self.state)
        before, after = changed_backends(effect, networks)
        held = {vip: known[vip] for vip in {*before, *after} if vip in known}
        commands = loadbalancer.change_client(held, after)
        ended = ended_tasks(effect, networks)
        if not commands and not ended:
            return
        left = {address for vip, had in before.items() for address in had if address not in after.get(vip, ())}
        dead = silenced((new for _, new in effect.services), left) if left else set()
        try:
            await self._run(_apply_in, Path(sandbox.netns), commands, left - ended, ended, dead)
        except Internal as error:
            log.warning("the load balancer's rules have changed unexpectedly; rewriting them error=%s", error)
            await self._write_client(sandbox)
            return
        except OSError:
            if self._is_here(sandbox):
                raise
            return  # the container has just ended
        for vip in before:
            known.pop(vip, None)
        known.update(after)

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
        for made in sandbox.endpoints:
            if not made.overlay:
                continue
            network = self.state.networks.get(made.network_id)
            mine = self.state.assigned(made.network_id, sandbox.container_name, made.address) is not None
            ingress_sandbox = (
                sandbox.container_id == model.INGRESS_SANDBOX
                and network is not None
                and network.gate.startswith(made.address)
            )
            if not mine and not ingress_sandbox:
                raise not_attachable(self._catalog.networks[made.network_id])

    async def join(self, sandbox: SandboxRecord) -> None:
        """Make the namespaces of the sandbox's networks. Comes before the container's links. Raises Internal,
        OSError."""
        for made in sandbox.endpoints:
            if made.overlay:
                network = self.state.networks.get(made.network_id)
                if network is not None and (removal := self._removals.get(network.vni)) is not None:
                    await asyncio.wait([removal])
                async with self._standing.of(made.network_id):
                    await self._set_up(made.network_id)

    async def _set_up(self, network_id: str) -> None:
        """The caller has the lock of the network's namespace."""
        network = self.state.networks.get(network_id)
        if network is None:
            raise Forbidden(f"network {network_id} is no longer on this node")
        await self._require_encryption(network)
        if network.encrypted:
            async with self._lock:
                await self.esp.guard()
        made = await self._run(vxlan.ensure, self.path(network_id), network)
        if made or network_id not in self.generations:
            if not made:
                await self._run(vxlan.take_over, self.path(network_id))
            self.generations[network_id] = next(self._generation)
            self.changed.set()
            self._standby.start()
        if made or network_id not in self._peers:
            async with self._lock:
                wanted = self.state.peers(network_id)
                found = vxlan.Difference(wanted, frozenset())  # a new namespace has no entries yet
                if not made:
                    found = await self._run(vxlan.differences, self.path(network_id), wanted)
                if found.missing:
                    await self._run(vxlan.change, self.path(network_id), found.missing, frozenset())
                # Entries that were learnt while no daemon ran are newer than the stored state. They stay until the
                # managers' next change.
                self._peers[network_id] = dict.fromkeys(found.surplus, "") | wanted
        async with self._lock:
            await self._write_isolation(network_id, force=made)

    async def settle(self, sandbox: SandboxRecord) -> None:
        """Write the table of VIPs into a container's namespace. Comes after a change of the container's links."""
        if not sandbox.owned or not (_balanced(sandbox, self.state) or sandbox.id in self._clients):
            return
        async with self._lock:
            if any(made.overlay for made in sandbox.endpoints):
                await self._write_client(sandbox)
            else:
                await self._run(netns.call, Path(sandbox.netns), lambda: remove_here(loadbalancer.TABLE))
                self._clients.pop(sandbox.id, None)

    async def _write_client(self, sandbox: SandboxRecord) -> None:
        wanted = self.state.backends(_balanced(sandbox, self.state))
        had6 = any(":" in vip for vip in self._clients.get(sandbox.id, ()))
        commands = loadbalancer.whole_client(wanted, ipv6=had6 or _has_ipv6(sandbox))
        await self._run(_apply_in, Path(sandbox.netns), commands)
        self._clients[sandbox.id] = wanted

    async def leave(self, sandbox: SandboxRecord) -> None:
        """Clean up after a container has left the networks of `sandbox`, which may be only some of its networks. A
        network that the managers have removed is deleted with its last container."""
        async with self._lock:
            if not self._is_here(sandbox):
                self._clients.pop(sandbox.id, None)
        for made in sandbox.endpoints:
            if made.overlay:
                await self._tried(self._drop_if_unused(made.network_id), f"removal of network {made.network_id}")

    async def _drop_if_unused(self, network_id: str) -> None:
        if network_id not in self.state.networks:
            await self._drop(network_id)

    async def _drop(self, network_id: str) -> bool:
        """Remove the network's namespace unless a container needs it. Returns whether it was removed."""
        async with self._standing.of(network_id):
            if self._stands(network_id) or not self.path(network_id).exists():
                return False
            async with self._lock:
                self._peers.pop(network_id, None)
                self._isolation.pop(network_id, None)
            self.generations.pop(network_id, None)
            self.changed.set()
            if not self.generations:
                await self._standby.stop()
            await self._run(vxlan.remove, self.path(network_id))
            return True

    # --- the reconciler ---------------------------------------------------------------------------------------

    async def check(self) -> Report:
        """Compare the kernel with the state, network by network and container by container, and repair the kernel."""
        repairs: list[str] = []
        failures: list[str] = []
        async with self._lock:
            await self._checked(self._check_encryption(), "encryption", repairs, failures)
        for network in list(self.state.networks.values()):
            await self._checked(self._check_network(network), f"network {network.name}", repairs, failures)
        for sandbox in list(self._sandboxes()):
            async with self._lock:
                if sandbox.owned and sandbox.id in self._clients:
                    what = f"balancing of {sandbox.container_name}"
                    await self._checked(self._check_client(sandbox), what, repairs, failures)
        await self._sweep(repairs)
        self.repaired += len(repairs)
        for line in repairs:
            log.warning("data plane repaired what=%r", line)
        return Report(self.state.index, self.applied_index, tuple(repairs), tuple(failures))

    def _stands(self, network_id: str) -> bool:
        return any(made.network_id == network_id for sandbox in self._sandboxes() for made in sandbox.endpoints)

    async def _checked(
        self, work: Coroutine[Any, Any, Any], what: str, repairs: list[str], failures: list[str]
    ) -> None:
        try:
            found = await work
        except (ShoalError, OSError) as error:
            failures.append(f"{what}: {error}")
            return
        if found:
            repairs.append(f"{what}: {found}")

    async def _check_encryption(self) -> str:
        networks = self.state.networks
        if any(network.encrypted for network in networks.values()):
            changes = await self.esp.follow(networks.values())
            return f"{changes} keys or policies missing, wrong or too many" if changes else ""
        # A namespace here may belong to an encrypted network that the managers have removed, also one in the making.
        made = {made.network_id for sandbox in self._sandboxes() for made in sandbox.endpoints if made.overlay}
        if all(network_id in networks for network_id in made.union(path.name for path in self.directory.glob("*"))):
            await self.esp.clear()
        return ""

    async def _check_network(self, network: Overlay) -> str:
        path = self.path(network.id)
        async with self._standing.of(network.id):
            if network.id not in self.state.networks or not self._stands(network.id):
                return ""
            if not await self._run(netns.is_namespace, path):
                stood = self._peers.pop(network.id, None) is not None
                await self._set_up(network.id)
                return "made anew" if stood else ""  # a container is about to join
            async with self._lock:
                wanted = self.state.peers(network.id)
                found = await self._run(vxlan.differences, path, wanted)
                self._peers[network.id] = wanted
                await self._write_isolation(network.id, force=True)
                wrong_mtu = await self._write_mtu(self.state.networks.get(network.id, network))
                if not found:
                    return "wrong MTU" if wrong_mtu else ""
                await self._run(vxlan.change, path, found.missing, found.surplus)
        return f"{len(found.missing)} entries missing or wrong, {len(found.surplus)} too many"

    def _is_here(self, sandbox: SandboxRecord) -> bool:
        """Whether the container still has this sandbox. If not, the sandbox's namespace is just being removed."""
        return any(other.id == sandbox.id for other in self._sandboxes())

    async def _check_client(self, sandbox: SandboxRecord) -> str:
        wanted = self.state.backends(_balanced(sandbox, self.state))
        try:
            if await self._run(_client_is, Path(sandbox.netns), wanted, ipv6=_has_ipv6(sandbox)):
                self._clients[sandbox.id] = wanted
                return ""
            await self._write_client(sandbox)
        except OSError:
            if self._is_here(sandbox):
                raise
            return ""  # the container has just ended
        return "the table was not as it should be"

    async def _sweep(self, repairs: list[str]) -> None:
        """Remove the namespaces of networks without containers."""
        if not self.directory.is_dir():
            return
        for path in list(self.directory.iterdir()):
            if await self._drop(path.name) and path.name not in self.state.networks:
                repairs.append(f"namespace of a network that is not here: {path.name}")

    async def take_up(self) -> None:
        """After a restart of the daemon, repair the networks and tables of containers that ran on."""
        for sandbox in list(self._sandboxes()):
            for made in sandbox.endpoints:
                if made.overlay and made.network_id in self.state.networks:
                    async with self._standing.of(made.network_id):
                        await self._tried(self._set_up(made.network_id), f"network {made.network_id}")
            if sandbox.owned and _balanced(sandbox, self.state):
                async with self._lock:
                    await self._tried(self._write_client(sandbox), f"balancing of {sandbox.container_id}")
        await self._sweep([])

    # --- small things -----------------------------------------------------------------------------------------

    def path(self, network_id: str) -> Path:
        return self.directory / network_id

    async def _run(self, function: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
        return await self._pool.run(function, *args, **kwargs)


def _balanced(sandbox: SandboxRecord, state: OverlayState) -> list[str]:
    """The networks on which a container can reach services by name. The ingress network serves only the routing
    mesh."""
    if sandbox.container_id == model.INGRESS_SANDBOX:
        return []
    return [
        made.network_id
        for made in sandbox.endpoints
        if made.overlay and made.network_id in state.networks and not state.networks[made.network_id].ingress
    ]


def _has_ipv6(sandbox: SandboxRecord) -> bool:
    return any(made.overlay and made.address6 for made in sandbox.endpoints)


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
        ipv6=six is not None,
        pool6=model.PoolRecord(subnet=six.subnet, gateway=six.gateway, ip_range=six.range) if six is not None else None,
    )


def _apply_in(
    namespace: Path, commands: str, left: Collection[str] = (), ended: Collection[str] = (), dead: Collection[str] = ()
) -> None:
    """Run nft commands in a namespace. Then delete the UDP flows to the backends in `left`, all flows to the addresses
    in `ended`, and the unanswered flows to those in `dead`."""

    def work() -> None:
        if commands:
            apply_here(commands)
        if left:
            forget_backends(left)
        forget_ended(ended)
        forget_unanswered(dead)

    netns.call(namespace, work)


def _client_is(namespace: Path, wanted: Backends, *, ipv6: bool) -> bool:
    """Whether the namespace has the wanted tables. The wanted tables are listed in a temporary namespace for the
    comparison."""

    def read() -> str:
        context = Context()
        try:
            return "".join(context.run(f"list table {word} {loadbalancer.TABLE}") for word in ("ip", "ip6")[: 1 + ipv6])
        except Internal:
            return ""  # the table does not exist
        finally:
            context.free()

    def write_and_read() -> str:
        apply_here(loadbalancer.whole_client(wanted, ipv6=ipv6))
        return read()

    return loadbalancer.tokens(netns.call(namespace, read)) == loadbalancer.tokens(netns.in_new(write_and_read))
