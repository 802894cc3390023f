"""What containers and clients see of a sandbox. Pure."""

from __future__ import annotations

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


def endpoint_view(made: EndpointRecord) -> EndpointSettings:
    """As realised."""
    requested = made.requested_address or made.requested_address6 or made.link_local
    ipam = EndpointIPAMConfig(
        ipv4_address=made.requested_address, ipv6_address=made.requested_address6, link_local_ips=list(made.link_local)
    )
    return EndpointSettings(
        ipam_config=ipam if requested else None,
        links=list(made.links) or None,
        aliases=_aliases_of(made) or None,
        network_id=made.network_id,
        endpoint_id=made.id,
        gateway=made.gateway,
        ip_address=made.address,
        ip_prefix_len=made.prefix_len,
        ipv6_gateway=made.gateway6,
        global_ipv6_address=made.address6,
        global_ipv6_prefix_len=made.prefix_len6,
        mac_address=made.mac,
        driver_opts=made.driver_options or None,
        gw_priority=made.gw_priority,
        dns_names=_dns_names(made),
        requested_aliases=list(made.aliases if made.requested_aliases is None else made.requested_aliases) or None,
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


def _aliases_of(made: EndpointRecord) -> list[str]:
    """A container's short id is one of its aliases, also on a swarm's networks."""
    return list(dict.fromkeys([*made.aliases, *(made.names[1:2] if made.overlay else ())]))


def _dns_names(made: EndpointRecord) -> list[str] | None:
    """In Docker's order; on the default bridge nobody has any."""
    if made.overlay:
        return list(dict.fromkeys([*made.names[:1], *_aliases_of(made)]))
    return list(dict.fromkeys([*made.names[:1], *made.aliases])) if made.aliases else None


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
            made.network_name: endpoint_view(made)
            for made in record.endpoints
            if made.network_name != GATEWAY_NETWORK or len(record.endpoints) == 1
        },
        ports=ports_view(() if hidden else record.exposed, record.published),
        hosts=directory / "hosts",
        hostname=directory / "hostname",
        resolv_conf=directory / "resolv.conf",
        sandbox_id=record.id,
    )
