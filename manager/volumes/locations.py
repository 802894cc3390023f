"""Keeps locations and their services with a volume that changes its node. Pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from api.rules.specs import templates
from api.rules.specs.specparts import constraints_of, with_constraints
from api.types.labels import STACK_LABEL
from api.types.mountsharing import is_system_path, place_of, written_directories
from api.types.objects import Node, Service, Task, TaskState
from api.types.stacks import StackRevision
from api.types.swarm import Mount, ServiceSpec, TaskSpec
from api.types.volumelocations import LOCATION_LABEL, NODE_IS, DataLocation
from api.types.volumesets import VolumeSet
from manager.data.locations import location_of
from manager.data.membership import may_run, services_of
from manager.labels.definitions import stays_with_data
from manager.labels.volumelabels import volume_names
from manager.orchestrator.restart import runs_once
from manager.spec.specequal import specs_equal
from manager.store.view import View
from manager.updates import revisions


def follow_moved_set(view: View, source: str, volume_set: VolumeSet, now: int) -> Iterator[DataLocation | Service]:
    """What changes in the same transaction when a set's current copy has left the node `source`."""
    members = [location_of(view, service.spec.labels) for service, _ in services_of(view, volume_set)]
    for location in view.all(DataLocation):
        if location.removed is not None:
            continue
        is_member = location in members
        left_source = location.node_id == source and (is_member or location.name in volume_set.volumes)
        # A restore for a service that has never started makes a new set, which had no node before.
        was_lost = is_member and (view.get(Node, location.node_id) is None or not source)
        if location.node_id != volume_set.node_id and (left_source or was_lost):
            yield replace(location, node_id=volume_set.node_id)
    for service in find_constrained_services(view, volume_set, source):
        spec = _move_constraint(service.spec, source, volume_set.node_id)
        previous = service.previous_spec and _move_constraint(service.previous_spec, source, volume_set.node_id)
        yield replace(revisions.apply_update(view, service, spec, now), previous_spec=previous)


def find_constrained_services(view: View, volume_set: VolumeSet, source: str) -> Iterator[Service]:
    """The services whose constraint changes when the set's current copy leaves the node `source`."""
    for service in view.all(Service):
        uses_volumes = not set(volume_names(service, 1)).isdisjoint(volume_set.volumes)
        is_migration = service.spec.mode.is_job and service.schedule is None  # an update would run it again
        if uses_volumes and not is_migration and has_earlier_constraint(view, service, source):
            yield service


def has_earlier_constraint(view: View, service: Service, node_id: str) -> bool:
    """Whether `shoal deploy` of 0.3.1 has constrained the service to its volumes' node. The next deployment replaces
    that constraint by a location. Until then it must not prevent a standby copy, a failover or a restore."""
    template = service.spec.task_template
    if template.placement is None or template.placement.constraints[-1:] != [NODE_IS + node_id]:
        return False
    is_upgraded = bool(service.slots) and all(slot.upgraded for slot in service.slots.values())
    if LOCATION_LABEL in service.spec.labels or is_upgraded:
        return False  # later deployments add no constraint, so it is the user's
    binds = (mount.source for mount in template.container_spec.mounts if mount.type == "bind")
    if view.get(Node, node_id) is not None and not all(map(is_system_path, binds)):
        return False  # the constraint may be for a directory, which no other node has
    stack = service.spec.labels.get(STACK_LABEL)
    return any(revision.stack == stack for revision in view.all(StackRevision))  # only `shoal deploy` records them


def without_node(template: TaskSpec, node_id: str) -> TaskSpec:
    """The template without its constraint for this node."""
    if template.placement is None:
        return template
    constraints = [text for text in template.placement.constraints if text != NODE_IS + node_id]
    return replace(template, placement=replace(template.placement, constraints=constraints))


def _move_constraint(spec: ServiceSpec, source: str, target: str) -> ServiceSpec:
    if spec.task_template.placement is None:
        return spec
    constraints = [NODE_IS + target if text == NODE_IS + source else text for text in constraints_of(spec)]
    return with_constraints(spec, constraints)


def directories_left_behind(view: View, volume_set: VolumeSet, target: str) -> dict[str, tuple[str, str]]:
    """The directories of the services that go with the set's volumes to the node `target`. By path: the service that
    writes to it, and the node on which it has done so. Of a service that has no location and belongs to no
    stack, none count: it keeps Docker's behavior."""
    stored = view.get(VolumeSet, volume_set.id)
    source = stored.node_id if stored is not None else ""
    changes = follow_moved_set(view, source, replace(volume_set, node_id=target), 0)
    moved = {change.id for change in changes if isinstance(change, DataLocation)}
    members = {service.id for service, _ in services_of(view, volume_set)}
    directories = {}
    for service in view.all(Service):
        location = location_of(view, service.spec.labels)
        if location is None and STACK_LABEL not in service.spec.labels:
            continue
        if location is not None and location.id in moved:
            origin = location.node_id
        elif service.id in members and source not in ("", target):
            origin = source
        else:
            continue
        slots = [member.slot for member in volume_set.members if member.service == service.spec.name]
        for mount in _data_directories(service.spec, is_located=location is not None):
            for slot in slots or [1]:
                known = templates.make_context(service_name=service.spec.name, labels=service.spec.labels, slot=slot)
                directories[templates.expand(place_of(mount), known, "volume")] = (service.spec.name, origin)
    return directories


def _data_directories(spec: ServiceSpec, *, is_located: bool) -> Iterator[Mount]:
    for mount in written_directories(spec.task_template.container_spec.mounts):
        is_created = mount.bind_options is not None and mount.bind_options.create_mountpoint
        # Otherwise a node rejects the task until a user has created the directory, which is the choice to use it.
        if (is_created or is_located) and mount.source.startswith("/"):
            yield mount


def needed_directory(view: View, volume_set: VolumeSet) -> str:
    """Why a directory of the set's node keeps its volumes there; empty if none does."""
    for service, _ in services_of(view, volume_set):
        location = location_of(view, service.spec.labels)
        if location is not None and location.name.startswith("/") and view.get(Node, location.node_id) is not None:
            return f"service {service.spec.name} would start there without its files in {location.place}"
    return ""


def find_misplaced_tasks(view: View, service: Service) -> list[Task]:
    """The tasks that have to stop because the data that they share is on another node. A transfer stops only the tasks
    of its members, which a service that only reads a volume is not."""
    location = location_of(view, service.spec.labels)
    if location is None or not location.shared or stays_with_data(service.spec.labels) or service.spec.mode.is_job:
        return []
    return [
        replace(task, desired_state=TaskState.SHUTDOWN)
        for task in view.tasks_of_service(service.id)
        if task.slot
        and task.desired_state <= TaskState.RUNNING
        and may_run(task)
        and task.node_id != location.node_id
        and not runs_once(task)
        and specs_equal(task.spec, service.spec.task_template)  # an update replaces the others, at its own pace
    ]
