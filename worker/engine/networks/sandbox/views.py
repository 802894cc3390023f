"""What containers and clients see of a sandbox. Pure."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec.structs import replace

from api.types.endpoint import EndpointIPAMConfig, EndpointSettings, PortBinding
from worker.engine.interfaces import Sandbox
from worker.engine.networks.model import (
    GATEWAY_NETWORK,
    HOST,
    EndpointRecord,
    NetworkRecord,
    PublishedPort,
    SandboxRecord,
)


def endpoint_view(endpoint: EndpointRecord) -> EndpointSettings:
    """As realised."""
    requested = endpoint.requested_address or endpoint.requested_address6 or endpoint.link_local
    ipam = EndpointIPAMConfig(
        ipv4_address=endpoint.requested_address,
        ipv6_address=endpoint.requested_address6,
        link_local_ips=list(endpoint.link_local),
    )
    return EndpointSettings(
        ipam_config=ipam if requested else None,
        links=list(endpoint.links) or None,
        aliases=_aliases_of(endpoint) or None,
        network_id=endpoint.network_id,
        endpoint_id=endpoint.id,
        gateway=endpoint.gateway,
        ip_address=endpoint.address,
        ip_prefix_len=endpoint.prefix_len,
        ipv6_gateway=endpoint.gateway6,
        global_ipv6_address=endpoint.address6,
        global_ipv6_prefix_len=endpoint.prefix_len6,
        mac_address=endpoint.mac,
        driver_opts=endpoint.driver_options or None,
        gw_priority=endpoint.gw_priority,
        dns_names=_dns_names(endpoint),
        requested_aliases=list(endpoint.aliases if endpoint.requested_aliases is None else endpoint.requested_aliases)
        or None,
    )


def stopped_endpoint(
    network: NetworkRecord | None, settings: EndpointSettings, names: Sequence[str], *, ran: bool
) -> EndpointSettings:
    """For a container that does not run. `network`: None if it was removed. `names`: the container's own name, short id
    and hostname. As with dockerd, the network's id is known only after the first run."""
    if network is None:
        return replace(settings, requested_aliases=settings.aliases or None)
    aliases = list(settings.aliases or ())
    if not network.predefined:
        aliases = list(dict.fromkeys([*aliases, *names[1:]]))
    return replace(
        settings,
        network_id=network.id if ran else "",
        aliases=aliases or None,
        requested_aliases=settings.aliases or None,
        dns_names=[*names[:1], *aliases] if ran and aliases else None,
    )


def _aliases_of(endpoint: EndpointRecord) -> list[str]:
    """A container's short id is one of its aliases, also on a swarm's networks."""
    return list(dict.fromkeys([*endpoint.aliases, *(endpoint.names[1:2] if endpoint.overlay else ())]))


def _dns_names(endpoint: EndpointRecord) -> list[str] | None:
    """In Docker's order; on the default bridge nobody has any."""
    if endpoint.overlay:
        return list(dict.fromkeys([*endpoint.names[:1], *_aliases_of(endpoint)]))
    return list(dict.fromkeys([*endpoint.names[:1], *endpoint.aliases])) if endpoint.aliases else None


def ports_view(exposed: Iterable[str], published: Iterable[PublishedPort]) -> dict[str, list[PortBinding] | None]:
    """`NetworkSettings.Ports`: exposed ports map to None, published ones to their bindings."""
    view: dict[str, list[PortBinding] | None] = dict.fromkeys(exposed)
    for port in published:
        key = f"{port.container_port}/{port.protocol}"
        binding = PortBinding(host_ip=port.host_ip, host_port="" if port.direct else str(port.host_port))
        view[key] = [*(view.get(key) or ()), binding]
    return view


def to_view(record: SandboxRecord) -> Sandbox:
    """What containers see of their sandbox."""
    directory = Path(record.files_of or record.directory)
    # A container shows ports only if it is on a network that can publish ports.
    hidden = record.mode == HOST or not record.publishing
    return Sandbox(
        netns=Path(record.netns) if record.netns else None,
        endpoints={
            endpoint.network_name: endpoint_view(endpoint)
            for endpoint in record.endpoints
            if endpoint.network_name != GATEWAY_NETWORK or len(record.endpoints) == 1
        },
        ports=ports_view(() if hidden else record.exposed, record.published),
        hosts=directory / "hosts",
        hostname=directory / "hostname",
        resolv_conf=directory / "resolv.conf",
        sandbox_id=record.id,
    )
