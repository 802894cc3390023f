"""Network endpoints (v1.24 section 3.5): parse, call, reply."""

from collections.abc import Mapping, Sequence
from typing import Protocol

from aiohttp import web

from api.errors import Forbidden, InvalidArgument, NotFound
from api.rules.network import addressusage
from api.rules.network.networkcheck import check_ipam, check_name
from api.server.http import Route, empty_response, is_first, query_filters, query_text, read_json, reply, version_of
from api.server.requestkeys import VERSION
from api.server.version_defaults import adapt_endpoint, settle_network
from api.types.endpoint import EndpointSettings
from api.types.network import Network, NetworkConnect, NetworkCreate, NetworkCreated, NetworkDisconnect, PruneReport
from api.wire.booleans import parse_bool


class NetworkBackend(Protocol):
    async def create(self, body: NetworkCreate) -> NetworkCreated: ...

    async def inspect(self, ref: str, *, scope: str = "", verbose: bool = False) -> Network:
        """`scope`: asked for by the client. `verbose`: with its members in the whole swarm."""
        ...

    async def list(self, filters: Mapping[str, Sequence[str]]) -> list[Network]: ...

    async def remove(self, ref: str) -> None: ...

    async def resolve(self, ref: str) -> Network | None:
        """The network that a container of this host joins or leaves. None if only the managers may know it."""
        ...

    async def prune(self, filters: Mapping[str, Sequence[str]]) -> PruneReport: ...


class Member(Protocol):
    """A container."""

    @property
    def id(self) -> str: ...

    @property
    def running(self) -> bool: ...


class NetworkMembers(Protocol):
    """The engine's containers: each keeps the list of its networks, running or not. A running container joins and
    leaves at once."""

    def get(self, ref: str) -> Member:
        """Raises NotFound."""

    async def connect_network(
        self, ref: str, network: str, settings: EndpointSettings | None, *, network_id: str
    ) -> None: ...

    async def disconnect_network(self, ref: str, network: str, *, network_id: str, force: bool) -> None: ...


def checked_create(request: web.Request, requested: NetworkCreate) -> NetworkCreate:
    """The body of a creation as the request's API version means it. Raises InvalidArgument."""
    body = settle_network(requested)
    if version_of(request) >= (1, 44):
        body.check_duplicate = True
    if request[VERSION] is not None and version_of(request) >= (1, 25):
        check_name(body.name)
        check_ipam(body.ipam, ipv6=bool(body.enable_ipv6))
    return body


def routes(backend: NetworkBackend, members: NetworkMembers) -> list[Route]:
    """The six endpoints. `ref` is a network's id, name, or unique id prefix."""

    async def list_networks(request: web.Request) -> web.StreamResponse:
        networks = await backend.list(query_filters(request))
        if version_of(request) >= (1, 28):
            for network in networks:  # only an inspection lists the members
                network.containers = {}
        return reply(request, [_adapt_to_version(request, network) for network in networks])

    async def create(request: web.Request) -> web.StreamResponse:
        body = checked_create(request, await read_json(request, NetworkCreate))
        return reply(request, await backend.create(body), status=201)

    async def inspect(request: web.Request) -> web.StreamResponse:
        ref, scope, verbose = request.match_info["name"], query_text(request, "scope"), query_text(request, "verbose")
        detailed = bool(verbose) and parse_bool(f"invalid value for verbose: {verbose}", verbose)
        network = await backend.inspect(ref, scope=scope, verbose=detailed)
        if scope not in ("", network.scope):
            raise NotFound(f"network {ref} not found")
        if network.scope != "swarm" and version_of(request) >= (1, 52):
            network.status = addressusage.compute_status(network)
        return reply(request, _adapt_to_version(request, network))

    async def prune(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.prune(query_filters(request)))

    async def connect(request: web.Request) -> web.StreamResponse:
        body = await read_json(request, NetworkConnect)
        # as with dockerd, a missing container is reported before a missing network
        members.get(_require_container(body.container))
        ref = request.match_info["name"]
        network = await backend.resolve(ref)
        _require_attachable(network)
        name, network_id = (network.name, network.id) if network is not None else (ref, "")
        settings = adapt_endpoint(body.endpoint_config, version_of(request))
        await members.connect_network(_require_container(body.container), name, settings, network_id=network_id)
        return empty_response(200)

    async def disconnect(request: web.Request) -> web.StreamResponse:
        body = await read_json(request, NetworkDisconnect)
        if not body.force:
            members.get(_require_container(body.container))
        ref = request.match_info["name"]
        try:
            network = await backend.resolve(ref)
        except NotFound:
            container = members.get(_require_container(body.container))
            if container.running:
                if not body.force:
                    raise
                raise NotFound(f"container {container.id} is not connected to the network {ref}") from None
            network = None
        if is_first(request):  # later versions let a task's container leave, as before the removal of its network
            _require_attachable(network)
        name, network_id = (network.name, network.id) if network is not None else (ref, "")
        await members.disconnect_network(
            _require_container(body.container), name, network_id=network_id, force=body.force
        )
        return empty_response(200)

    async def remove(request: web.Request) -> web.StreamResponse:
        await backend.remove(request.match_info["name"])
        return empty_response()

    return [
        Route("GET", "/networks", list_networks),
        Route("POST", "/networks/create", create),
        Route("POST", "/networks/prune", prune),
        Route("GET", "/networks/{name}", inspect, slashes=True),
        Route("POST", "/networks/{name}/connect", connect, slashes=True),
        Route("POST", "/networks/{name}/disconnect", disconnect, slashes=True),
        Route("DELETE", "/networks/{name}", remove, slashes=True),
    ]


def _adapt_to_version(request: web.Request, network: Network) -> Network:
    """Networks without addresses have null where 1.24 has an empty list."""
    if request[VERSION] is not None and version_of(request) >= (1, 25):
        network.ipam.config = network.ipam.config or None
    return network


def _require_attachable(network: Network | None) -> None:
    """The managers decide on a network that this node does not know."""
    if network is not None and network.scope == "swarm" and not network.attachable:
        raise Forbidden(
            f"Could not attach to network {network.name}: network {network.name} not manually attachable",
            legacy_message=f"operation not supported for swarm scoped networks: {network.name}",
        )


def _require_container(ref: str) -> str:
    if not ref:
        raise InvalidArgument("Container: a container's name or id is needed")
    return ref
