"""Which nodes have the data that the services of a deployment need. Pure."""

from collections.abc import Collection, Iterable, Sequence

from api.rules.specs import constraints
from api.rules.specs.specparts import constraints_of
from api.types.datarecords import SLOT, RecordedMount
from api.types.labels import SCHEDULE
from api.types.mountsharing import is_local_volume
from api.types.objects import Node
from api.types.swarm import ServiceSpec
from api.types.volumelocations import DataLocation, Location, location_id
from api.types.volumeviews import SwarmVolume
from manager.data.locations import location_of
from manager.data.places import describe_place, is_path, name_for_slot
from manager.data.plan.state import Plan, Planned


def as_location(stored: DataLocation) -> Location:
    return Location(name=stored.name, service=stored.service, node_id=stored.node_id, shared=stored.shared)


def find_allowed_nodes(plan: Plan, group: Iterable[Planned]) -> set[str]:
    """The nodes that meet the constraints of all these services."""
    return nodes_for_specs(plan, (service.spec for service in group))


def nodes_for_specs(plan: Plan, specs: Iterable[ServiceSpec]) -> set[str]:
    wanted = constraints.parse(text for spec in specs for text in constraints_of(spec))
    return {node.id for node in plan.view.all(Node) if constraints.are_satisfied(wanted, node)}


def local_volumes_of(service: Planned) -> list[str]:
    """The local ones of all its replicas, also those that it only reads."""
    places = [place for place in service.places if is_local_volume(place.mount) and not is_path(place.name)]
    return sorted({name_for_slot(place.name, slot) for place in places for slot in service.slots})


def host_directories_of(service: Planned, *, read_only: bool = False) -> list[str]:
    """The paths of a node that it writes to, or that it only reads. Those of the project do not count."""
    places = [place for place in service.places if place.mount.read_only == read_only and is_path(place.name)]
    return [place.name for place in places if place.name not in service.given.project_paths]


def has_run_with(service: Planned, name: str) -> bool:
    return bool(service.homes) and name in service.earlier_places


def nodes_with_volume(plan: Plan, name: str, group: Sequence[Planned]) -> set[str]:
    """A copy that is in use counts before the others."""
    others = (other for other in plan.with_members if other not in group)
    of_members = [member.volume_set for other in others for member in other.sets.values()]
    if nodes := {volume_set.node_id for volume_set in of_members if name in volume_set.volumes}:
        return nodes  # a sidecar may run beside any member
    rows = [row for row in plan.copies_of(name) if plan.view.get(Node, row.node_id) is not None]
    names = {service.name for service in group}
    own = [row for row in rows if not names.isdisjoint(_services_of_slots(row.slots))]
    chosen = own or [row for row in rows if row.slots] or [row for row in rows if row.current] or rows
    # A replica that was scaled away has left a copy too. The file's constraints may still choose that one.
    inherited = [row for row in chosen if any(inherited_slots(plan, row, service) for service in group)]
    if inherited and {row.node_id for row in inherited} <= find_allowed_nodes(plan, group):
        chosen = [
            row for row in chosen if row in inherited or not row.owners or _has_remaining_service(plan, row.slots)
        ]
    if unused := [row.node_id for row in rows if row not in chosen and not row.slots]:
        plan.warn(
            group[0],
            f"volume {name} also exists on {plan.node_names(unused)}, where no service uses it",
            is_standing=True,
        )
    return {row.node_id for row in chosen} or silent_nodes(plan, name)


def inherited_slots(plan: Plan, row: SwarmVolume, service: Planned) -> set[int]:
    """The replicas of this service that take the copy over from a removed one."""
    if _has_remaining_service(plan, row.owners):
        return set()
    return {int(owner.rpartition(".")[2]) for owner in row.owners} & set(service.slots)


def _services_of_slots(slots: Iterable[str]) -> set[str]:
    return {slot.partition(".")[0] for slot in slots}


def _has_remaining_service(plan: Plan, slots: Iterable[str]) -> bool:
    return any(plan.view.service_named(name) and name not in plan.request.removed for name in _services_of_slots(slots))


def nodes_with_files(plan: Plan, path: str) -> set[str]:
    """A node on which the stack has used the directory counts before the others."""
    filled, recorded = {row.node_id for row in plan.copies_of(path)}, recorded_nodes(plan, path)
    return filled & recorded or filled or silent_nodes(plan, path)


def recorded_nodes(plan: Plan, place: str) -> set[str]:
    """Where the stack's services have had it, also those that were removed. Such a node may have left the swarm."""
    location = plan.view.get(DataLocation, location_id(plan.stack, place))
    nodes = {location.node_id} if location is not None and is_path(place) else set()
    for name in plan.owners_of(place):
        if (service := plan.view.service_named(name)) is not None:
            nodes.update(plan.homes_of(service, 1), (slot.home for slot in service.slots.values()))
            if (location := location_of(plan.view, service.spec.labels)) is not None:
                nodes.add(location.node_id)
        elif name in plan.removed:
            nodes.add(plan.removed[name].node_id)
    return nodes - {""}


def silent_nodes(plan: Plan, place: str) -> set[str]:
    """For data that no responding node has. It is new, unless a record says that it is on a node which is silent."""
    return recorded_nodes(plan, place) & set(plan.survey.silent) if plan.survey.silent else set()


def may_have_data(plan: Plan, place: str) -> bool:
    """Return False only for data that is known to be empty, and to stay so until the deployment begins."""
    return plan.has_data(place) or bool(silent_nodes(plan, place)) or plan.identity(place) in plan.written_by_jobs


def is_job(plan: Plan, name: str) -> bool:
    """A job fills a volume for the user. Any other service has its own data there, even if it now leaves the file.
    So has a scheduled job, such as one that makes dumps."""
    spec = plan.earlier_spec(name)
    return spec is not None and spec.mode.is_job and SCHEDULE not in spec.labels


def describe_emptiness(plan: Plan, old: str) -> str:
    """Complete a sentence about the place that would replace `old`, and has no data on any node that has responded."""
    if silent_nodes(plan, old) and not plan.has_data(old):
        return "may be empty, because the node with its data did not respond"
    return "is empty"


def advise_keeping_mount(plan: Plan, earlier: RecordedMount) -> str:
    """Return the advice for a service that would no longer have this mount."""
    if plan.request.is_rollback:
        return (
            "To keep the data, deploy the earlier version from a Compose file that mounts "
            f"{describe_place(earlier.place)}"
        )
    if earlier.is_anonymous:
        return (
            f"To keep the data, mount an external volume with name: {quote_for_yaml(earlier.place)} at {earlier.target}"
        )
    return f"To keep the data, mount {describe_place(earlier.place)} at {earlier.target} again"


def advise_choosing_predecessor(candidates: Iterable[tuple[str, RecordedMount]]) -> str:
    """Return the advice for a service that may continue any of these services, each with its mount."""
    options = " or ".join(f"{describe_place(mount.place)} of {name}" for name, mount in candidates)
    return (
        f"To keep the data, choose which data this service continues, and mount that by its full name: {options}. "
        "Give each of these to only one service"
    )


def quote_for_yaml(name: str) -> str:
    """YAML needs quotes around a template."""
    return f'"{name}"' if SLOT in name else name


def is_only_in_history(plan: Plan, place: str) -> bool:
    """Whether an earlier release has removed its service, and so left no record of the node."""
    owners = plan.owners_of(place)
    return bool(owners) and not any(name in plan.removed or plan.view.service_named(name) for name in owners)


def find_own_directories(service: Planned) -> list[str]:
    """Return those that it needs on another node: the project's, and those that it writes to or has written to."""
    return [
        *host_directories_of(service),
        *sorted(filter(is_path, service.read_only_data)),
        *service.given.project_paths,
    ]


def has_directories_of(plan: Plan, service: Planned, home: str, nodes: Collection[str]) -> set[str]:
    """Those of `nodes` that have files in each directory in which the service has files on `home`."""
    remaining = set(nodes)
    for path in find_own_directories(service):
        filled = {row.node_id for row in plan.copies_of(path)}
        # Nodes do not expand a template.
        if home in filled or home in plan.survey.silent or "{{" in path:
            remaining &= filled
    return remaining
