"""A request for a network like dockerd's, from dockerd's record. Pure."""

from typing import Any

import msgspec

from api.errors import InvalidArgument
from cli.host.dockerimport.source import Network, Skipped
from worker.engine.images import documents

PREFIX = b"docker/network/v1.0/network/"
INDEX_BYTES = 8
"""A counter stands before each value."""
PREDEFINED = ("bridge", "host", "none")
_OPTIONS = "com.docker.network.generic"
_BRIDGE = "com.docker.network.bridge.name"
_BRIDGE_ID = 12


class _Record(msgspec.Struct, kw_only=True, rename="camel"):
    name: str
    id: str
    network_type: str = "bridge"
    scope: str = "local"
    labels: dict[str, str] | None = None
    ipam_type: str = "default"
    ipam_options: dict[str, str] | None = None
    enable_ipv6: bool = msgspec.field(name="enableIPv6", default=False)
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    config_only: bool = False
    config_from: str = ""
    in_delete: bool = False
    generic: dict[str, Any] | None = None
    ipam_v4_config: str = msgspec.field(name="ipamV4Config", default="[]")
    ipam_v6_config: str = msgspec.field(name="ipamV6Config", default="[]")
    ipam_v4_info: str = msgspec.field(name="ipamV4Info", default="[]")
    ipam_v6_info: str = msgspec.field(name="ipamV6Info", default="[]")
    """JSON within JSON, as the three before."""


class _SubnetRequest(msgspec.Struct, kw_only=True, rename="pascal"):
    """The user's request for a subnet."""

    preferred_pool: str = ""
    sub_pool: str = ""
    gateway: str = ""
    aux_addresses: dict[str, str] | None = None


class _Given(msgspec.Struct, kw_only=True):
    """The resulting subnet: once more JSON within JSON."""

    data: str = msgspec.field(name="IPAMData", default="{}")


class _Pool(msgspec.Struct, kw_only=True, rename="pascal"):
    pool: str = ""
    gateway: str = ""
    """With a prefix length."""


def read(record: bytes) -> Network | Skipped:
    """The record's JSON. Raises InvalidArgument."""
    network = documents.decode(record, _Record, "network")
    if network.in_delete:
        return Skipped("network", network.name, "it was being removed")
    if network.scope == "swarm" or network.ingress or network.network_type == "overlay":
        return Skipped("network", network.name, "it belongs to a swarm")
    requested, subnets = _convert_subnets(network.ipam_v4_config, network.ipam_v4_info)
    asked6, subnets6 = (
        _convert_subnets(network.ipam_v6_config, network.ipam_v6_info) if network.enable_ipv6 else (False, [])
    )
    options = (network.generic or {}).get(_OPTIONS) or {}
    if not isinstance(options, dict):
        raise InvalidArgument(f"network {network.name}: its options are not a JSON object")
    body = {
        "Name": network.name,
        "Driver": network.network_type,
        "Internal": network.internal,
        "Attachable": network.attachable,
        "EnableIPv6": network.enable_ipv6,
        "ConfigOnly": network.config_only,
        **({"ConfigFrom": {"Network": network.config_from}} if network.config_from else {}),
        "IPAM": {"Driver": network.ipam_type, "Options": network.ipam_options, "Config": subnets + subnets6},
        "Options": {key: str(value) for key, value in options.items()},
        "Labels": network.labels or {},
    }
    own = str(options.get(_BRIDGE) or "")
    bridge = own or f"br-{network.id[:_BRIDGE_ID]}" if network.network_type == "bridge" else ""
    return Network(network.name, network.id, body, free_subnet=not (requested or asked6 or own), bridge=bridge)


def _convert_subnets(config: str, info: str) -> tuple[bool, list[dict[str, Any]]]:
    """Whether the user named the subnets, and each in the form of a request: the user's or dockerd's choice."""
    requests = documents.decode(config.encode(), list[_SubnetRequest], "ipam config")
    if any(body.preferred_pool for body in requests):
        return True, [
            _without_empty_fields(
                Subnet=request.preferred_pool,
                IPRange=request.sub_pool,
                Gateway=request.gateway,
                Aux=request.aux_addresses,
            )
            for request in requests
        ]
    assigned = documents.decode(info.encode(), list[_Given], "ipam info")
    pools = [documents.decode(pool.data.encode(), _Pool, "ipam data") for pool in assigned]
    return False, [
        _without_empty_fields(Subnet=pool.pool, Gateway=pool.gateway.partition("/")[0]) for pool in pools if pool.pool
    ]


def _without_empty_fields(**fields: Any) -> dict[str, Any]:
    names = {"Aux": "AuxiliaryAddresses"}
    return {names.get(key, key): value for key, value in fields.items() if value}
