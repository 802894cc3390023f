"""A global service has no home and no location, so only its constraints keep it with its data. Pure."""

from typing import Final

from msgspec.structs import replace

from api.rules.specs.specparts import constraints_of
from api.rules.volumes.datamounts import is_data
from api.types.labels import PREFER
from manager.data.places import Place, describe_place, is_path
from manager.data.plan import copies
from manager.data.plan.state import Plan, Planned
from manager.labels import disposable
from manager.labels.definitions import volume_policy

_CONSTRAIN: Final = "To keep the data, constrain the service to that node"


def check(plan: Plan, service: Planned) -> None:
    spec = service.spec
    if spec.mode.global_ is None or plan.request.is_restore or volume_policy(spec.labels) == PREFER:
        return
    nodes = copies.find_allowed_nodes(plan, [service])
    targets = {mount.target for mount in service.mounts if not disposable.covers_path(spec.labels, mount.target)}
    for place in service.places:
        # A directory to which the stack has not written belongs to its host.
        is_own = place.target in targets and (not is_path(place.name) or plan.owners_of(place.name))
        if nodes and is_own and (text := _find_objection(plan, service, place, nodes)):
            plan.refuse_unless_allowed([service], text, _CONSTRAIN, places=[place.name])


def _find_objection(plan: Plan, service: Planned, place: Place, nodes: set[str]) -> str:
    """Return why the service must not run on `nodes`; empty if it may."""
    name = place.name
    owners = [service.name] if name in service.earlier_places else plan.owners_of(name)
    specs = list(filter(None, map(plan.earlier_spec, owners)))
    earlier = {node for spec in specs if spec.mode.on_each_node for node in copies.nodes_for_specs(plan, [spec])}
    is_unchanged = any(
        spec.mode.on_each_node and constraints_of(spec) == constraints_of(service.spec) for spec in specs
    )
    if is_unchanged or earlier & nodes:
        return ""  # each node has its own data already, so nodes may be added and removed
    recorded = earlier or copies.recorded_nodes(plan, name)
    filled = {row.node_id for row in plan.copies_of(name) if not row.empty} | recorded.intersection(plan.survey.silent)
    # Users copy a directory between nodes, but a volume of the same name is not known to be a copy.
    holders = filled if is_path(name) else filled & recorded or filled
    where = f"{describe_place(name)} is on {plan.node_names(holders)}"
    if holders and not holders & nodes:
        return f"{where}, which the placement constraints exclude"
    has_one_copy = len(holders) == 1 and is_data(replace(place.mount, read_only=False), service.record.ignored_paths)
    is_successor = any(owner == service.name or not _stays(plan, owner) for owner in owners)
    if has_one_copy and is_successor and nodes - holders:
        return f"{where}, and the tasks on {plan.node_names(nodes - holders)} would start without that data"
    return ""


def _stays(plan: Plan, name: str) -> bool:
    return plan.view.service_named(name) is not None and name not in plan.request.leaving
