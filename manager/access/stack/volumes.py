"""What a spec needs for the volumes that exist on the nodes. The store does not know them all, and a mount gets an
existing volume whatever its own options say. Pure."""

import re
from collections.abc import Iterable, Iterator, Sequence

from api.rules.access.grants import FIXED_PLACEHOLDER, Need
from api.types.labels import CREATE_SUBPATH_LABEL
from api.types.swarm import Mount, VolumeOptions
from api.types.volumeviews import SwarmVolume
from manager.access.stack.ownership import Ownership


def needs_of_existing(owner: Ownership, source: str, rows: Sequence[SwarmVolume]) -> Iterator[Need]:
    start, placeholder, _ = source.partition("{{")
    # Only the text around all placeholders counts, so that the match takes linear time.
    end = FIXED_PLACEHOLDER.sub("\0", source).rpartition("\0")[2]
    names = re.compile(f"{re.escape(start)}.*{re.escape(end)}" if placeholder else re.escape(source))
    for row in rows:
        if not names.fullmatch(row.name):
            continue
        creator = row.stack or row.project
        if creator and not owner.scope.covers(creator):
            yield Need(f"volume:{source}")
        if row.driver != "local":
            yield Need(f"volume-option:{source}:driver={row.driver}")
        if row.path:
            yield Need(f"volume-option:{source}:device={row.path}")


def needs_of_mount(owner: Ownership, need: Need, mount: Mount) -> Iterator[Need]:
    """`need`: for writing to the mount's source."""
    if not mount.read_only or owner.scope.has(need.text):
        yield need
        return
    yield Need(f"{need.text}:ro")
    # A node fills an empty volume or subpath with the image's files, or creates a subpath, also for a read-only mount.
    options = mount.volume_options or VolumeOptions()
    if mount.type != "bind" and (not options.no_copy or CREATE_SUBPATH_LABEL in options.labels):
        yield Need(f"fill:{mount.source}")


def needs_of_mounts(owner: Ownership, mounts: Iterable[Mount], rows: Sequence[SwarmVolume]) -> Iterator[Need]:
    """For the volumes that exist already. `rows`: those of all nodes."""
    for mount in mounts:
        for need in needs_of_existing(owner, mount.source, rows):
            yield from needs_of_mount(owner, need, mount)
