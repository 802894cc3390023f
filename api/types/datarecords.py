"""What the managers store about the data of a service (docs/design/data.md)."""

from __future__ import annotations

from typing import Final

from api.types.base import Record

SLOT: Final = "{{.Task.Slot}}"
"""Stands for the replica's number in the name of a place."""


class RecordedMount(Record, frozen=True, kw_only=True):
    """The data that the replicas of a service have at one path."""

    target: str
    """The path in the container."""
    place: str
    """The name of a local volume, or the path of a directory. It can contain `SLOT`, and no other placeholder."""
    is_anonymous: bool = False
    """`shoal deploy` has chosen the volume's name."""
    left: list[str] = []
    """The places that had this data before, the latest first. They lack what was written since."""
    subpath: str | None = None
    """The directory of the volume that is mounted; empty for all of it. None in the records of release 0.5.0."""


class Grant(Record, frozen=True, kw_only=True):
    """Another service may write to this place at the same time. The record of either service can have it."""

    place: str
    service: str


class DataRecord(Record, frozen=True, kw_only=True):
    mounts: list[RecordedMount] = []
    """A spec does not change these by itself: one that names another place is refused, or is a fault."""
    accepted: list[RecordedMount] | None = None
    """The mounts that a deployment has accepted. They replace `mounts` once its update has succeeded."""
    grants: list[Grant] = []
    replicas: int = 1
    """The last count above 0 in the service's file, or else that at its creation. Scaling does not change it."""
    replicas_share: bool = False
    """Replicas have shared a node with consent, so they may do so again after scaling or a drain."""
    is_from_file: bool = False
    """`shoal deploy` has declared the service."""
    image: str = ""
    """The last part of the image's name; empty for a build, which is named after its service."""
    command: str = ""
    """Identifies the connection that sent the last spec. `docker stack deploy` sends a whole file on one."""
    is_unconfirmed: bool = False
    """A node was down when the service's data was found to be new, so that node may have older data."""
    hostname: str = ""
    """The host name under which the first replica has written the data (`manager.data.hostnames`)."""
    project_paths: list[str] = []
    """The places that a deployment has found in the project's directory."""
    ignored_paths: list[str] = []
    """Those in which it has found no data: a text file that git tracks, or a directory with the user's home."""
    given_up: dict[str, int] = {}
    """By path, how often a user has allowed a start without its files (`worker.exec.filledpaths`)."""
    awaited_restore: bool = False
    """At its last removal, the service was still waiting for `shoal site restore` to bring back its data."""
    had_lost_members: bool = False
    """At its last removal, the node of one of its members had left the swarm."""
