"""Where the data of a stack is: the stored record, and the bodies of `/swarm/volumes/locations`."""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record
from api.types.datarecords import DataRecord
from api.types.objects import Meta

LOCATION_LABEL: Final = "com.docker.stack.data"
"""On a service: the name of the location to which it refers, within its stack."""
SHARE_LABEL: Final = "shoal.share-volumes"
"""On a service: with `true`, a new replica may start on a node where another one writes to the same volume."""
NODE_IS: Final = "node.id=="
"""Begins the constraint by which releases up to 0.3.1 kept a service with its data."""


class DataLocation(Record, frozen=True, kw_only=True):
    """The node with the current copy of a volume or a directory. It changes together with the volume's `VolumeSet`."""

    id: str
    meta: Meta = Meta()
    stack: str
    name: str
    """Identifies the location within its stack (`location_name`)."""
    service: str = ""
    """The one service whose location it is, if others have their own copies of the place on other nodes."""
    node_id: str
    shared: bool = False
    """All replicas of the services that refer to it must run on this node. Otherwise it is the data of the first
    replica. Whether two replicas may write to one volume is a separate question (`SHARE_LABEL`)."""
    removed: DataRecord | None = None
    """The record of the removed service `name`, whose first replica was on this node. No service refers to such a row.
    It is in this table because a manager of release 0.4.0 could not start with a further one."""

    @property
    def place(self) -> str:
        """The volume's name, or the path of a directory, which also keeps the services' volumes on the node."""
        return self.name.removesuffix(location_name("", self.service))


class Location(Api, kw_only=True):
    """The fields are those of `DataLocation`."""

    name: str
    service: str = ""
    node_id: str
    shared: bool = False
    replaces: str = ""
    """In a request: the node that the client has read. If the data has moved since, the record keeps its node."""


class Locations(Api, kw_only=True):
    stack: str = ""
    locations: list[Location] = []


def location_name(place: str, service: str = "") -> str:
    """Return the value of `LOCATION_LABEL`. It must stay as it is, because a new value would update the service."""
    return f"{place} of {service}" if service else place


def location_id(stack: str, name: str) -> str:
    return f"{stack} {name}"
