"""What the nodes must be asked before a deployment, and their responses as the plan needs them. Pure."""

from collections.abc import Mapping, Sequence

from api.types.dataplan import DataRequest
from api.types.objects import Node, Service
from api.types.volumepeers import VolumeInfo
from api.types.volumesets import VolumeSet
from api.types.volumeviews import SwarmVolume
from daemon.features.volumes import listing
from manager.data.places import is_path, name_for_slot, places_of, replicas_of, slots_of
from manager.data.plan import members, paths
from manager.data.plan.state import Plan, Survey
from manager.store.view import View


def places_to_survey(view: View, stack: str, request: DataRequest) -> tuple[list[str], list[str]]:
    """Return the volumes and directories, and the subdirectories of volumes.

    Those of the deployment come first. The other services' directories may be the same under another name.
    """
    plan = Plan(view, Survey(), stack, request)
    own = [(place.name, service.replicas) for service in plan.services for place in service.places]
    own += [(mount.place, record.replicas) for record in plan.records.values() for mount in record.mounts]
    if not own:
        return [], []
    subdirectories = paths.subdirectories_to_survey(plan)
    others = [(place.name, replicas_of(other.spec)) for other in view.all(Service) for place in places_of(other.spec)]
    names = [name_for_slot(name, slot) for name, replicas in own for slot in slots_of(replicas)]
    # The members of a replicated service need not have the lowest numbers.
    numbers = {slot for service in plan.services for slot in service.sets}
    numbers.update(slot for name in plan.records for slot in members.list_current_slots(plan, name))
    names += [name_for_slot(name, slot) for name, _ in own for slot in sorted(numbers)]
    names += filter(is_path, subdirectories)
    names += [name_for_slot(name, slot) for name, replicas in others if is_path(name) for slot in slots_of(replicas)]
    return list(dict.fromkeys(names)), [name for name in subdirectories if not is_path(name) and "\0" not in name]


def directory_rows(view: View, inventories: Mapping[str, Sequence[VolumeInfo]]) -> list[SwarmVolume]:
    return [
        SwarmVolume(name=info.name, node_id=node_id, node=view.node_name(node_id), driver=info.driver, path=info.path)
        for node_id, directories in sorted(inventories.items())
        for info in directories
    ]


def build_survey(
    view: View, volumes: Mapping[str, Sequence[VolumeInfo]], directories: Mapping[str, Sequence[VolumeInfo]] | None
) -> Survey:
    """Both by node, for those that have responded. `directories`: None if none were asked for."""
    outdated = set()
    for volume_set in view.all(VolumeSet):
        outdated |= {(copy.node_id, copy.name) for copy in volume_set.other_copies}
        outdated |= {(old.node_id, name) for old, name in listing.old_copies(volume_set)}
    rows = [row for row in listing.list_volumes(view, volumes) if (row.node_id, row.name) not in outdated]
    rows = [row for row in rows if row.driver != "bind"]  # only the nodes know whether a path has files
    responded = volumes.keys() & (volumes if directories is None else directories).keys()
    silent = [node.id for node in view.all(Node) if node.id not in responded]
    return Survey([*rows, *directory_rows(view, directories or {})], silent)


def with_subdirectories(survey: Survey, rows: Sequence[SwarmVolume]) -> Survey:
    """Add the subdirectories that have files."""
    return survey._replace(copies=[*survey.copies, *rows])
