"""Checks a container's network settings before anything is allocated. Pure."""

import contextlib
from collections.abc import Iterator

from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound
from api.types.endpoint import EndpointSettings
from worker.engine.interfaces import NOT_IN_HOST_MODE, NetworkRequest
from worker.engine.networks import addresses, endpointoptions
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.dns import etcfiles
from worker.engine.networks.model import HOST, NetworkRecord
from worker.engine.networks.ports import allocator as port_allocator
from worker.engine.networks.sandbox import plan as sandbox_plan
from worker.engine.networks.sanitize import check_lines
from worker.engine.networks.store import NetworkStore


def check_texts(request: NetworkRequest) -> None:
    """Check the texts that get into the container's files, or into answers about names. Raises InvalidArgument."""
    for what, texts in (
        ("Hostname", (request.hostname,)),
        ("Domainname", (request.domainname,)),
        ("ExtraHosts", request.extra_hosts),
        ("Dns", request.dns),
        ("DnsSearch", request.dns_search),
        ("DnsOptions", request.dns_options),
    ):
        check_lines(what, texts)
    for name, settings in request.endpoints.items():
        with _config_of(name):
            check_settings(settings)


@contextlib.contextmanager
def _config_of(network: str) -> Iterator[None]:
    """Errors about the settings of a network name the network."""
    try:
        yield
    except InvalidArgument as error:
        where = f"invalid config for network {network}: "
        raise InvalidArgument(f"{where}{error.message}", legacy_message=error.legacy_message or error.message) from None


def check_settings(settings: EndpointSettings) -> None:
    """Check the MAC address, the links and the names that a container requests on a network. Raises InvalidArgument."""
    if settings.mac_address:
        try:
            addresses.check_mac(settings.mac_address)
        except InvalidArgument as error:
            raise InvalidArgument(f"invalid MAC address {settings.mac_address}", legacy_message=error.message) from None
    check_lines("Aliases", settings.aliases or ())
    check_lines("Links", settings.links or ())
    for link in settings.links or ():
        if link.count(":") > 1:
            raise InvalidArgument(f"bad format for links: {link}")
    options = settings.driver_opts or {}
    endpointoptions.parse_sysctls(options, endpointoptions.interface_name_in(options))


def check(
    request: NetworkRequest, catalog: NetworkStore, config: NetworkConfig, *, stored: bool = False
) -> list[NetworkRecord]:
    """Check networks, addresses, name servers and ports. Answers the networks to join.

    Args:
        stored: the container exists. Earlier releases took aliases on the default bridge, and any setting on `host` and
            `none`: such containers must start.
    """
    try:
        networks = sandbox_plan.wanted_networks(request, catalog)
    except NotFound:
        if not stored:
            _check_without_networks(request, config)
        raise
    for network in networks:
        # By its ID, the container would get a namespace of its own without any link.
        if network.driver == HOST and request.mode != HOST and not stored:
            raise InvalidArgument(NOT_IN_HOST_MODE)
        settings = sandbox_plan.settings_for(network, request, catalog)
        if stored:
            settings = replace(settings, aliases=None)
        if not network.is_overlay and (network.joinable or not stored):
            with _config_of(network.name):
                addresses.parse_request(network, settings, catalog)
    publishing = [network for network in networks if network.bridge and not network.internal]
    _check_own(request, config, ipv6=not publishing or any(network.ipv6 for network in publishing))
    return networks


def warn_of_discarded_macs(request: NetworkRequest, catalog: NetworkStore) -> list[str]:
    """For a node of a swarm, where an unknown network may be an overlay that only the managers know.

    An overlay's tables derive each MAC address from an IP address. A refusal would break the tools that recreate a
    container with the settings that `inspect` shows.
    """
    requested = {ref: settings.mac_address for ref, settings in request.endpoints.items() if settings.mac_address}
    if request.mac_address:
        requested.setdefault(request.mode, request.mac_address)
    warnings = []
    for ref, mac in requested.items():
        network, discarded = catalog.find(ref), f"MAC address {mac} is discarded"
        if network is None:
            warnings.append(f"{discarded} if {ref} is an overlay network: there it follows from the IP address")
        elif network.is_overlay:
            warnings.append(f"{discarded}: on the overlay network {network.name}, it follows from the IP address")
    return warnings


def _check_without_networks(request: NetworkRequest, config: NetworkConfig) -> None:
    """A container may be made before its network. Refuse the settings that no network could make right."""
    for name, settings in request.endpoints.items():
        with _config_of(name):
            addresses.check_form(settings)
    _check_own(request, config, ipv6=True)


def _check_own(request: NetworkRequest, config: NetworkConfig, *, ipv6: bool) -> None:
    """Check the settings that belong to the container, not to an endpoint."""
    etcfiles.check_dns(request.dns)
    for entry in request.extra_hosts:
        etcfiles.parse_extra_host(entry, ["0.0.0.0"])
    if request.mac_address:
        addresses.check_mac(request.mac_address)
    port_allocator.port_requests(
        request.ports, request.exposed, request.publish_all, config.ip, ipv6=ipv6, carried=config.userland_proxy
    )
    for key in request.exposed:
        port_allocator.normalize_port(key)
