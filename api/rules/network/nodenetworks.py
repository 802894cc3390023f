"""Networks of a swarm that each node makes for itself, by a driver of its own: for containers with addresses in the
host's own network, for example. Pure."""

from typing import Final

from api.types.network import IPAM, ConfigReference, IPAMConfig, NetworkCreate
from api.types.swarm import IPAMPool, NetworkSpec

DRIVERS: Final = ("bridge", "macvlan")


def to_ipam_config(pool: IPAMPool) -> IPAMConfig:
    """A subnet of a swarm's network, in the API's form for all networks."""
    return IPAMConfig(
        subnet=pool.subnet,
        ip_range=pool.range,
        gateway=pool.gateway,
        auxiliary_addresses=pool.auxiliary or None,
    )


def create_request(spec: NetworkSpec) -> NetworkCreate:
    """What a node asks its engine for."""
    ipam = spec.ipam_options
    return NetworkCreate(
        name=spec.name,
        check_duplicate=True,
        driver=spec.driver_configuration.name,
        internal=spec.internal,
        attachable=spec.attachable,
        ipam=IPAM(
            driver=ipam.driver.name,
            options=ipam.driver.options or None,
            config=[to_ipam_config(pool) for pool in ipam.configs],
        ),
        enable_ipv6=spec.ipv6 or None,
        options=dict(spec.driver_configuration.options),
        labels=dict(spec.labels) or None,
        config_from=ConfigReference(network=spec.config_from) if spec.config_from else None,
    )
