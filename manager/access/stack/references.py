"""What a spec needs for the objects that it names. They may not exist yet, as when a revision begins. Pure."""

import re
from collections.abc import Iterator

from api.rules.access.grants import FIXED_PLACEHOLDER, Need, ungrantable_need
from api.types.objects import Attachment, Service, SwarmNetwork
from api.types.secret import Kind
from api.types.swarm import NetworkAttachmentConfig, ServiceSpec
from manager.access.stack.ownership import Ownership
from manager.labels.follow import strip_version


def new_name(owner: Ownership, name: str) -> Iterator[Need]:
    """Of a network, secret or config. A grant covers the versions that `shoal deploy` makes."""
    if not owner.may_name(name):
        yield Need("name:" + re.sub(r"-[0-9a-f]{12}$", "", name))


def needs_of_dependency(owner: Ownership, kind: Kind, name: str, identifier: str = "") -> Iterator[Need]:
    """Nodes use the ID, and a rollback looks the name up, so both count."""
    named = owner.view.dependency_named(kind, name)
    if named is None:
        yield from new_name(owner, name)
    for dependency in (named, owner.view.get_dependency(kind, identifier)):
        if dependency is not None and not owner.owns(dependency.spec.labels):
            yield Need(f"{kind}:{dependency.spec.name}")


def needs_of_versions(owner: Ownership, kind: Kind, name: str) -> Iterator[Need]:
    """For a new secret or config. With `shoal.follow`, its users get the next version of any name with its stem."""
    if owner.may_name(name):
        yield from new_name(owner, strip_version(name))
    for other in owner.view.list_dependencies(kind):
        if strip_version(other.spec.name) == strip_version(name) and not owner.owns(other.spec.labels):
            yield Need(f"{kind}:{other.spec.name}")


def needs_of_service(owner: Ownership, name: str) -> Iterator[Need]:
    service = owner.view.service_named(name)
    is_own = owner.may_name(name) if service is None else owner.owns(service.spec.labels)
    if not is_own:
        yield Need(f"service:{name}")


def needs_of_network(owner: Ownership, target: str) -> Iterator[Need]:
    network = _find_network(owner, target)
    if network is not None:
        # A network of the nodes, such as a macvlan, reaches beyond the swarm, whoever has created it.
        if network.spec.of_nodes or not owner.owns(network.spec.labels):
            yield Need(f"network:{network.spec.name}")
    elif target == "host":
        yield Need("network:host")
    elif target != "bridge":  # a task without a network is on the bridge too
        yield from new_name(owner, target)


def needs_of_aliases(owner: Ownership, attachment: NetworkAttachmentConfig) -> Iterator[Need]:
    """On a network with services or containers of others, an alias could take the traffic for one of their names."""
    network = _find_network(owner, attachment.target)
    if network is None:
        return
    present: set[str] = set()
    if owner.owns(network.spec.labels):
        has_containers = any(other.network_id == network.id for other in owner.view.all(Attachment))
        if not has_containers and not any(_find_attachments(other.spec, network) for other in owner.other_services):
            return
        # Not those of revisions, which may have aliases that were never in effect.
        for spec in (stored.spec for stored in owner.view.all(Service) if owner.owns(stored.spec.labels)):
            for own in _find_attachments(spec, network):
                present |= {*own.aliases, spec.task_template.container_spec.hostname}
    for alias in attachment.aliases:
        if "{{" in FIXED_PLACEHOLDER.sub("", alias):
            yield ungrantable_need(f"the host name {alias} on the shared network {network.spec.name}")
        elif alias not in present and any(needs_of_service(owner, alias)):
            yield Need(f"alias:{network.spec.name}:{alias}")


def _find_network(owner: Ownership, target: str) -> SwarmNetwork | None:
    return owner.view.get(SwarmNetwork, target) or owner.view.network_named(target)


def _find_attachments(spec: ServiceSpec, network: SwarmNetwork) -> list[NetworkAttachmentConfig]:
    return [attachment for attachment in spec.task_template.networks if attachment.target == network.id]
