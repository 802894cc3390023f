"""The facade of networking: satisfies `interfaces.Networks`, backs the /networks endpoints, and receives the managers'
changes."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from http import HTTPStatus
from pathlib import Path

from api.errors import Conflict, Forbidden, NotFound, Unavailable
from api.rules.network import nodenetworks
from api.types.dataplane import OverlayChange
from api.types.endpoint import EndpointSettings
from api.types.firewall import NodeFirewall
from api.types.readiness import ClosedPort, Listener, PageRequest
from api.types.swarm import NetworkSpec
from api.types.usage import NetworkUsage
from api.types.wireguard import WireGuardPlan
from base.clock import Clock, SystemClock
from base.locks import KeyedLocks
from base.supervise import TaskOwner
from worker.engine.database.records import Records
from worker.engine.interfaces import Events, NetworkIdentity, NetworkRequest, Sandbox
from worker.engine.networks import model, validate
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.deps import Deps
from worker.engine.networks.dns.resolver import EmbeddedResolver
from worker.engine.networks.dns.resolvwatch import ResolverFiles
from worker.engine.networks.firewall.gaterules import HostPort
from worker.engine.networks.firewall.nodeaddresses import NodeAddresses
from worker.engine.networks.firewall.rules import ANY, table_name
from worker.engine.networks.httpproxy import logfiles, pagerequest
from worker.engine.networks.httpproxy.supervisor import HttpProxy
from worker.engine.networks.kernel import listeners
from worker.engine.networks.kernel.hostaddresses import group_by_interface, host_addresses
from worker.engine.networks.model import NetworkRecord, PublishedPort, SandboxRecord
from worker.engine.networks.overlay.attachments import Attachments, Managers
from worker.engine.networks.overlay.dataplane import DataPlane
from worker.engine.networks.overlay.esp import Esp
from worker.engine.networks.overlay.ingress import Ingress
from worker.engine.networks.overlay.learning import Standby
from worker.engine.networks.overlay.overlays import Overlays
from worker.engine.networks.predefined import Predefined
from worker.engine.networks.probes.prober import Prober
from worker.engine.networks.sandbox import httpport, views
from worker.engine.networks.sandbox.attach import Attacher
from worker.engine.networks.sandbox.connect import LiveEndpoints
from worker.engine.networks.sandbox.join import Joiner
from worker.engine.networks.sandbox.netns import SandboxKernel
from worker.engine.networks.sandbox.release import Releaser
from worker.engine.networks.sandbox.restore import SandboxRestorer
from worker.engine.networks.sandbox.store import SandboxStore
from worker.engine.networks.service import NetworkService
from worker.engine.networks.store import NetworkStore
from worker.engine.networks.wireguard.node import WireGuard

log = logging.getLogger(__name__)


class NetworkController:
    """All networking of a daemon. `start_up` before use; `close` leaves the containers' networking as it is."""

    def __init__(
        self,
        records: Records,
        exec_root: Path,
        data_root: Path,
        events: Events,
        config: NetworkConfig | None = None,
        clock: Clock | None = None,
    ) -> None:
        self._events = events
        self._config = config or NetworkConfig()
        self._catalog = NetworkStore()
        self._sandbox_store = SandboxStore(self._catalog)
        self._kernel = SandboxKernel(
            table_name(str(data_root)),
            self._rule_inputs,
            exec_root,
            open_router=self._config.ip_forward_no_drop,
            bypass_firewall=self._config.ports_bypass_firewall,
        )
        self._owner = TaskOwner("networks")
        clock = clock or SystemClock()
        deps = Deps(
            records,
            self._catalog,
            self._sandbox_store,
            self._kernel,
            self._config,
            clock,
            KeyedLocks(),
            asyncio.Lock(),
            self._emit_event,
        )
        self._records = records
        self._esp = Esp(exec_root / "esp.keys", clock)
        overlays = exec_root / "overlay"
        standby = Standby(overlays, data_root / "lock")
        self._overlays = Overlays(records, overlays, self._catalog, self._sandbox_store.all, self._esp, standby)
        self._attachments = Attachments(self._catalog, self._overlays.state, self._sandbox_store.all, self)
        self._resolver = EmbeddedResolver(self._catalog, self._sandbox_store, self._config, self._overlays, exec_root)
        self._resolver_files = ResolverFiles(self._config, self._sandbox_store.all, self._resolver.refresh)
        self._leaving = Releaser(deps)
        self._predefined = Predefined(deps)
        self._administration = NetworkService(deps, self._leaving)
        namespaces = exec_root / "netns"
        joiner = Joiner(deps, self._overlays, self._resolver, self._leaving)
        self._restoring = SandboxRestorer(deps, namespaces, self._resolver, joiner)
        attacher = Attacher(
            deps, namespaces, self._administration, self._attachments, self._leaving, joiner, self._mesh_follows
        )
        self.attach, self.detach = attacher.attach, attacher.detach
        self.attached, self.detached = attacher.attached, attacher.detached
        self._live = LiveEndpoints(deps, joiner, self._mesh_follows)
        self.access_log = logfiles.LogFiles(data_root / logfiles.DIRECTORY)
        http_proxy = HttpProxy(exec_root / "http", self.access_log)
        self.http_proxy_usage = http_proxy.usage
        self.announce_departure = http_proxy.announce_departure
        self.drain_http_proxy = http_proxy.drain
        self._mesh = Ingress(
            self._kernel.table,
            self._overlays.state,
            self._sandbox_store.by_container,
            self._kernel.ports,
            self.attach,
            self.detach,
            data_root / "gate",
            exec_root / "relay",
            http_proxy,
            self._kernel.rules.gate,
        )
        self._data_plane = DataPlane(
            self._overlays, self._mesh, self._kernel.rules, self._administration.repair_bridges
        )
        self._node_addresses = NodeAddresses(data_root / "node-addresses", self._kernel.rules.gate)
        self.wireguard = WireGuard(data_root, self._kernel.rules, self._config.peer_port)
        self._data_plane.on_disturbance = self.wireguard.check_now
        self.leave_load_balancers = self._data_plane.leave_load_balancers
        self.prober = Prober(self._overlays, self._data_plane.set_reachability, exec_root)
        self.unreachable_nodes = self.prober.unreachable_nodes
        self.check_data_plane = self._data_plane.check

        self.encryption = self._esp.description
        self.check_encryption = self._esp.require
        self.replace_encryption_key = self._esp.replace_key
        self.require_encryption = self._overlays.require_encryption
        self.expect_dns = self._resolver.expect

        self.precheck = self._catalog.precheck
        self.create = self._administration.create_requested
        self.remove = self._administration.remove
        self.prune = self._administration.prune
        self.inspect = self._administration.inspect
        self.list = self._administration.list

    # --- life -------------------------------------------------------------------------------------------------

    async def start_up(self) -> None:
        """Read the records, make the predefined networks, and repair bridges and rules. Running containers stay
        reachable. `reconcile` must follow."""
        self._config.validate()
        for record in (await self._records.all(model.NETWORKS, NetworkRecord)).values():
            self._catalog.add(record)
        await self._node_addresses.load()
        await self.wireguard.start_up()
        await self._overlays.start_up(self.prober.restore())
        await self._kernel.port_proxy.adopt_sockets()
        await self._restoring.load_sandboxes()
        await self._predefined.make()
        await self._restoring.networks()

    async def close(self) -> None:
        """Containers keep their networking. The next start reserves the ports again."""
        await self._leaving.close()
        await self._attachments.close()
        await self._resolver_files.close()
        await self._resolver.close()
        await self._owner.close()
        await self.prober.close()
        await self._data_plane.close()
        await self.wireguard.close()
        if self._config.remove_bridge:
            await self._predefined.remove_unused_at_shutdown()
        await self._mesh.close()
        await self._overlays.close()
        await self._kernel.close()

    def _rule_inputs(self) -> tuple[Sequence[NetworkRecord], Sequence[PublishedPort]]:
        """The networks and ports for the host's rules."""
        return self._catalog.bridges(), [port for port in self._published_ports() if port.is_forwarded_by_rule]

    def _published_ports(self) -> list[PublishedPort]:
        return [port for box in self._sandbox_store.all() for port in box.published]

    def _mesh_follows(self, record: SandboxRecord) -> None:
        """Update the routing mesh, which leads to this host's containers only while they exist."""
        if record.container_id != model.INGRESS_SANDBOX and any(
            endpoint.network_name == model.GATEWAY_NETWORK for endpoint in record.endpoints
        ):
            self._owner.spawn(self._mesh.refresh(), name="mesh")

    # --- the swarm --------------------------------------------------------------------------------------------

    def use_managers(self, managers: Managers, refresh_description: Callable[[], None]) -> None:
        """Request attachments to the swarm's networks from `managers`. `refresh_description` sends them this node's
        description again, when the node has new keys for encrypted networks."""
        self._attachments.managers = managers
        self._esp.announce = self.wireguard.announce = refresh_description
        self._data_plane.has_managers = lambda: managers.connected

    @property
    def in_swarm(self) -> bool:
        """Whether managers may know networks that this host does not know."""
        return self._attachments.in_swarm

    async def apply(self, change: OverlayChange) -> bool:
        """Apply the managers' changes of overlay networks. Returns whether the kernel has taken all of them."""
        plan = change.wireguard or (WireGuardPlan() if change.complete else None)
        if plan is not None and plan.phase:
            await self.wireguard.apply(plan)
        complete = await self._data_plane.apply(change)
        if plan is not None and not plan.phase:  # last, in case the overlays have still used the link
            await self.wireguard.apply(plan)
        if change.index:  # the last part of a large change
            self.wireguard.confirm()
        self._attachments.on_update()
        return complete

    async def set_node_addresses(self, addresses: Sequence[str]) -> None:
        """See `NodeAddresses`."""
        await self._node_addresses.replace(addresses)

    async def forget_swarm(self) -> None:
        """Remove the swarm's networks, after this node has left the swarm."""
        await self.apply(OverlayChange(index=0, complete=True))
        await self._esp.forget()
        await self.set_node_addresses(())
        for network_id in await self.made_for_swarm():
            await self.unmake(network_id)

    async def make_for_swarm(self, network_id: str, spec: NetworkSpec) -> None:
        """See `NetworkService.make_for_swarm`."""
        await self._administration.make_for_swarm(network_id, nodenetworks.create_request(spec))

    async def made_for_swarm(self) -> Sequence[str]:
        """The ids of the networks that this node made for the swarm's containers."""
        return [record.id for record in self._catalog.networks.values() if record.for_swarm]

    async def unmake(self, network_id: str) -> None:
        """Remove such a network, unless it has gone or a container is on it."""
        with contextlib.suppress(Conflict, Forbidden, NotFound):
            await self._administration.remove(network_id, by_swarm=True)

    async def interfaces(self) -> Mapping[str, Sequence[str]]:
        """The addresses of the host's interfaces."""
        return group_by_interface(await asyncio.to_thread(host_addresses, self._kernel.table))

    async def closed_port(self, container_id: str, ports: Sequence[int]) -> ClosedPort | None:
        """See `httpport.closed_port`. Raises Unavailable if the container has just ended."""
        record = self._sandbox_store.get(container_id)
        try:
            if record is not None:
                return await asyncio.to_thread(httpport.closed_port, record, self._overlays.path, ports)
        except OSError:  # its namespace is gone
            pass
        raise Unavailable(f"container {container_id} has no network")

    async def request_status(self, address: str, request: PageRequest) -> int:
        """See `pagerequest.request_status`. Only the ingress sandbox reaches the tasks of all nodes."""
        record = self._sandbox_store.get(model.INGRESS_SANDBOX)
        if record is None:
            return HTTPStatus.BAD_GATEWAY.value
        return await pagerequest.request_status(Path(record.netns), address, request)

    async def request_port(self, container_id: str, address: str, port: int, host: str) -> int:
        """See `pagerequest.request_port`. The request comes from the container, which reaches its networks' tasks."""
        record = self._sandbox_store.get(container_id)
        if record is None or not record.netns:
            return HTTPStatus.BAD_GATEWAY.value
        return await pagerequest.request_port(Path(record.netns), address, port, host)

    async def tcp_listeners(self, container_id: str) -> list[Listener]:
        """See `httpport.tcp_listeners`. Empty if the container has just ended."""
        record = self._sandbox_store.get(container_id)
        try:
            return [] if record is None else await asyncio.to_thread(httpport.tcp_listeners, record)
        except OSError:  # its namespace is gone
            return []

    async def host_listeners(self) -> list[Listener]:
        """Those of other programs on the host."""
        return await asyncio.to_thread(listeners.listeners_of_other_programs)

    async def describe_firewall(self, mesh_ports: Sequence[str] = ()) -> NodeFirewall:
        """For this host's published ports, and for `mesh_ports`, as `8080/tcp`. Raises Internal."""
        ports = {
            HostPort(port.protocol, port.host_ip, port.host_port) for port in self._published_ports() if not port.direct
        }
        for number, _, protocol in (name.partition("/") for name in mesh_ports):
            ports.add(HostPort(protocol, ANY, int(number)))
        return await self._kernel.rules.report.describe(ports.union(self._mesh.host_ports()))

    @property
    def lag(self) -> int:
        """See `Overlays.lag`."""
        return self._overlays.lag

    @property
    def restored_settings(self) -> dict[str, float]:
        """See `HostRules.restored_s`."""
        return self._kernel.rules.restored_s

    # --- parts.Networks ---------------------------------------------------------------------------------------

    async def check(self, request: NetworkRequest) -> Sequence[str]:
        """See `interfaces.Networks.check`."""
        validate.check_texts(request)
        validate.check(self._attachments.without_unknown_networks(request), self._catalog, self._config)
        return validate.warn_of_discarded_macs(request, self._catalog) if self.in_swarm else []

    def expect(self, request: NetworkRequest) -> None:
        """See `interfaces.Networks.expect`."""
        if request.userns is None and request.mode != model.HOST and not request.mode.startswith("container:"):
            self._kernel.spares.expect()
        if request.mode not in ("", "default", model.BRIDGE, model.HOST, model.NONE) and ":" not in request.mode:
            self._resolver.expect()

    async def sandbox_of(self, container_id: str) -> Sandbox | None:
        """See `interfaces.Networks.sandbox_of`."""
        return self._sandbox_store.view_of(container_id)

    @property
    def edition(self) -> int:
        """See `interfaces.Networks.edition`."""
        return self._catalog.edition

    def stopped_endpoints(
        self, requested: Mapping[str, EndpointSettings], names: Sequence[str], *, ran: bool
    ) -> dict[str, EndpointSettings]:
        """See `interfaces.Networks.stopped_endpoints`."""
        endpoints = {}
        for ref, settings in requested.items():
            network = self._catalog.find(ref) or self._catalog.find_by_name(ref)
            endpoints[network.name if network else ref] = views.stopped_endpoint(network, settings, names, ran=ran)
        return endpoints

    def network_usage(self) -> NetworkUsage:
        return NetworkUsage(
            shared_ports=self._mesh.shared_ports(),
            absent_addresses=self._mesh.absent_addresses(),
            narrowest=self.prober.narrowest(),
            node_addresses_digest=self._node_addresses.digest,
        )

    def pending_settings(self) -> list[str]:
        """The settings of the default bridge that cannot change while containers use it."""
        return self._predefined.pending

    def reserve_addresses(self, fixed: Callable[[], Iterable[tuple[str, EndpointSettings]]]) -> None:
        """See `NetworkStore.fixed_addresses`. No other container gets one of them by chance."""
        self._catalog.fixed_addresses = fixed

    def share_ports(self, release: Callable[[int], None]) -> None:
        """`release` is called before a TCP port is published, so that the daemon's own listener can give way."""
        self._kernel.ports.release = release

    async def reconcile(self, running: Sequence[str]) -> None:
        """See `interfaces.Networks.reconcile`."""
        await self._restoring.reconcile(set(running))
        if self._predefined.pending:  # the sandboxes that held them back may have been those of dead containers
            await self._predefined.make()
            await self._restoring.networks()
        if pending := self._predefined.pending:
            log.warning(
                "settings wait for a start of the daemon without containers on the default bridge settings=%s",
                ",".join(pending),
            )
        await self._kernel.port_proxy.forward_only(self._published_ports())
        await self._overlays.repair_after_restart()
        await self._mesh.refresh()
        self._data_plane.start()
        self.prober.start()
        self._resolver_files.start()

    async def rename(self, container_id: str, name: str) -> None:
        """See `interfaces.Networks.rename`."""
        await self._live.rename(container_id, name)
        record = self._sandbox_store.get(container_id)
        if record is not None:
            self._attachments.report_rename(record)

    async def connect(self, container_id: str, network: str, settings: EndpointSettings) -> EndpointSettings:
        """See `interfaces.Networks.connect`."""
        try:
            settings = await self._attachments.attach_one(
                network, self._sandbox_store.require_running(container_id), settings
            )
            await self._administration.make_gateway([self._catalog.resolve(network)])
            return await self._live.connect(container_id, network, settings)
        finally:
            self._attachments.finish_start(container_id)

    async def disconnect(self, container_id: str, network: str, *, force: bool = False) -> None:
        """See `interfaces.Networks.disconnect`."""
        await self._live.disconnect(container_id, network, force=force)
        self._attachments.tidy()

    def identify(self, ref: str) -> NetworkIdentity | None:
        """See `Networks.identify`."""
        record = self._catalog.find(ref)
        return NetworkIdentity(record.name, record.id) if record is not None else None

    def is_local(self, network: str) -> bool:
        """See `Networks.is_local`."""
        record = self._catalog.find_by_name(network)
        return record is not None and not record.is_overlay

    def _emit_event(self, action: str, network: NetworkRecord, container_id: str) -> None:
        attributes = {"name": network.name, "type": network.driver}
        if container_id:
            attributes["container"] = container_id
        self._events.publish("network", action, network.id, attributes)
