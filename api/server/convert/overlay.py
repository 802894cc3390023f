"""Networks of a swarm: a client's request, and the API's view, alone and with a task. Pure."""

from api.errors import NotSupported
from api.rules.network import nodenetworks
from api.rules.network.networkcheck import NEED_IPV4
from api.server.convert.meta import common_fields, to_stored_form
from api.types.network import IPAM, OPTION_VXLAN_IDS, ConfigReference, Network, NetworkCreate
from api.types.objects import NetworkAttachment, SwarmNetwork
from api.types.swarm import INTERNAL, Driver, IPAMOptions, IPAMPool, NetworkSpec
from api.types.swarm_views import AttachmentView, NetworkView, SpecBody
from base.clock import rfc3339nano


def network_spec(body: NetworkCreate) -> NetworkSpec:
    """The spec from `POST /networks/create`. Raises InvalidArgument or NotSupported for impossible requests."""
    if body.config_only:
        raise NotSupported("ConfigOnly: networks that are configuration only are not supported in a swarm")
    of_nodes = body.driver not in ("", "overlay", None)
    config_from = body.config_from.network if body.config_from is not None else ""
    if config_from and not of_nodes:
        raise NotSupported("ConfigFrom: overlays of a swarm have settings of their own")
    if body.enable_ipv4 is False:
        raise NotSupported(f"IPv4 cannot be disabled in a Swarm scoped network ({NEED_IPV4})")
    ipam = body.ipam or IPAM()
    return NetworkSpec(
        name=body.name,
        labels=dict(body.labels or {}),
        driver_configuration=Driver(name=body.driver or "overlay", options=dict(body.options or {})),
        internal=bool(body.internal),
        attachable=bool(body.attachable),
        ingress=bool(body.ingress),
        ipam_options=IPAMOptions(
            driver=Driver(name=ipam.driver or "default", options=dict(ipam.options or {})),
            configs=[
                IPAMPool(
                    subnet=config.subnet,
                    range=config.ip_range,
                    gateway=config.gateway,
                    auxiliary=dict(config.auxiliary_addresses or config.aux_address or {}),
                )
                for config in ipam.config or []
                if config.subnet not in unused_subnets(body)
            ],
        ),
        ipv6=bool(body.enable_ipv6),
        of_nodes=of_nodes,
        config_from=config_from,
    )


def unused_subnets(body: NetworkCreate) -> list[str]:
    """IPv6 subnets of a network without IPv6. dockerd accepts them, and stack files have no key to enable IPv6."""
    configs = (body.ipam and body.ipam.config) or []
    return [] if body.enable_ipv6 else [config.subnet for config in configs if ":" in config.subnet]


def overlay_view(network: SwarmNetwork) -> Network:
    """A swarm network as section 3.5 shows networks. Containers are for the node to say."""
    spec = network.spec
    return Network(
        name=spec.name,
        id=network.id,
        created=rfc3339nano(network.meta.created_at),
        scope="swarm",
        driver=spec.driver_configuration.name,
        enable_ipv6=spec.ipv6,
        ipam=IPAM(
            driver=spec.ipam_options.driver.name or "default",
            options=spec.ipam_options.driver.options or None,
            config=[
                nodenetworks.to_ipam_config(pool) for pool in _allocated_pools(network) or spec.ipam_options.configs
            ],
        ),
        internal=spec.internal,
        attachable=spec.attachable,
        ingress=spec.ingress,
        containers={},
        options=_driver_options(network),
        labels=spec.labels,
        config_from=ConfigReference(network=spec.config_from),
    )


def node_network_view(name: str) -> Network:
    """A network that each node has by itself, as managers show it. Services ask for it by this id."""
    return Network(
        name=name,
        id=name,
        created=rfc3339nano(0),
        scope="swarm",
        driver=name,
        ipam=IPAM(),
        internal=False,
        attachable=False,
        containers={},
        options={},
        labels={"com.docker.swarm.predefined": "true"},
    )


def _allocated_pools(network: SwarmNetwork) -> list[IPAMPool]:
    """As allocated, of both kinds."""
    return [*network.pools, *([network.pool6] if network.pool6 is not None else [])]


def _driver_options(network: SwarmNetwork) -> dict[str, str]:
    options = dict(network.spec.driver_configuration.options)
    if network.vni:
        options[OPTION_VXLAN_IDS] = str(network.vni)
    return options


def attachment_view(attachment: NetworkAttachment, network: SwarmNetwork, *, first: bool = False) -> AttachmentView:
    """A task's attachment on a network (section 3.10)."""
    spec = network.spec
    body: SpecBody = {"Name": spec.name, "DriverConfiguration": to_stored_form(spec.driver_configuration)}
    if spec.labels:
        body["Labels"] = spec.labels
    flags = ((spec.ipv6, "IPv6Enabled"), (spec.internal, "Internal"), (spec.attachable, "Attachable"))
    for flag, name in (*flags, (spec.ingress, "Ingress")):
        if flag:
            body[name] = True
    body["IPAMOptions"] = {"Driver": {}, "Configs": [_pool_body(pool) for pool in spec.ipam_options.configs]}
    if not first:
        body |= _network_of_today(network)
    view = NetworkView(
        **common_fields(network.id, network.meta),
        spec=body,
        driver_state={"Name": spec.driver_configuration.name, "Options": _driver_options(network)},
        ipam_options={
            "Driver": {"Name": "default"},
            "Configs": [_pool_body(pool) for pool in _allocated_pools(network)],
        },
    )
    return AttachmentView(network=view, addresses=attachment.addresses)


def _network_of_today(network: SwarmNetwork) -> SpecBody:
    """The differences of later versions in a network's spec. The swarm's first ingress network shows no choices of a
    user."""
    spec = network.spec
    if spec.ingress and INTERNAL in spec.labels:
        return {"Scope": "swarm", "Labels": {}, "DriverConfiguration": {}, "IPAMOptions": {"Driver": {}}}
    options: SpecBody = {"Driver": {"Name": spec.ipam_options.driver.name or "default"}}
    if spec.ipam_options.configs:
        options["Configs"] = [_pool_body(pool) for pool in _allocated_pools(network)]
    return {"Scope": "swarm", "Labels": spec.labels, "IPAMOptions": options}


def _pool_body(pool: IPAMPool) -> SpecBody:
    return {
        key: value
        for key, value in (("Subnet", pool.subnet), ("Range", pool.range), ("Gateway", pool.gateway))
        if value
    }
