"""The networks of a container. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.types.endpoint import EndpointSettings
from base.ids import short_id
from worker.engine.containers.model import ContainerRecord
from worker.engine.interfaces import Networks, Sandbox


def seen_networks(record: ContainerRecord, sandbox: Sandbox | None, networks: Networks) -> dict[str, EndpointSettings]:
    """As users see the container's networks, by name."""
    if record.config.network_disabled:
        return {}
    endpoints = networks_of(record, sandbox)
    if sandbox is not None:
        return endpoints
    names = [record.name, short_id(record.id), record.config.hostname]
    return networks.stopped_endpoints(endpoints, names, ran=record.started_ns > 0)


def networks_of(record: ContainerRecord, sandbox: Sandbox | None) -> dict[str, EndpointSettings]:
    """The real endpoints while the container runs, the requested endpoints (without addresses) otherwise."""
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
