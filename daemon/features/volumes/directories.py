"""Refuses a failover, a restore or an adoption after which a service would start on an empty directory. Pure."""

from collections.abc import Mapping, Sequence

from api.errors import Conflict
from api.types.volumepeers import VolumeInfo
from manager.store.view import View


def require_files(
    view: View, target: str, needed: Mapping[str, tuple[str, str]], filled: Mapping[str, Sequence[VolumeInfo]]
) -> None:
    """`needed`: from `locations.directories_left_behind`. `filled`: for each node that has responded, those of the
    directories that have files. Raises Conflict."""
    paths = {node_id: {directory.name for directory in infos} for node_id, infos in filled.items()}
    for path, (service, origin) in sorted(needed.items()):
        is_known_empty = origin in paths and path not in paths[origin]
        if path in paths.get(target, ()) or is_known_empty:
            continue
        name = view.node_name(target)
        others = sorted(view.node_name(node_id) for node_id, node_paths in paths.items() if path in node_paths)
        elsewhere = f" (it has files on {', '.join(others)})" if others else ""
        raise Conflict(
            f"service {service} had the directory {path} on node {view.node_name(origin)}, and would start without "
            f"its files on node {name}. Copy the directory to the same path on {name}{elsewhere}. To go on without "
            "that data, pass --allow-empty-volumes"
        )
