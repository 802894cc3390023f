"""The networks of a container. Pure."""

from msgspec.structs import replace

from api.types.endpoint import EndpointSettings
from base.ids import short_id
from worker.engine.containers.model import ContainerRecord
from worker.engine.interfaces import NetworkIdentity, Networks, Sandbox

_PREFIX_MIN = 6
"""A shorter reference may be the name of one overlay, and by chance the beginning of another's ID."""


def seen_networks(record: ContainerRecord, sandbox: Sandbox | None, networks: Networks) -> dict[str, EndpointSettings]:
    """As users see the container's networks, by name."""
    if record.config.network_disabled:
        return {}
    endpoints = networks_of(record, sandbox)
    if sandbox is not None:
        return endpoints
    names = [record.name, short_id(record.id), record.config.hostname]
    stopped = networks.stopped_endpoints(endpoints, names, ran=record.started_ns > 0)
    # A network that this host has forgotten is still under its reference, and has no ID.
    return {
        record.network_names.get(ref, ref): replace(
            endpoint, network_id=endpoint.network_id or record.network_ids.get(ref, "")
        )
        for ref, endpoint in stopped.items()
    }


def references_to(network: NetworkIdentity, record: ContainerRecord, networks: Networks) -> list[str]:
    """Those keys of the requested endpoints that stand for the network. Every comparison of a container's networks with
    another reference goes through here."""

    def is_meant(ref: str) -> bool:
        if ref == network.name:
            return True
        if (known := networks.identify(ref)) is not None:
            return known.id == network.id
        is_prefix = len(ref) >= _PREFIX_MIN and network.id.startswith(ref)
        return is_prefix or record.network_names.get(ref) == network.name

    return list(filter(is_meant, networks_of(record, None)))


def network_names_of(record: ContainerRecord, networks: Networks) -> dict[str, str]:
    """`record.network_names`, with what this host knows now."""
    names = {}
    for ref in networks_of(record, None):
        known = networks.identify(ref)
        names[ref] = known.name if known is not None else record.network_names.get(ref, ref)
    return {ref: name for ref, name in names.items() if name != ref}


def network_ids_of(record: ContainerRecord, networks: Networks) -> dict[str, str]:
    """`record.network_ids` for a container that runs."""
    identities = {ref: networks.identify(ref) for ref in networks_of(record, None)}
    return {ref: known.id for ref, known in identities.items() if known is not None}


def networks_of(record: ContainerRecord, sandbox: Sandbox | None) -> dict[str, EndpointSettings]:
    """With a sandbox, the real endpoints by name. Without one, the requested endpoints by reference."""
    if sandbox is not None:
        return {
            name: _settings_for_inspect(record.endpoints.get(name), endpoint, name)
            for name, endpoint in sandbox.endpoints.items()
        }
    mode = record.host_config.network_mode
    if record.config.network_disabled or mode.startswith("container:"):
        return {}
    name = "bridge" if mode == "default" else mode
    requested = {key if key != "default" else "bridge": value for key, value in record.endpoints.items()}
    if record.left_mode:
        return requested
    return {name: requested.get(name, EndpointSettings()), **requested}


def _settings_for_inspect(
    settings: EndpointSettings | None, endpoint: EndpointSettings, network: str
) -> EndpointSettings:
    """On `host` and `none` a container's endpoint settings have no effect, and are shown as they were given."""
    if settings is None or network not in ("host", "none"):
        return endpoint
    return replace(settings, network_id=endpoint.network_id, endpoint_id=endpoint.endpoint_id)
