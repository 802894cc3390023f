"""Networks in the API: this host's own, and on a manager the swarm's (v1.24 section 3.5).

A worker shows the swarm networks of its tasks, and can neither make nor remove them.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec import UNSET
from msgspec.structs import replace

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound, NotInSwarm, Unavailable
from api.rules.network import addressusage
from api.rules.network.esp import is_requested
from api.server.backends import ClusterBackend, ControlBackend
from api.server.convert.network import list_members, list_peers, list_services
from api.server.convert.overlay import network_spec, node_network_view, overlay_view, unused_subnets
from api.types.network import Network, NetworkCreate, NetworkCreated, PruneReport
from api.types.objects import SwarmNetwork
from api.types.swarm import NODE_NETWORKS, ServiceSpec
from api.wire.pruning import Pruning
from base.clock import parse_time
from worker.engine.events.bus import EventBus
from worker.engine.networks.controller import NetworkController
from worker.engine.networks.filters import make_view_matcher
from worker.engine.networks.model import GATEWAY_NETWORK

OVERLAY, SWARM = "overlay", "swarm"


class Networks:
    """Satisfies `api.server.routers.network.NetworkBackend`."""

    def __init__(self, local: NetworkController, cluster: ClusterBackend, events: EventBus) -> None:
        self._events, self._clock = events, events.clock
        self._local = local
        self._cluster = cluster

    async def create(self, body: NetworkCreate) -> NetworkCreated:
        """Raises Forbidden for an overlay on a node that is no manager, NotSupported for an encrypted overlay on an
        unfit kernel."""
        if body.driver == OVERLAY or body.scope == "swarm":
            unused = ", ".join(unused_subnets(body))
            warning = f"IPv6 is not enabled for this network, so it does not use {unused}" if unused else ""
            return NetworkCreated(id=await self._create_in_swarm(body, self._require_manager(body)), warning=warning)
        await self._check_no_namesake(body)
        return await self._local.create(body)

    async def try_create(self, body: NetworkCreate, sandbox: ControlBackend) -> None:
        """Raises what `create` would. Only the sandbox is changed."""
        if body.driver == OVERLAY or body.scope == "swarm":
            await self._create_in_swarm(body, sandbox)
        else:
            await self._check_no_namesake(body)
            self._local.precheck(body)

    async def _create_in_swarm(self, body: NetworkCreate, control: ControlBackend) -> str:
        # Overlays known here are left out: the swarm may just have removed them.
        own = [one.name for one in self._local.list({}) if one.scope != SWARM]
        if body.check_duplicate and body.name in own:
            raise Conflict(f"network with name {body.name} already exists")
        if is_requested(body.options or {}):
            await self._local.check_encryption()
        return await control.create_network(network_spec(body))

    async def _check_no_namesake(self, body: NetworkCreate) -> None:
        if any(network.spec.name == body.name for network in await self._swarm_networks() or ()):
            raise Conflict(f"network with name {body.name} already exists")

    async def _swarm_networks(self) -> Sequence[SwarmNetwork] | None:
        """None on a node that is no manager, and without a leader."""
        try:
            control = self._control_if_manager()  # also raises while this manager waits for its disk
            return await _list_swarm_networks(control) if control is not None else None
        except Unavailable:
            return None

    def _require_manager(self, body: NetworkCreate) -> ControlBackend:
        try:
            return self._cluster.control()
        except NotInSwarm as error:
            self._local.precheck(body)
            if body.driver == OVERLAY:
                raise Forbidden(error.message) from None
            text = "cannot create a swarm scoped network when swarm is not active"
            raise Forbidden(text, legacy_message=error.message) from None

    async def inspect(self, ref: str, *, scope: str = "", verbose: bool = False) -> Network:
        """Raises NotFound. Managers know the members of a swarm's network on other nodes. They also have the networks
        `host` and `bridge` of scope swarm, for services."""
        control = self._control_if_manager()
        if control is not None and scope == "swarm" and ref in NODE_NETWORKS:
            return node_network_view(ref)
        own = self._find_local_network(ref, alone=control is None) if control is None or scope != "swarm" else None
        if own is not None or control is None:
            return own or self._local.inspect(ref)
        try:
            network = await control.get_network(ref)
            here = {known.id: known for known in self._local.list({})}
            shown = _merge_views(overlay_view(network), here.get(network.id))
            await _add_members(shown, control, verbose=verbose)
        except Unavailable:  # no leader now: this host's own knowledge counts
            return self._local.inspect(ref)
        return shown

    async def resolve(self, ref: str) -> Network | None:
        """Raises NotFound. A worker knows a network of the swarm once any of its containers is on the network; its
        managers know all networks."""
        try:
            return await self.inspect(ref)
        except NotFound:
            if not self._local.in_swarm:
                raise
            return None

    async def with_swarm_targets(self, spec: ServiceSpec, control: ControlBackend) -> ServiceSpec:
        """The spec as the leader can read it, which knows none of this host's networks: each node has its own IDs for
        `host` and `bridge`. Raises Forbidden for any other network of this host."""
        # late: only a manager loads the store
        from manager.controlapi.validate import PREDEFINED_NETWORKS, network_attachments_of

        async def target_of(ref: str) -> str:
            own = None
            with suppress(InvalidArgument):  # ambiguous on this host, which need not hold for the swarm
                own = None if ref in PREDEFINED_NETWORKS else self._find_local_network(ref)
            if own is None:
                return ref
            with suppress(NotFound):  # the swarm's network of the same name has priority
                await control.get_network(ref)
                return ref
            if own.name not in PREDEFINED_NETWORKS:
                raise Forbidden(
                    f"The network {own.name} cannot be used with services. Only networks scoped to the swarm can be "
                    "used, such as those created with the overlay driver."
                )
            return own.name

        if not (attachments := network_attachments_of(spec)):
            return spec
        resolved = [replace(attachment, target=await target_of(attachment.target)) for attachment in attachments]
        return replace(spec, task_template=replace(spec.task_template, networks=resolved), networks=[])

    def _find_local_network(self, ref: str, *, alone: bool = False) -> Network | None:
        """The host's own network of this name or id. Only the managers answer for overlays: the node's copy may be of
        an overlay that was removed or replaced meanwhile. Raises InvalidArgument (ambiguous)."""
        try:
            network = self._local.inspect(ref)
        except NotFound:
            return None
        except InvalidArgument:
            if alone or any(ref in (one.name, one.id) for one in self._local.list({}) if one.scope != SWARM):
                raise
            return None
        return network if network.scope != SWARM else None

    async def list(self, filters: Mapping[str, Sequence[str]]) -> list[Network]:
        """This host's networks, then the swarm's; without a leader, only the swarm networks known here."""
        swarm_networks = await self._swarm_networks()
        if swarm_networks is None:
            return self._local.list(filters)
        passes = make_view_matcher(filters)
        here = {network.id: network for network in self._local.list({})}
        swarm = {network.id: _merge_views(overlay_view(network), here.get(network.id)) for network in swarm_networks}
        own = [network for network in self._local.list(filters) if network.scope != SWARM]
        return [*own, *(network for network in swarm.values() if passes(network))]

    async def remove(self, ref: str) -> None:
        """Raises NotFound, Forbidden (predefined, or in use)."""
        if self._find_local_network(ref) is not None:
            await self._local.remove(ref)
            return
        control = self._control_if_manager()
        if control is None:
            self._local.inspect(ref)  # raises NotFound for an unknown network
            control = self._cluster.control()
        network = await control.get_network(ref)
        await control.remove_network(network.id)
        await self._local.unmake(network.id)  # a network with ending tasks goes after them

    async def prune(self, filters: Mapping[str, Sequence[str]]) -> PruneReport:
        """Remove unused networks made by users; on a manager also the swarm's. Raises InvalidArgument.

        A node of a swarm keeps the overlays' way to the world: its operator may have chosen that bridge's subnet.
        """
        wanted = Pruning.parse(filters, self._clock.now_ns())
        exempt = GATEWAY_NETWORK if self._local.in_swarm else None
        unused = [
            network
            for network in await self.list({"type": ["custom"]})
            if not (network.containers or network.ingress or network.config_only or network.name == exempt)
            and wanted.takes(parse_time(network.created), network.labels)
        ]
        gone = set(await self._local.prune([network.id for network in unused if network.scope != SWARM]))
        for network in unused:
            if network.scope == SWARM:
                # in use by a service or a stopped container, or gone meanwhile
                with suppress(Conflict, Forbidden, InvalidArgument, NotFound, NotInSwarm, Unavailable):
                    await self.remove(network.id)
                    gone.add(network.id)
        self._events.publish("network", "prune", "", {"reclaimed": "0"})
        return PruneReport(networks_deleted=[network.name for network in unused if network.id in gone] or None)

    def _control_if_manager(self) -> ControlBackend | None:
        try:
            return self._cluster.control()
        except NotInSwarm:
            return None


async def _list_swarm_networks(control: ControlBackend) -> Sequence[SwarmNetwork]:
    return sorted(await control.list_networks(), key=lambda network: network.spec.name)


async def _add_members(shown: Network, control: ControlBackend, *, verbose: bool) -> None:
    on = list_members(shown.id, await control.list_tasks({"desired-state": ["running"]}))
    nodes = await control.list_nodes({})
    shown.peers = list_peers(shown.id, on, nodes, control.attachments_on(shown.id)) or UNSET
    if shown.driver == OVERLAY:
        shown.status = addressusage.compute_status(shown, control.addresses_on(shown.id))
    if verbose:
        shown.services = list_services(shown, on, await control.list_services({}), nodes) or UNSET


def _merge_views(swarm: Network, here: Network | None) -> Network:
    """The swarm's view, with the containers of this host."""
    if here is not None:
        swarm.containers = here.containers
    return swarm
