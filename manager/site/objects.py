"""The objects that a restore copies from the old swarm's state into a new swarm. Pure.

The new swarm keeps its own ID, root CA, join tokens and nodes, and gets no record of an old node or task. So the two
swarms can neither reach nor trust each other, and WireGuard, encrypted networks and autolock use the new swarm's keys.
"""

import hashlib
from collections.abc import Iterator

from msgspec.structs import replace

from api.errors import Conflict
from api.rules.labels.publishing import is_address
from api.types.access import ApiClient
from api.types.alerts import AlertReceiver, AlertSettings, Mailbox
from api.types.httpproxy import HttpCertificate, HttpConfig
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.objects import Node, Service, SwarmNetwork, TaskState, WireGuardConfig
from api.types.secret import TYPES
from api.types.stacks import StackRevision
from api.types.values import StackValues
from api.types.volumelocations import DataLocation
from api.types.volumesets import Member, VolumeSet
from manager.labels.backuppolicy import has_backups
from manager.labels.definitions import is_replicated
from manager.migrations.store import Migrator
from manager.site import contents, ingress
from manager.site.successors import Successors
from manager.startup.versions import routed_digest_of
from manager.store.tables import StoreObject
from manager.store.view import View
from manager.updates import revisions


def check_empty(old: View, new: View) -> None:
    """Raises Conflict unless the new swarm can take the old one's objects without losing any of its own."""
    advice = "Restore into a new swarm: shoal node add --new-swarm USER@HOST creates one"
    if new.all(Service) or new.site_backup() is not None:
        raise Conflict(f"this swarm already has services or a site backup. {advice}")
    for network in old.all(SwarmNetwork):
        if not network.spec.ingress and new.network_named(network.spec.name) is not None:
            raise Conflict(f"this swarm already has a network {network.spec.name}. Remove it first")
    for values in old.all(StackValues):
        if new.get(StackValues, values.id) is not None:
            raise Conflict(f"this swarm already stores values of {values.id}. Run shoal env clear --stack {values.id}")
    for kind in TYPES:
        for dependency in old.list_dependencies(kind):
            if new.dependency_named(kind, dependency.spec.name) is not None:
                raise Conflict(f"this swarm already has a {kind} {dependency.spec.name}. Remove it first")


def iter_restore_groups(old: View, new: View, successors: Successors, now: int) -> Iterator[list[StoreObject]]:
    """Each group is one transaction, and comes after the objects to which it refers."""
    for kind in TYPES:
        for dependency in old.list_dependencies(kind):
            yield [dependency]
    # Chosen subnets come first, so that the allocator gives none of them to another network.
    for network in sorted(old.all(SwarmNetwork), key=lambda network: not ingress.chosen_pools([network])):
        if not network.spec.ingress:
            # The allocator chooses again, because an automatic subnet has to avoid the routes of the new hosts.
            yield [SwarmNetwork(id=network.id, spec=network.spec, checks_gateway=network.checks_gateway)]
    for config in old.all(HttpConfig):
        yield [replace(config, constraints=successors.rewrite_constraints(config.constraints))]
    for location in old.all(DataLocation):
        yield [location]
    migrator = Migrator(old, now)
    for stored in contents.restored_services(old):
        service = migrator.migrate_service(stored)
        # Apart from its service, the volumes' loop would drop a set, or make one that does not know the data.
        yield [_restore_service(old, new, service, successors, now), *_restore_volume_sets(old, new, service)]
    for certificate in old.all(HttpCertificate):
        yield [replace(certificate, order=None)]
    for revision in old.all(StackRevision):
        # Whether the restored site works says nothing about a deployment that was under way.
        yield [replace(revision, services=[successors.spec(spec) for spec in revision.services], pending=None)]
    for values in old.all(StackValues):
        yield [values]
    for receiver in old.all(AlertReceiver):
        yield [replace(receiver, mailbox=Mailbox())]
    for settings in old.all(AlertSettings):
        yield [replace(settings, heartbeat_error="")]


def _restore_service(old: View, new: View, service: Service, successors: Successors, now: int) -> Service:
    """As if it had just been created, but with its ID, its published ports and its slots."""
    spec = contents.proven_spec(old, service)
    previous = service.previous_spec if spec == service.spec else None
    created = Service(
        id=service.id,
        spec=successors.spec(spec),
        previous_spec=successors.spec(previous) if previous is not None else None,
        endpoint=replace(service.endpoint, virtual_ips=[]) if service.endpoint is not None else None,
        registry_auth=service.registry_auth,
        logins=service.logins,
        given_logins=service.given_logins,
        slots={number: _restore_slot(slot) for number, slot in contents.kept_slots(service).items()},
        newest_build=service.newest_build,
        served_digest=routed_digest_of(successors.spec(spec)),
        data=service.data,
        stopped_at=service.stopped_at,
    )
    created = revisions.prepare_new_service(new, created, now)
    if created.schedule is None or service.schedule is None:
        return created
    # A new scheduled service runs at once. This one waits for its time.
    schedule = replace(created.schedule, run=None, declared_replicas=service.schedule.declared_replicas)
    return replace(created, schedule=schedule)


def _restore_slot(slot: SlotStatus) -> SlotStatus:
    """Without a backup that was under way, and without the errors and the unused volumes of the old hosts."""
    slot = replace(slot, dropped_volumes={}, left_volumes={}, always_stays=False, empty_start=None)
    status = slot.backup
    if status is None:
        return slot
    backup = BackupStatus(
        since=status.since,
        started_at=status.taken_at or status.since,
        snapshot=status.snapshot,
        taken_at=status.taken_at,
        repository=status.repository,
        repository_id=status.repository_id,
        volumes=status.volumes,
        left_out=status.left_out,
        lacking=status.lacking,
        served_stop=status.served_stop,
    )
    return replace(slot, backup=backup)


def _restore_volume_sets(old: View, new: View, service: Service) -> Iterator[VolumeSet]:
    """They stay on their lost nodes until they are restored. A node that has survived has made its own set."""
    members = {Member(service=service.spec.name, slot=number) for number in contents.kept_slots(service)}
    known = {member for volume_set in new.all(VolumeSet) for member in volume_set.members}
    cluster = new.cluster()
    assert cluster is not None
    for volume_set in old.all(VolumeSet):
        if not members.isdisjoint(volume_set.members) and known.isdisjoint(volume_set.members):
            # With the old ID, the copy on a host of an earlier rehearsal would be adopted as the newer one.
            set_id = hashlib.sha256(f"{cluster.id} {volume_set.id}".encode()).hexdigest()[:25]
            yield replace(
                volume_set,
                id=set_id,
                transfer=None,
                superseded=[],
                outcomes=[],
                blocked="",
                standby=None,
                old_copies=[],
                other_copies=[],
            )


def describe_differences(old: View, new: View, successors: Successors) -> Iterator[str]:
    """A sentence for everything but data that the restored site lacks, or has in another form."""
    yield from _service_notes(old, successors)
    for lost, successor in successors.pairs:
        for name, value in successors.labels().get(successor.id, {}).items():
            if lost.spec.labels.get(name) == value and is_address(value):
                yield f"{successor.shown_name} gets the label {name}={value} of {lost.shown_name}: check the address"
    if any(config.enabled for config in old.all(WireGuardConfig)) and not new.all(WireGuardConfig):
        yield "the old swarm had WireGuard, and this one has not: run shoal wireguard on"
    before, after = old.cluster(), new.cluster()
    if before is not None and after is not None and before.unlock_key and not after.unlock_key:
        yield "the old swarm had autolock, and this one has not: run docker swarm update --autolock=true"
    if before is not None and before.ingress_removed:
        yield "the old swarm had its own ingress network, or none. This swarm keeps the one that it has"
    yield from ingress.describe_overlaps(old, new)
    if clients := sorted(client.id for client in old.all(ApiClient)):
        yield f"the client certificates of {', '.join(clients)} are not restored: issue new ones with shoal access"


def _service_notes(old: View, successors: Successors) -> Iterator[str]:
    restored = {service.id for service in contents.restored_services(old)}
    for service in contents.lasting_services(old):
        name, spec = service.spec.name, contents.proven_spec(old, service)
        if service.id not in restored:
            outcome = "failed" if contents.has_failed(old, service) else "finished"
            yield f"{name} had {outcome}, and is not restored. The next deployment runs it again"
            continue
        if service.stopped_at:
            yield f"{name} was stopped, and stays so until shoal start {name}"
        if TaskState.FAILED in contents.slot_outcomes_if_finished(old, service):
            yield f"{name} had failed, and runs again"
        elif contents.has_finished(old, service):
            yield f"{name} runs again, because another service waits for it"
        if is_replicated(spec.labels) and has_backups(old, service):
            yield f"one member of {name} gets the data. The others start empty after it, and copy it"
        left_out = service.slots.keys() - contents.kept_slots(service).keys()
        for number in sorted(number for number in left_out if service.slots[number].home):
            yield f"the data of {name}.{number}, which was scaled away, is not restored: that replica would start empty"
        if spec != service.spec:
            yield f"{name} gets the spec from before its unfinished update or canary"
        placement = successors.spec(spec).task_template.placement
        if placement is not None and placement != spec.task_template.placement:
            yield f"{name} gets the constraints {', '.join(placement.constraints)}: change them in its file too"


def labelled_nodes(new: View, labels: dict[str, dict[str, str]]) -> list[Node]:
    """The new nodes with the labels that they inherit. A label that a node already has stays."""
    return [
        replace(node, spec=replace(node.spec, labels=labels.get(node.id, {}) | node.spec.labels))
        for node in new.all(Node)
    ]
