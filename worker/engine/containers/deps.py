"""The dependencies of all classes in this package: the other parts of the engine, the container store, paths on disk,
the host."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec

from api.types.container import LogConfig
from base.clock import Clock
from base.offload import Pool
from base.supervise import TaskOwner
from worker.engine.containers.config.defaults import Defaults
from worker.engine.containers.dockerpaths import DockerPaths
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.store import ContainerStore
from worker.engine.containers.subpaths import Subpaths
from worker.engine.events.bus import EventBus
from worker.engine.files.root import Root
from worker.engine.interfaces import Images, Networks, Runtime, Volumes
from worker.engine.pluginclient.finder import Finder
from worker.engine.pluginclient.protocol import LOG, Plugin
from worker.engine.remap import NOT_REMAPPED, Remap
from worker.engine.runtime.host import Host
from worker.engine.syscalls.inotify import Directories

DISK_THREADS = 4
_MAPPED = "[0-9]*.[0-9]*"
KeepLog = Callable[[ContainerRecord, Path], Awaitable[None]]
ABOUT = "container.json"
"""The mirror copy of a container's record, in the container's directory."""

_MERGED, _UPPER, _WORK = "merged", "upper", "work"


class Layout(msgspec.Struct, frozen=True):
    """Where a container's files are."""

    data_root: Path
    exec_root: Path

    @property
    def containers(self) -> Path:
        return self.data_root / "containers"

    def is_elsewhere(self, container_id: str) -> bool:
        """Whether a container belongs to this daemon under another setting of `userns-remap`. Each user namespace has a
        data root of its own, below the host's data root (daemon/userns.py)."""
        own = self.data_root
        roots = [*own.glob(_MAPPED), *([own.parent, *own.parent.glob(_MAPPED)] if own.match(_MAPPED) else ())]
        return any(next(root.glob(f"containers/{container_id}*"), None) for root in roots if root != own)

    @property
    def init(self) -> Path:
        """A layer above every image, with the mount points of all containers: mounting over them is no change of a
        container."""
        return self.data_root / "init"

    @property
    def init_of_steps(self) -> Path:
        """The same layer for steps of builds."""
        return self.data_root / "init-of-steps"

    @property
    def bundles(self) -> Path:
        return self.exec_root / "bundles"

    @property
    def secrets(self) -> Path:
        """Holds the secrets and configs of a container while the runtime makes the container."""
        return self.exec_root / "handed"

    @property
    def subpaths(self) -> Path:
        """Holds parts of volumes while the runtime makes a container with them."""
        return self.exec_root / "subpaths"

    @property
    def execs(self) -> Path:
        """Records of execs."""
        return self.exec_root / "execs"

    def directory(self, container_id: str) -> Path:
        return self.containers / container_id

    def upper(self, container_id: str) -> Root:
        return Root(self.directory(container_id) / _UPPER)

    def work_directory(self, container_id: str) -> Path:
        return self.directory(container_id) / _WORK

    def merged_root(self, container_id: str) -> Root:
        return Root(self.directory(container_id) / _MERGED)

    def describe_overlay(self, container_id: str) -> dict[str, str]:
        """The overlay's directories, as an inspection shows them. They are joined as text, because `Path` would take a
        tenth of an inspection's time."""
        directory = str(self.directory(container_id))
        return {
            "MergedDir": f"{directory}/{_MERGED}",
            "UpperDir": f"{directory}/{_UPPER}",
            "WorkDir": f"{directory}/{_WORK}",
        }

    def log(self, container_id: str) -> Path:
        return self.directory(container_id) / f"{container_id}-json.log"

    def log_position_file(self, container_id: str) -> Path:
        """How far the log has been sent by a remote log driver."""
        return self.directory(container_id) / "sent.json"

    def exit_file(self, container_id: str) -> Path:
        return self.directory(container_id) / "exit.json"

    def bundle(self, container_id: str) -> Path:
        return self.bundles / container_id


class Deps(msgspec.Struct):
    """Joined once, for `engine.Containers`."""

    runtime: Runtime
    images: Images
    networks: Networks
    volumes: Volumes
    events: EventBus
    store: ContainerStore
    layout: Layout
    clock: Clock
    host: Host
    """As read at start (`start_up`)."""
    log_default: LogConfig = msgspec.field(default_factory=LogConfig)
    """The default log driver, and its options."""
    cgroup_parent: str = ""
    """The default parent of cgroups."""
    defaults: Defaults = msgspec.field(default_factory=Defaults)
    """All other defaults for containers."""
    remap: Remap = NOT_REMAPPED
    """The user namespace of containers without `--userns=host`."""
    api_socket: Path | None = None
    """A unix socket with the daemon's API, opened after the engine's start."""
    own_sockets: tuple[Path, ...] = ()
    """All unix sockets that the daemon opens then."""
    plugins: Finder = msgspec.field(default_factory=Finder)
    """Log drivers outside the daemon."""
    keep_log: KeepLog | None = None
    """Called with the log file of each container before it is removed; again if the removal is repeated."""
    directories: Directories = msgspec.field(default_factory=Directories)
    """Wakes followers of logs."""
    disk: Pool = msgspec.field(default_factory=lambda: Pool("containers", DISK_THREADS))
    owner: TaskOwner = msgspec.field(default_factory=lambda: TaskOwner("containers"))

    @property
    def docker_paths(self) -> DockerPaths:
        """For binds of dockerd's own paths."""
        return DockerPaths(self.api_socket, self.layout.data_root, self.own_sockets)

    @property
    def subpaths(self) -> Subpaths:
        return Subpaths(self.layout.subpaths, self.layout.data_root / "empty", self.disk)

    def find_log_plugin(self, name: str) -> Plugin:
        """Raises NotFound."""
        return self.plugins.find(name, LOG)

    def remap_of(self, record: ContainerRecord) -> Remap:
        """How the container's root is seen."""
        return NOT_REMAPPED if record.host_config.userns_mode == "host" else self.remap
