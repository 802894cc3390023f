"""How a user returns to the data that a failover, a restore or an adoption has replaced. Pure."""

from collections.abc import Mapping

from api.rules.volumes.volumenames import old_copy_name
from api.types.objects import Node, NodeState
from api.types.volumesets import TransferKind, VolumeSet
from manager.data.membership import services_of
from manager.data.volumesets import arguments_for
from manager.labels.definitions import is_replicated
from manager.labels.volumelabels import volume_names
from manager.replication import membersets
from manager.store.view import View


def describe_adoption(view: View, volume_set: VolumeSet, node_id: str, copies: Mapping[str, str]) -> str:
    """The commands that make a node's copies the current data. Empty if no service of the set mounts all of them.

    Args:
        copies: by the name of a volume, that of its copy.
    """
    for service, slot in services_of(view, volume_set):
        # A node takes only one member.
        residents = [one.volume_set for one in membersets.find(view, service).values()]
        adopter = next((one for one in residents if (one.node_id, set(one.volumes)) == (node_id, set(copies))), None)
        if adopter is None and not set(copies) <= set(volume_names(service, slot)):
            continue
        command = f"shoal volume adopt {arguments_for(adopter or volume_set, service)} {view.node_name(node_id)}"
        command += "".join(f" --copy {copy}" for copy in copies.values())
        if is_replicated(service.spec.labels):
            return f"shoal scale {service.spec.name}=0, then {command}, and scale it up again"
        return command
    return ""


def replaced_copies(volume_set: VolumeSet) -> dict[str, str]:
    """By the name of each volume that the set's transfer replaces, the name under which its node keeps it."""
    transfer = volume_set.transfer
    assert transfer is not None
    names = transfer.restored if transfer.target == volume_set.node_id else volume_set.volumes
    existing = volume_set.identities.keys() - volume_set.missing.keys()
    return {name: old_copy_name(name, transfer.generation) for name in sorted(existing.intersection(names))}


def describe_way_back(view: View, volume_set: VolumeSet) -> str:
    """For the set's transfer. Empty for a move, which replaces nothing."""
    assert volume_set.transfer is not None
    if volume_set.transfer.kind is TransferKind.MOVE:
        return ""
    way_back = _describe_return_to_source(view, volume_set)
    # The restore of a member sets the volumes of all others aside, and one of those may have the newest data.
    if volume_set.membership is not None and any(not old.set_aside for old in volume_set.old_copies):
        return f"The other members' data is set aside, and shoal alerts names those copies. {way_back}"
    return way_back


def _describe_return_to_source(view: View, volume_set: VolumeSet) -> str:
    source, node = view.get(Node, volume_set.node_id), view.node_name(volume_set.node_id)
    if source is None:
        return "There is no way back to the replaced data, because its node has left the swarm"
    if not (copies := replaced_copies(volume_set)):
        return "No earlier data is known to return to. If a volume is set aside, shoal volume ls lists it"
    if not (commands := describe_adoption(view, volume_set, volume_set.node_id, copies)):
        return (
            f"To return to the replaced data, run shoal volume adopt SERVICE {node} for a service that mounts it. "
            f"Node {node} keeps "
            f"it as {', '.join(copies.values())}"
        )
    condition = "" if source.status.state is NodeState.READY else f" once {node} is back"
    return f"To return to the replaced data{condition}, without the writes since: {commands}"
