"""A further replica is a second writer on the same node, and gets other data on another one. Pure.

So it needs the user's word, in a deployment, a rollback and `shoal scale` alike.
"""

from typing import Final

from msgspec.structs import replace

from api.types.dataplan import RefusalCode
from api.types.datarecords import DataRecord
from api.types.labels import DISPOSABLE, PREFER, SCALE, SCHEDULE, VOLUMES
from api.types.mountsharing import is_adopted, is_anonymous
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL, Location
from manager.data.places import Place, describe_place, is_path, name_for_slot, replicas_of
from manager.data.plan import copies
from manager.data.plan.state import Plan, Planned
from manager.data.replicas import allows_sharing, list_common_data, replicas_may_share, shares_one_copy
from manager.labels import disposable
from manager.labels.definitions import is_replicated, stays_with_data

_KEEP_ONE: Final = "A database needs one replica"


def established_count(plan: Plan, service: Planned) -> int:
    """Return how many replicas the service's data is known to have."""
    if service.before is None or not service.homes:
        owners = [record for place in _written_local_places(service) for record in plan.records_with(place.name)]
        counts = [record.replicas for record in owners]
        if service.before is not None:  # it has not run, but may have taken the data over at scale 0
            counts += [service.record.replicas, replicas_of(service.before.spec)]
        return max(1, *counts) if counts else 1
    slots = list(service.before.slots.values())
    first_created = min((slot.created_at for slot in slots), default=0)
    created_together = sum(slot.created_at == first_created for slot in slots)
    # At scale 0, the replicas that were stopped last may return.
    last_removed = max((slot.removed_at for slot in slots), default=0)
    running = replicas_of(service.before.spec) or sum(slot.removed_at == last_removed for slot in slots)
    return max(1, running, created_together, service.record.replicas)


def _may_share(plan: Plan, service: Planned) -> bool:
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
    spec = service.spec
    if spec.mode.replicated is None or is_replicated(spec.labels):
        return  # that label is the user's word, and gives each replica a node of its own
    if plan.request.is_restore or SCHEDULE in spec.labels:
        return  # `--atomic` returns to the count that has just run, and the tasks of a schedule end by themselves
    data = list_common_data(spec, service.record)
    if not allows_sharing(_without_outdated_consent(plan, service)):
        for place in data:
            if _count_writers(service) > _count_earlier_writers(plan, service, place):
                _refuse_second_writer(plan, service, place)
                return
    if service.replicas <= established_count(plan, service):
        return
    nodes = copies.find_allowed_nodes(plan, [service])
    is_together = len(nodes) < 2 or (location is not None and location.shared)
    if shares_one_copy(spec, service.record):
        _check_room_on_one_node(plan, service, data[0])
    # A new replica does not wait for volumes that have yet to move to its node.
    elif service.before is not None and not (is_together and nodes.issuperset(service.homes)):
        _check_other_nodes(plan, service, [*data, *_find_read_only_data(service)])
    _check_anonymous_volumes(plan, service)


def _count_writers(service: Planned) -> int:
    """The autoscaler adds replicas without a plan, so its label counts as the second one."""
    had_autoscaler = service.before is not None and SCALE in service.before.spec.labels
    return max(service.replicas, 2 if SCALE in service.spec.labels and not had_autoscaler else 0)


def _count_earlier_writers(plan: Plan, service: Planned, place: Place) -> int:
    """New data may have one. A project's directory that is checked out elsewhere keeps the writers of its path."""
    is_known = name_for_slot(place.name, 1) in service.earlier_places or bool(plan.records_with(place.name))
    return established_count(plan, service) if is_known or _replaces_directory(service, place) else 1


def _replaces_directory(service: Planned, place: Place) -> bool:
    if service.before is None or not is_path(place.name):
        return False
    earlier = list_common_data(service.before.spec, service.record)
    return any(other.target == place.target and is_path(other.name) for other in earlier)


def _written_local_places(service: Planned) -> list[Place]:
    return [place for place in service.places if place.is_local and not place.mount.read_only]


def _find_read_only_data(service: Planned) -> list[Place]:
    """Return the places that the service has written, and that all its replicas would now only read."""
    places = [place for place in service.places if place.mount.read_only and ".Task." not in place.mount.source]
    written = service.read_only_data | {mount.place for mount in service.record.mounts}
    return [place for place in places if place.name in written]


def _advise_label(plan: Plan, service: Planned, label: str, value: str) -> str:
    if plan.request.counts and not service.record.is_from_file:  # it has no file that could get the label
        return f"run docker service update --label-add {label}={value} {service.name}"
    # The revision of a rollback cannot get the label.
    first = "deploy that version from a file, and " if plan.request.is_rollback else ""
    return f'{first}set the label {label}: "{value}"'


def _refuse_second_writer(plan: Plan, service: Planned, place: Place) -> None:
    remedies = [
        f"If it only reads {place.target}, mount that with :ro",
        f"If the program supports several writers, as for uploads, {_advise_label(plan, service, SHARE_LABEL, 'true')}",
    ]
    if not place.is_labelled:
        remedies.append(f"If the files are a cache or logs, {_advise_label(plan, service, DISPOSABLE, place.target)}")
    text = f"several replicas would write to {describe_place(place.name)}. {_KEEP_ONE}"
    plan.refuse(service, RefusalCode.SECOND_WRITER, text, *remedies)


def _check_room_on_one_node(plan: Plan, service: Planned, place: Place) -> None:
    placement = service.spec.task_template.placement
    if placement is not None and 0 < placement.max_replicas < service.replicas and len(set(service.homes)) < 2:
        plan.refuse(
            service,
            RefusalCode.SECOND_WRITER,
            f"its replicas share {describe_place(place.name)}, so they run on one node",
            "Remove max_replicas_per_node",
            f"If each node mounts the same shared storage there, set the label {VOLUMES}: {PREFER}",
        )


def _check_other_nodes(plan: Plan, service: Planned, places: list[Place]) -> None:
    """For data that no rule keeps its replicas with: that of a `docker` command, and that which they only read."""
    has_copies = established_count(plan, service) > 1 and len(set(service.homes)) > 1
    if has_copies or not stays_with_data(service.spec.labels):
        return
    places = [place for place in places if not disposable.covers_path(service.spec.labels, place.target)]
    names = [place.name for place in places if not is_adopted(place.mount) and copies.may_have_data(plan, place.name)]
    if names:
        homes = service.homes[:1] or copies.nodes_with_files(plan, names[0])
        text = f"{describe_place(names[0])} is on {plan.node_names(homes)}, and new replicas may run on other nodes"
        plan.refuse_unless_allowed([service], text, "Constrain the service to that node", places=names)


def _check_anonymous_volumes(plan: Plan, service: Planned) -> None:
    """As under Compose, each replica has its own. Most are caches, so only a label makes that a risk."""
    for place in _written_local_places(service):
        name = name_for_slot(place.name, 1)
        if disposable.covers_path(service.spec.labels, place.target):
            continue
        if is_adopted(place.mount) and service.before is not None:
            text = f"volume {name} has {place.target} of the first replica, so new replicas need other nodes"
            text += ", and start empty there. To share it, mount it as an external volume"
        elif is_anonymous(place.mount) and place.is_labelled and not allows_sharing(service.spec):
            if _may_share(plan, service) or not copies.may_have_data(plan, name):
                continue
            text = f"volume {name} has {place.target} of the first replica, and new replicas start empty. {_KEEP_ONE}"
        else:
            continue
        plan.refuse_unless_allowed([service], text, places=[name])
        return
