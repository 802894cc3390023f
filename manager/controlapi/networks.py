"""The operations on networks, and the look-up of a service's networks. Pure checks; `writes` runs the transactions.

Source: v1.24 section 3.5 "Create a network", "Remove a network"; section 3.9 (403 "network is not eligible for
services"). Texts are dockerd's, if clients know them.
"""

from ipaddress import IPv4Network
from itertools import pairwise

import msgspec

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound
from api.rules.labels.httplabels import is_on_ingress
from api.rules.network import nodenetworks
from api.rules.network.ipam import SubnetIndex, make_subnet
from api.types.network import OPTION_MTU, OPTION_VXLAN_IDS
from api.types.objects import Attachment, Service, SwarmNetwork, Task
from api.types.swarm import NODE_NETWORKS, NetworkAttachmentConfig, NetworkSpec, ServiceSpec
from manager.controlapi.lookup import find_by_prefix
from manager.controlapi.validate import PREDEFINED_NETWORKS, network_attachments_of
from manager.spec import networks6
from manager.spec.driveroptions import chosen_vni
from manager.store.view import View
from manager.updates.revisions import needed_specs

OVERLAY = "overlay"
NAME_LENGTH_MAX = 255
_MTU = range(68, 65536)


def network_spec(spec: NetworkSpec) -> NetworkSpec:
    """The spec in canonical form. Raises InvalidArgument, Forbidden, NotFound or NotSupported naming the fault."""
    if not spec.name.strip():
        raise InvalidArgument("invalid name: name is empty")
    if len(spec.name) > NAME_LENGTH_MAX:
        raise InvalidArgument(f"invalid name: at most {NAME_LENGTH_MAX} characters")
    if spec.name in PREDEFINED_NETWORKS:
        raise Forbidden(f"operation is not permitted on predefined {spec.name} network")
    driver = spec.driver_configuration
    if spec.ingress and driver.name not in ("", OVERLAY):
        raise Forbidden("Ingress network can only be global scope network")
    if spec.of_nodes:
        if driver.name not in nodenetworks.DRIVERS:
            raise NotFound(f'plugin "{driver.name}" not found')
        return spec
    if spec.ingress and spec.attachable:
        raise InvalidArgument("ingress network cannot be attachable")
    _check_options(driver.options)
    chosen_vni(spec)
    ipam = spec.ipam_options
    if ipam.driver.name not in ("", "default"):
        raise NotFound(f'plugin "{ipam.driver.name}" not found')
    subnets: list[IPv4Network] = []
    networks6.check(spec)
    for pool in networks6.ipv4_pools_of(spec):
        if not pool.subnet:
            if pool.gateway or pool.range or pool.auxiliary:
                raise InvalidArgument("IPAM.Config: Gateway, IPRange and AuxiliaryAddresses need a Subnet")
            continue
        make_subnet(pool.subnet, pool.gateway, pool.range, pool.auxiliary)  # raises for impossible pools
        subnets.append(IPv4Network(pool.subnet))
    # In this order an overlap shows between neighbors, so a long list needs no comparison of all pairs.
    for earlier, later in pairwise(sorted(subnets)):
        if earlier.overlaps(later):
            raise InvalidArgument(f"IPAM.Config: the subnets overlap at {later}")
    return msgspec.structs.replace(
        spec, driver_configuration=msgspec.structs.replace(spec.driver_configuration, name=OVERLAY)
    )


def _check_options(options: dict[str, str]) -> None:
    mtu = options.get(OPTION_MTU, "1450")
    if not mtu.isdecimal() or int(mtu) not in _MTU:
        raise InvalidArgument(f"invalid {OPTION_MTU} {mtu!r}: expected a number from 68 to 65535")


def check_new(view: View, spec: NetworkSpec) -> None:
    """Raises Conflict for a taken name or VXLAN id and for a second ingress network, Forbidden for a pool that overlaps
    with another network's."""
    if view.network_named(spec.name) is not None:
        raise Conflict(f"network with name {spec.name} already exists")
    if spec.of_nodes:
        return
    if (vni := chosen_vni(spec)) and any(network.vni == vni for network in view.all(SwarmNetwork)):
        raise Conflict(f"{OPTION_VXLAN_IDS} {vni} is in use by another network")
    if spec.ingress and (present := view.ingress()) is not None:
        raise Conflict(f"ingress network ({present.id}) is already present")
    taken = SubnetIndex(IPv4Network(pool.subnet) for network in view.all(SwarmNetwork) for pool in network.pools)
    for pool in networks6.ipv4_pools_of(spec):
        if pool.subnet and taken.overlaps(IPv4Network(pool.subnet)):
            raise Forbidden("invalid pool request: Pool overlaps with other one on this address space")
    networks6.check_free(spec, view.all(SwarmNetwork))


def check_unused(view: View, network: SwarmNetwork) -> None:
    """Raises Forbidden for a network in use by services or tasks, InvalidArgument for the ingress network while it has
    published ports. Ending tasks don't count, nor do tasks of removed services, which end soon: their hosts keep
    everything that they need to the end."""
    if network.spec.ingress:
        for service in view.all(Service):
            if is_on_ingress(service.spec):
                raise InvalidArgument(f"ingress network cannot be removed because service {service.id} depends on it")
        return
    for service in view.all(Service):
        if any(
            attachment.target == network.id
            for spec in needed_specs(view, service)
            for attachment in spec.task_template.networks
        ):
            raise Forbidden(f"network {network.id} is in use by service {service.id}")
    for task in view.all(Task):
        wanted = task.wanted and not task.status.state.terminal
        wanted = wanted and view.get(Service, task.service_id) is not None
        if wanted and network.id in task.on_networks:
            raise Forbidden(f"network {network.spec.name} is in use by task {task.id}")
    for standalone in view.all(Attachment):
        if standalone.network_id == network.id:
            raise Forbidden(f"network {network.spec.name} is in use by container {standalone.name}")


def find_network(view: View, ref: str) -> SwarmNetwork:
    """By id, name or unique prefix of an id. Raises NotFound `network x not found`, InvalidArgument (ambiguous)."""
    exact = view.get(SwarmNetwork, ref) or view.network_named(ref)
    return exact or find_by_prefix("network", view.all(SwarmNetwork), ref, " on ID prefix")


def check_ingress(view: View, spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a service with published ports when a user has left the swarm without a mesh."""
    if is_on_ingress(spec) and view.is_without_mesh:
        raise InvalidArgument("service needs ingress network, but no ingress network is present")


def with_networks(view: View, spec: ServiceSpec) -> ServiceSpec:
    """The spec with its networks by id, all of them in the task template. The older field beside the template means the
    same, but everything about tasks should be in a single place. Raises NotFound, Forbidden, InvalidArgument,
    NotSupported."""
    by_network: dict[str, NetworkAttachmentConfig] = {}
    for attachment in network_attachments_of(spec):
        target = attachment.target if attachment.target in NODE_NETWORKS else _attachable_id(view, attachment.target)
        first = by_network.get(target, attachment)  # a second attachment to a network only adds its aliases
        more = [alias for alias in attachment.aliases if alias not in first.aliases]
        by_network[target] = msgspec.structs.replace(first, target=target, aliases=[*first.aliases, *more])
    template = msgspec.structs.replace(spec.task_template, networks=list(by_network.values()))
    return msgspec.structs.replace(spec, task_template=template, networks=[])


def _attachable_id(view: View, ref: str) -> str:
    network = find_network(view, ref)
    if network.spec.ingress:
        raise InvalidArgument(f'Service cannot be explicitly attached to the ingress network "{network.spec.name}"')
    return network.id
