"""A further replica is a second writer on the same node, and gets other data on another one. Pure.

Either needs the user's word, in a deployment, a rollback and `shoal scale` alike.
"""

from typing import Final

from msgspec.structs import replace

from api.types.dataplan import RefusalCode
from api.types.datarecords import SLOT, DataRecord
from api.types.labels import SCHEDULE
from api.types.mountsharing import is_adopted, is_anonymous
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL, Location
from manager.data.places import Place, describe_place, is_path, mounted_places, name_for_slot, replicas_of
from manager.data.plan import copies
from manager.data.plan.state import Plan, Planned
from manager.data.replicas import allows_sharing, replicas_may_share
from manager.data.writers import Writer, keeps_writing, lacks_consent_to_share, was_declared_single
from manager.labels import disposable
from manager.labels.definitions import is_replicated, stays_with_data

_KEEP_ONE: Final = "A database needs one replica"


def established_count(plan: Plan, service: Planned) -> int:
    """Return how many replicas the service's data is known to have. New data has as many as the service asks for."""
    if service.before is None or not service.homes:
        owners = [record for place in _written_local_places(service) for record in plan.records_with(place.name)]
        counts = [record.replicas for record in owners]
        if service.before is not None:  # it has not run, but may have taken the data over at scale 0
            counts += [service.record.replicas, replicas_of(service.before.spec)]
        is_new = not any(copies.may_have_data(plan, name) for name in _written_place_names(service))
        return service.replicas if is_new or not counts else max(1, *counts)
    slots = list(service.before.slots.values())
    first_created = min((slot.created_at for slot in slots), default=0)
    created_together = sum(slot.created_at == first_created for slot in slots)
    # At scale 0, the replicas that were stopped last may return.
    last_removed = max((slot.removed_at for slot in slots), default=0)
    running = replicas_of(service.before.spec) or sum(slot.removed_at == last_removed for slot in slots)
    return max(1, running, created_together, service.record.replicas)


def may_share(plan: Plan, service: Planned) -> bool:
    if established_count(plan, service) == 1:
        # A plain `docker` command may once have scaled a single server, which is no consent.
        return replicas_may_share(_without_outdated_consent(plan, service), DataRecord(), ())
    return replicas_may_share(service.spec, service.record, service.homes)


def _without_outdated_consent(plan: Plan, service: Planned) -> ServiceSpec:
    """Return the spec without a sharing label that only a revision has, because releases up to 0.5.0 added it."""
    if not plan.request.is_rollback or plan.request.is_restore:
        return service.spec
    owners = [name for place in _written_local_places(service) for name in plan.owners_of(place.name)]
    names = [service.name] if service.before is not None else owners
    if any(allows_sharing(present.spec) for present in filter(None, map(plan.view.service_named, names))):
        return service.spec
    labels = {name: value for name, value in service.spec.labels.items() if name != SHARE_LABEL}
    return replace(service.spec, labels=labels)


def check(plan: Plan, service: Planned, location: Location | None) -> None:
    """`location`: the one that the service has after the command."""
    if service.spec.mode.replicated is None or service.replicas < 2:
        return
    if is_replicated(service.spec.labels):
        return  # the label is the user's word, and gives each replica a node of its own
    common = [place for place in _written_local_places(service) if ".Task." not in place.mount.source]
    volumes = [place for place in common if place.mount.type == "volume"]
    nodes = copies.find_allowed_nodes(plan, [service])
    is_together = len(nodes) < 2 or (location is not None and location.shared)
    refusals = len(plan.result.refusals)
    # `--atomic` returns to the count that has just run, and the tasks of a schedule end by themselves.
    is_exempt = plan.request.is_restore or SCHEDULE in service.spec.labels
    if service.replicas > established_count(plan, service) and not is_exempt:
        if is_together:
            _check_second_writer(plan, service, common)
        # A new replica does not wait for volumes that have yet to move to its node.
        is_elsewhere = not is_together or not nodes.issuperset(service.homes)
        if is_elsewhere and service.before is not None and stays_with_data(service.spec.labels):
            _check_other_nodes(plan, service, [*common, *_find_read_only_data(service)])
        _check_anonymous_volumes(plan, service)
    if plan.request.counts and not is_exempt and len(plan.result.refusals) == refusals:
        _check_scaled_writers(plan, service, common, 1 if is_together else len(nodes))
    if volumes and not is_together and len(plan.result.refusals) == refusals:
        text = f"each node has its own volume {volumes[0].mount.source}"
        if may_share(plan, service):
            text += ". To share it, constrain the replicas to one node"
        plan.warn(service, text, is_standing=True)


def _written_local_places(service: Planned) -> list[Place]:
    return [place for place in service.places if place.is_local and not place.mount.read_only]


def _find_read_only_data(service: Planned) -> list[Place]:
    """Return the places that the service has written, and that all its replicas would now only read."""
    places = [place for place in service.places if place.mount.read_only and ".Task." not in place.mount.source]
    written = service.read_only_data | {mount.place for mount in service.record.mounts}
    return [place for place in places if place.name in written]


def _written_place_names(service: Planned) -> list[str]:
    return [name_for_slot(place.name, 1) for place in _written_local_places(service)]


def _check_second_writer(plan: Plan, service: Planned, places: list[Place]) -> None:
    guarded = [place for place in places if place.is_guarded and not is_adopted(place.mount)]
    if guarded and not may_share(plan, service):
        _refuse_second_writer(plan, service, guarded[0])


def _check_scaled_writers(plan: Plan, service: Planned, places: list[Place], nodes: int) -> None:
    """A count in a file declares that the program runs in several replicas, and `shoal scale` does not. So it must not
    cause the fault `two-writers`, nor end any data's single writer. `nodes`: over how many the replicas spread."""
    placement = service.spec.task_template.placement
    is_one_per_node = service.replicas <= nodes or (placement is not None and placement.max_replicas == 1)
    if is_one_per_node or service.before is None or service.replicas <= replicas_of(service.before.spec):
        return
    servers = list(filter(keeps_writing, plan.others))
    # A database is as easy to corrupt if a `docker` command has created it.
    is_single = lacks_consent_to_share if established_count(plan, service) == 1 else was_declared_single
    for place in places:
        if not is_adopted(place.mount) and is_single(Writer(service.spec, service.record, place), servers):
            _refuse_second_writer(plan, service, place)
            return


def _advise_label(plan: Plan, service: Planned) -> str:
    if plan.request.counts and not service.record.is_from_file:  # it has no file that could get the label
        return f"run docker service update --label-add {SHARE_LABEL}=true {service.name}"
    return f'set the label {SHARE_LABEL}: "true"'


def _refuse_second_writer(plan: Plan, service: Planned, place: Place) -> None:
    # The revision of a rollback cannot get the label.
    advice = "deploy that version from a file, and " if plan.request.is_rollback else ""
    text = f"all its replicas would write to {describe_place(place.name)}, which has had one writer so far"
    plan.refuse(
        service,
        RefusalCode.SECOND_WRITER,
        f"{text}. {_KEEP_ONE}. If the program supports several writers, {advice}{_advise_label(plan, service)}",
    )


def _check_other_nodes(plan: Plan, service: Planned, places: list[Place]) -> None:
    if established_count(plan, service) > 1 and len(set(service.homes)) > 1:
        return  # each node has its own copy already
    # An unguarded directory on several nodes is usually for logs, or is shared storage.
    # But a volume that this very edit adds does not take the guard from the directory that has had the data so far.
    earlier = service.before.spec.task_template.container_spec.mounts if service.before is not None else []
    guarded = {place.name for place in mounted_places(service.name, service.spec.labels, earlier) if place.is_guarded}
    places = [place for place in places if place.is_guarded or place.name in guarded or place.mount.type == "volume"]
    places = [place for place in places if not disposable.covers_path(service.spec.labels, place.target)]
    names = [place.name for place in places if not is_adopted(place.mount) and copies.may_have_data(plan, place.name)]
    if not names:
        return
    homes = service.homes[:1] or copies.nodes_with_files(plan, names[0])
    text = f"{describe_place(names[0])} is on {plan.node_names(homes)}, and new replicas may run on other nodes"
    sharing = "If the program supports several writers, constrain the service to that node"
    if not may_share(plan, service):
        sharing += f", and {_advise_label(plan, service)}"
    remedies = [_KEEP_ONE, sharing]
    if not is_path(names[0]):
        remedies.append(f"For a volume per replica, put {SLOT} into its name")
    plan.refuse_unless_allowed([service], text, *remedies, places=names)


def _check_anonymous_volumes(plan: Plan, service: Planned) -> None:
    """As under Compose, each replica has its own. Most are caches, so only a guard makes that a risk."""
    for place in _written_local_places(service):
        name = name_for_slot(place.name, 1)
        if disposable.covers_path(service.spec.labels, place.target):
            continue
        if is_adopted(place.mount) and service.before is not None:
            text = f"volume {name} has {place.target} of the first replica, so new replicas need other nodes"
            text += ", and start empty there. To share it, mount it as an external volume"
        elif is_anonymous(place.mount) and place.is_guarded and not allows_sharing(service.spec):
            if may_share(plan, service) or not copies.may_have_data(plan, name):
                continue
            text = f"volume {name} has {place.target} of the first replica, and new replicas start empty. {_KEEP_ONE}"
        else:
            continue
        plan.refuse_unless_allowed([service], text, places=[name])
        return
