"""Networks that only store settings (`ConfigOnly`), and networks that use such settings (`ConfigFrom`). Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from api.errors import Forbidden, NotFound
from api.types.network import IPAM, IPAMConfig, NetworkCreate
from worker.engine.networks.model import NetworkRecord, PoolRecord
from worker.engine.networks.subnets import auxiliary_addresses


def check(body: NetworkCreate) -> None:
    """Raises Forbidden for what a settings-only network can't have."""
    if body.ingress or body.internal or body.attachable or body.scope:
        raise Forbidden(
            "configuration network can only contain network specific fields. Network operator fields like "
            "[ ingress | internal | attachable | scope ] are not supported."
        )
    if body.config_from is not None and body.config_from.network:
        raise Forbidden("a configuration network cannot depend on another configuration network")


def new_record(body: NetworkCreate, network_id: str, now_ns: int) -> NetworkRecord:
    """The record of a settings-only network. It has no link, and its subnets stay free for other networks. Raises
    Forbidden."""
    check(body)
    ipam = body.ipam or IPAM()
    return NetworkRecord(
        id=network_id,
        name=body.name,
        driver="null",
        created_ns=now_ns,
        ipam_driver=ipam.driver or "default",
        ipam_options=ipam.options,
        options=dict(body.options or {}),
        labels=dict(body.labels or {}),
        ipv6=bool(body.enable_ipv6),
        ipv4=body.enable_ipv4 is not False,
        config_only=True,
        config=tuple(
            PoolRecord(
                subnet=pool.subnet, gateway=pool.gateway, ip_range=pool.ip_range, auxiliary=auxiliary_addresses(pool)
            )
            for pool in ipam.config or ()
        ),
    )


def apply_config_from(body: NetworkCreate, networks: Iterable[NetworkRecord]) -> NetworkCreate:
    """The request, completed with the settings that it refers to. Raises NotFound, Forbidden."""
    name = body.config_from.network if body.config_from is not None else ""
    if not name:
        return body
    ipam = body.ipam or IPAM()
    own = (ipam.config, ipam.options, ipam.driver not in ("", "default", None), body.labels, body.enable_ipv6)
    if any(own) or body.enable_ipv4 is False:
        raise Forbidden(
            "user specified configurations are not supported if the network depends on a configuration network"
        )
    if body.options:
        raise Forbidden("network driver options are not supported if the network depends on a configuration network")
    source = next((record for record in networks if record.config_only and record.name == name), None)
    if source is None:
        raise NotFound(f'configuration network "{name}" does not exist')
    return replace(
        body,
        ipam=IPAM(driver=source.ipam_driver, options=source.ipam_options, config=to_ipam_configs(source)),
        options=source.options,
        labels=source.labels,
        enable_ipv4=body.enable_ipv4 if source.ipv4 else False,
        enable_ipv6=source.ipv6,
    )


def to_ipam_configs(record: NetworkRecord) -> list[IPAMConfig]:
    """The addresses in the settings, as the user gave them."""
    return [
        IPAMConfig(
            subnet=pool.subnet,
            gateway=pool.gateway,
            ip_range=pool.ip_range,
            auxiliary_addresses=pool.auxiliary or None,
        )
        for pool in record.config
    ]


def check_free(record: NetworkRecord, networks: Iterable[NetworkRecord]) -> None:
    """Raises Forbidden if a network uses these settings."""
    if record.config_only and any(other.config_from == record.name for other in networks):
        raise Forbidden(f'error while removing network: configuration network "{record.name}" is in use')
