"""The bodies of `POST /swarm/stacks/{name}/data-plan`: what a deployment would do to the data of a stack."""

from __future__ import annotations

import enum

from api.types.base import Api, Spec
from api.types.swarm import ServiceSpec
from api.types.volumelocations import Location
from api.types.volumeviews import TransferBody


class DataService(Api, kw_only=True):
    spec: ServiceSpec
    project_paths: list[str] = []
    """Those of its paths that are in the project's directory on the manager."""
    home_paths: list[str] | None = None
    """Those of `project_paths` that contain the user's home directory. It has keys, so no default backup has them."""
    tracked_files: list[str] = []
    """Those of `project_paths` that are text files in git. They belong to the project, and are no data."""
    external_volumes: list[str] = []

    @property
    def paths_for_backups(self) -> set[str]:
        """If the client does not say which of them contain a home directory, any may."""
        return set() if self.home_paths is None else {*self.project_paths} - {*self.home_paths}


class DataRequest(Api, kw_only=True):
    services: list[DataService] = []
    """Those to create or update."""
    unselected: list[ServiceSpec] = []
    """The other services of the file."""
    leaving: list[str] = []
    """The present services that are not in the file."""
    removed: list[str] = []
    """Those of them that the deployment removes."""
    counts: dict[str, int] = {}
    """For `shoal scale`, in place of the fields above: the new counts of present services, by their names."""
    rollback_to: int = 0
    """The revision that has the specs, if no file has them."""
    is_restore: bool = False
    """It undoes a deployment that has just failed."""
    allow_empty: bool = False
    allow_empty_volumes: list[str] = []
    """As `allow_empty`, for these volumes or paths only."""

    @property
    def is_rollback(self) -> bool:
        return self.is_restore or bool(self.rollback_to)


class RefusalCode(enum.StrEnum):
    NO_NODE = "no-node"
    SECOND_WRITER = "second-writer"
    LEFT_DATA = "left-data"
    """A service would return to data that it has left."""
    MISSING_DATA = "missing-data"


class CopyStep(Spec, frozen=True, kw_only=True):
    """Each of `source` and `destination` is the name of a volume, or the path of a directory."""

    node_id: str
    node: str
    source: str
    source_path: str = ""
    """A directory within it; empty for all of it."""
    destination: str
    destination_path: str = ""


class DataCopy(Api, kw_only=True):
    """How the user can make the refused change with the data."""

    stop: dict[str, int] = {}
    """The services to scale to 0 first, with their present counts."""
    steps: list[CopyStep] = []
    needs_flag: bool = False
    """The next deployment must name the refusal's place, because other rules refuse it even with files."""
    start: dict[str, int] = {}
    """By service: the count to set after that deployment."""


class Refusal(Api, kw_only=True):
    code: RefusalCode
    text: str
    remedies: list[str] = []
    place: str = ""
    """The volume or path that `allow_empty_volumes` must name to allow it; empty if that cannot."""
    copy: DataCopy | None = None


class Handover(Api, kw_only=True):
    """One service stops writing to data, and another one begins."""

    giver: str
    taker: str
    place: str
    sources: list[str] = []
    """The sources of the giver's mounts that must be gone first; empty if only some of its replicas give data up."""


class DataPlacement(Api, kw_only=True):
    """What the client must put into a service's spec."""

    labels: dict[str, str] = {}
    constraints: list[str] = []


class DataPlan(Api, kw_only=True):
    placements: dict[str, DataPlacement] = {}
    """By service."""
    locations: list[Location] = []
    """They must be stored before the specs are sent."""
    handovers: list[Handover] = []
    gained: dict[str, list[str]] = {}
    """By service: the sources under which an earlier task may still write to the data that it gets."""
    replaces: dict[str, str] = {}
    """By service: the one whose data it continues."""
    harmless: list[str] = []
    """Places that were left only for empty ones. Only the nodes show that, so the revision's request allows them."""
    lines: list[str] = []
    warnings: list[str] = []
    standing: list[str] = []
    """Those of them that every deployment of the file gets."""
    losses: list[str] = []
    """Those of them that need confirmation."""
    refusals: list[Refusal] = []
    adoptions: list[TransferBody] = []
    """Only for `shoal scale`, which sends them first: the outdated members with which services go on."""
