"""The restored copies that `shoal run --volume` mounts. Pure.

A node creates a volume that it lacks. On another node than its own, a copy would therefore look like an empty backup.
"""

import posixpath
import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final

from api.errors import InvalidArgument, NotFound, Unavailable
from api.types.swarm import Mount, ServiceSpec, VolumeOptions
from api.types.volumeviews import SwarmVolume, SwarmVolumes

DIRECTORY: Final = "/restored"


def parse_mounts(texts: Sequence[str], service: ServiceSpec) -> list[Mount]:
    """Raises InvalidArgument."""
    taken = [mount.target for mount in service.task_template.container_spec.mounts]
    mounts = []
    for text in texts:
        name, _, path = text.removesuffix(":ro").partition(":")
        if not name or not path.startswith("/") or ":" in path or not posixpath.normpath(path).strip("/"):
            raise InvalidArgument(f"invalid --volume {text!r} (example: shop_data.restored-TIME:{DIRECTORY})")
        target = PurePosixPath("/", posixpath.normpath(path).lstrip("/"))
        # One mount would hide the other's files, or leave its mount point among them.
        for other in map(PurePosixPath, taken):
            if target.is_relative_to(other) or other.is_relative_to(target):
                raise InvalidArgument(f"{target} overlaps the mount at {other}: choose another path for {name}")
        taken.append(str(target))
        # An empty copy must not get the image's files.
        options = VolumeOptions(no_copy=True)
        mounts.append(
            Mount(
                type="volume", source=name, target=str(target), read_only=text.endswith(":ro"), volume_options=options
            )
        )
    return mounts


def choose_node(
    names: Iterable[str], listing: SwarmVolumes, service: str, related: set[str], nodes: Mapping[str, str]
) -> str:
    """Return the ID of a node that has all these copies.

    Args:
        related: the services whose copies `service` may mount.
        nodes: by ID, the names of the nodes on which the command can run, the best first. Empty: any node.
    """
    for name in names:
        copies = _find_copies(name, listing, service, related)
        having = {copy.node_id: copy.node for copy in copies}
        if nodes and having.keys().isdisjoint(nodes):
            copy, node = copies[0], next(iter(nodes.values()))
            restore = ["shoal", "volume", "restore", copy.copy_of, "--snapshot", copy.snapshot, "--node", node]
            raise InvalidArgument(
                f"{name} is on node {copy.node}, but the command has to run on {node}. To get a copy there, run: "
                f"{shlex.join(restore)}"
            )
        nodes = {node_id: node for node_id, node in (nodes or having).items() if node_id in having}
    return next(iter(nodes))


def _find_copies(name: str, listing: SwarmVolumes, service: str, related: set[str]) -> list[SwarmVolume]:
    rows = [row for row in listing.volumes if row.name == name]
    if not rows and listing.warnings:
        raise Unavailable(f"cannot find the volume {name}: {'; '.join(listing.warnings)}")
    hint = f"shoal volume restore {service} makes a copy, and prints its name"
    if not rows:
        raise NotFound(f"no node has a volume {name}. {hint}")
    # A service may have been given the copy as its data since.
    copies = [row for row in rows if row.copy_of in related and not row.slots and not row.current]
    if not copies:
        raise InvalidArgument(
            f"--volume takes only an unused copy that was restored for {service} or its stack, and {name} is none. "
            f"{hint}"
        )
    return copies


def format_command(service: str, copies: Sequence[str]) -> str:
    """The command that opens a shell beside these copies."""
    words = ["shoal", "run"]
    for name in copies:
        path = DIRECTORY if len(copies) == 1 else f"{DIRECTORY}/{name.partition('.restored-')[0]}"
        words += ["--volume", f"{name}:{path}"]
    return shlex.join([*words, "--entrypoint", "sh", service])
