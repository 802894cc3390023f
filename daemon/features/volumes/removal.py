"""Whether a user may remove a volume from a node. Pure."""

from api.errors import Conflict
from api.types.objects import Node
from api.types.volumepeers import VolumeInfo
from daemon.features.volumes import listing
from manager.store.view import View


def check_removal(view: View, node: Node, name: str) -> None:
    """Raises Conflict. The node itself refuses a volume that a container has, but only the managers
    know a service that is stopped, at scale 0 or between two tasks."""
    for row in listing.list_volumes(view, {node.id: [VolumeInfo(name=name)]}):
        if (row.node_id, row.name) != (node.id, name):
            continue
        if row.slots:
            raise Conflict(f"volume {name} on {node.shown_name} has the data of {', '.join(row.slots)}")
        if row.named_by:
            raise Conflict(f"volume {name} is mounted by {', '.join(row.named_by)}")
        if row.transfer is not None:
            raise Conflict(f"volume {name} on {node.shown_name} is being copied")
