"""Records of the `containers` table. A change is written before a client hears of it; the table is read once, at the
start."""

from collections.abc import Collection
from typing import Any

import msgspec

from api.types.base import Record
from api.types.container import TASK_ID_LABEL, ContainerConfig, HostConfig
from api.types.endpoint import EndpointSettings
from base import decoding
from worker.engine.containers.states import Status
from worker.engine.database.records import Damaged

TASK_NAME_LABEL = "com.docker.swarm.task.name"
BUILD_LABEL = "io.shoal.build"
"""Label of build containers: `temporary`, or `kept` for users who want to look at the container."""
TABLE = "containers"


class MountRecord(Record, frozen=True, kw_only=True):
    """A bind, volume, tmpfs or image. (`HostConfig.Tmpfs` stays in the host configuration.)"""

    type: str
    """`bind`, `volume`, `tmpfs` or `image`."""
    name: str = ""
    """The volume's or image's name; empty for a bind."""
    source: str = ""
    """On the host; of an image its id."""
    destination: str
    driver: str = ""
    mode: str = ""
    """The options as the user wrote them."""
    rw: bool = True
    propagation: str = ""
    anonymous: bool = False
    """Made for this container alone, and removed with the container's volumes."""
    copy_up: bool = False
    """The first start still has to fill the volume from the image, if the volume is empty."""
    must_exist: bool = False
    """A source that is missing on the host is an error, not a new directory."""
    driver_options: dict[str, str] = {}
    """For the volume's making, with `labels`."""
    labels: dict[str, str] = {}
    subpath: str = ""
    """The part of the volume or image that is mounted; empty for all of it."""
    creates_subpath: bool = False
    """A missing subpath is created at each start."""
    tmpfs: str = ""
    """Options of a tmpfs."""
    alone: bool = False
    """Without the mounts below the source."""
    readonly_below: str = ""
    """For a read-only bind: `wanted` makes the mounts below read-only where the kernel can, `needed` fails
    elsewhere."""

    def as_filled(self) -> MountRecord:
        """The record after the volume was filled."""
        return msgspec.structs.replace(self, copy_up=False)

    def event_attributes(self) -> dict[str, str]:
        """What the event of its mounting says of it."""
        access = "true" if self.rw else "false"
        return {"destination": self.destination, "read/write": access, "propagation": self.propagation}


class ContainerRecord(Record, frozen=True, kw_only=True):
    """A container. `config` and `host_config` are treated as frozen."""

    id: str
    name: str
    """Without a slash."""
    created_ns: int
    image_id: str
    config: ContainerConfig
    """As merged with the image's."""
    host_config: HostConfig
    endpoints: dict[str, EndpointSettings] = {}
    """Requested settings by the client's reference to each network. A name also stands for a later network of that
    name. An ID or its prefix stands for one network, as several can have the same name."""
    network_names: dict[str, str] = {}
    """The names behind the references that are none. A host forgets an overlay when its last container stops."""
    network_ids: dict[str, str] = {}
    """By reference, the networks of the last run, for the same reason."""
    left_mode: bool = msgspec.field(default=False, name="on_no_network")
    """The container has left the network of its mode: `endpoints` names all networks that are left."""
    path: str
    args: list[str] = []
    mounts: list[MountRecord] = []
    status: Status = Status.CREATED
    pid: int = 0
    exit_code: int = 0
    error: str = ""
    oom_killed: bool = False
    started_ns: int = 0
    finished_ns: int = 0
    restart_count: int = 0
    failures: int = 0
    """Restarts in a row, for the policy's limit and delays. A run of ten seconds clears the count if the
    policy has no limit."""
    manually_stopped: bool = False
    remove_volumes: bool = False
    """The removal under way takes the anonymous volumes, too."""
    hidden: bool = False
    """In no list, count or event; see `CreateOptions`."""
    secret_paths: list[str] = msgspec.field(name="handed", default_factory=list)
    """Paths of secrets and configs, laid out at each start and kept nowhere (containers/rootfs/secrets.py)."""
    secret_env: bool = False
    """It has variables from secrets (containers/lifecycle/secretenv.py)."""

    @property
    def is_task(self) -> bool:
        """The labels alone do not show that: an image that was committed from a task passes them on."""
        return (self.config.labels or {}).get(TASK_NAME_LABEL) == self.name

    @property
    def transient(self) -> bool:
        """A step of a build: the next start of the daemon removes the container in any case."""
        return (self.config.labels or {}).get(BUILD_LABEL) == "temporary"

    @property
    def is_prepared_task(self) -> bool:
        """The container of a swarm task that has not tried to start it yet."""
        return self.status is Status.CREATED and not self.error and TASK_ID_LABEL in (self.config.labels or {})

    @property
    def traceless(self) -> bool:
        """Fleeting, and without a record: the next start would miss only volumes."""
        return self.transient and all(mount.type != "volume" for mount in self.mounts)


def placeholder_record(container_id: str, damaged: Damaged, taken: Collection[str]) -> ContainerRecord:
    """A dead container in place of an unreadable record: listed with the reason, and removable with all its files.
    `taken` are the names of other containers."""
    fields = damaged.fields
    name, image, created_ns = (_convert_or_none(fields.get(key), kind) for key, kind in _EVENT_KEYS)
    return ContainerRecord(
        id=container_id,
        name=name if name and name not in taken else container_id,
        created_ns=created_ns or 0,
        image_id=image or "",
        config=ContainerConfig(image=image or ""),
        host_config=HostConfig(),
        path="",
        mounts=_convert_or_none(fields.get("mounts"), list[MountRecord]) or [],
        status=Status.DEAD,
        error=f"its record can't be read: {damaged.reason}",
    )


_EVENT_KEYS: tuple[tuple[str, Any], ...] = (("name", str), ("image_id", str), ("created_ns", int))


def _convert_or_none(value: Any, kind: Any) -> Any:
    """The value, or None for a value of another type."""
    try:
        return decoding.convert(value, kind)
    except msgspec.ValidationError:
        return None
