"""The objects that a Compose file stands for. Pure."""

import contextlib
import enum
from collections.abc import Callable, Collection, Mapping
from typing import Final

import msgspec

from api.errors import InvalidArgument
from api.rules.labels.references import VERSION_OF
from api.rules.specs import templates
from api.types.labels import STACK_LABEL
from api.types.mountsharing import holds_data, is_local_volume
from api.types.network import NetworkCreate
from api.types.readiness import ComposeContainers
from api.types.secret import DependencySpec, Kind
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm import IMAGE_ID_LABEL, Mount, ServiceSpec
from api.types.swarm_views import NodeView
from api.types.volumelocations import Location

STACK: Final = STACK_LABEL
IMAGE: Final = "com.docker.stack.image"
"""On a service: its image as the file names it."""
IMAGE_ID: Final = IMAGE_ID_LABEL
"""A rebuild changes it, and so replaces the tasks."""
SOURCE: Final = VERSION_OF
ONE_OFF: Final = ONE_OFF_LABEL
"""On the temporary services of `shoal run`."""
DATABASE_IMAGES: Final = ("postgres", "postgis", "mysql", "mariadb", "mongo", "redis", "valkey")
"""Their entrypoints take options to mean the server."""


class Copy(msgspec.Struct, frozen=True, kw_only=True):
    """A file of the project, or a directory as an archive, that fits into a secret."""

    data: bytes
    mode: int
    uid: int = 0
    gid: int = 0
    version: bytes = b""
    """Stands for the data, if different data can have the same meaning."""
    files: tuple[str, ...] = (".",)
    """Relative to the copied path."""
    is_private: bool = False
    """It is a stored value, and so a secret whatever its mode."""


class Versioning(msgspec.Struct, frozen=True, kw_only=True):
    """For the versions in the names of secrets and configs."""

    key: bytes = b""
    """Only administrators can read it."""
    unkeyed: frozenset[tuple[str, str]] = frozenset()
    """The kind and name of each existing object that was named without a key."""
    names: dict[str, str] = {}
    """As `VersionKey.names`."""
    salt: bytes = b""
    """For the versions of secrets without a key."""


class PathState(enum.Enum):
    """Of a project's path on this machine."""

    MISSING = enum.auto()
    EMPTY = enum.auto()
    """A directory that has at most placeholders."""
    FILLED = enum.auto()
    """Any other directory."""
    EMPTY_FILE = enum.auto()
    OTHER = enum.auto()


class ProjectPaths(msgspec.Struct, frozen=True, kw_only=True):
    """The facts that decide whether a project's directory is a volume. With the defaults, none is."""

    name_of: Callable[[str], str] = lambda path: ""
    """As `Project.relative_name`."""
    state_of: Callable[[str], PathState] = lambda path: PathState.OTHER
    is_tracked_text: Callable[[str], bool] = lambda path: False
    """Whether the path is a text file that git tracks, and that is not empty."""
    present: Mapping[str, ServiceSpec] = {}
    """The stack's services, by name."""
    list_volumes: Callable[[], Collection[str]] = frozenset
    """The names of those that any node has."""
    find_compose_containers: Callable[[], ComposeContainers | None] = ComposeContainers
    """None if the manager cannot tell."""


class Workstation(msgspec.Struct, frozen=True, kw_only=True):
    """What the translation needs from the machine that has the Compose file."""

    read: Callable[[str], bytes]
    """A file's content. Raises InvalidArgument."""
    variable: Callable[[str], str | None]
    is_project_path: Callable[[str], bool]
    """Whether a bind mount's source means a path of this machine, rather than of each node."""
    copy_of: Callable[[str], Copy | None]
    is_manager: bool
    """Whether the daemon runs on this machine, and may mount the project's paths."""
    bound: frozenset[str] = frozenset()
    """The paths of this machine that the stack's present services mount. They are not replaced by copies."""
    copies_writable: bool = False
    """Whether a project's path is copied, and so read-only, also without `:ro`."""
    writable_copies: Collection[str] = ()
    """The names of the paths that an earlier deployment has copied in that way."""
    drops_unsupported: bool = False
    """Whether a read-only mount that a swarm cannot apply is left out, so that the service sees its image's files."""
    versioning: Versioning = Versioning()
    paths: ProjectPaths = ProjectPaths()


class File(msgspec.Struct, frozen=True):
    """A secret or config. An external one has only a name."""

    kind: Kind
    spec: DependencySpec
    external: bool = False


class StackService(msgspec.Struct, kw_only=True):
    spec: ServiceSpec
    """Networks, secrets and configs are named, and have no IDs yet."""
    after: list[str]
    """The full names of the services that must be ready first."""
    restarts_with: list[str] = []
    """Those of them whose new tasks make it restart."""
    force: bool = False
    """Its tasks are replaced even if nothing has changed."""
    build: bool = False
    """The deployment builds its image, for this service or another one."""
    builds_afresh: bool = False
    """Its `build` has `no_cache` or `pull`."""
    pull_policy: str = ""
    is_published: bool = False
    """It has `build`, but gets the image from its registry."""
    restarts_by_default: bool = False
    """The file has no restart policy for it, so Compose would leave it stopped."""
    may_complete: bool = False
    """It also has no route, port or health check, so nothing shows that it is a server."""
    container_name: str = ""
    http_ports: list[int] = []
    """The target ports with `app_protocol: http`."""
    has_order: bool = False
    """The file sets the order of updates."""
    has_deploy_resources: bool = False
    """The file sets its limits there, and not with keys such as `mem_limit`."""
    has_volume_policy: bool = False
    """The file sets `shoal.volumes`."""
    copied_files: list[str] = []
    """The paths in the container that have a copy of a project's file."""
    project_paths: list[str] = []
    """The paths of the project that it bind-mounts. Only this node has them."""
    directories: list[str] = []
    """The other paths of a node in which it keeps data."""
    external_volumes: list[str] = []
    location: Location | None = None
    """After the plan for the data: the node to which that binds it."""
    plan_lines: list[str] = []
    """What the deployment has decided for it, beyond its file."""
    warnings: list[str] = []
    """Every plan shows them."""
    risks: list[str] = []
    """Why it might start without the data that it had under Compose."""

    @property
    def keeps_image(self) -> bool:
        return self.pull_policy in ("missing", "if_not_present", "never")

    @property
    def pull(self) -> bool:
        """Whether each deployment has to look its tag up."""
        return not self.keeps_image and self.pull_policy not in ("", "build")


class Stack(msgspec.Struct, kw_only=True):
    name: str
    services: list[StackService] = []
    """Each comes after its dependencies."""
    networks: list[NetworkCreate] = []
    external_networks: list[str] = []
    files: list[File] = []
    unselected: list[ServiceSpec] = []
    """The file's services that the deployment leaves as they are."""
    is_rollback: bool = False
    is_patch: bool = False
    """The specs are the present ones, with other stored values."""
    running: set[str] = set()
    """For a rollback: the services that have a running task now."""
    is_awaited: bool = False
    """The deployment waits for the tasks, so one that no node can run fails it."""
    allows_unknown_labels: bool = False
    """A new label that is a near miss of one of Shoal's is no reason for a refusal."""
    nodes: list[NodeView] = []
    """Those of the swarm, once they have been read."""
    this_node: str = ""
    """The ID of the manager that receives the file. Compose would run everything there."""

    @property
    def is_from_file(self) -> bool:
        """Otherwise the specs bring no new version, so they need no canary, and no advice about the file."""
        return not self.is_rollback and not self.is_patch


def service_name(stack: str, key: str) -> str:
    """A swarm allows no dots in a service's name. The alias on its networks keeps them."""
    return f"{stack}_{key.replace('.', '-')}"


def with_default_tag(image: str) -> str:
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


def mounts_of(spec: ServiceSpec) -> list[Mount]:
    return spec.task_template.container_spec.mounts


def written_sources_by_path(spec: ServiceSpec) -> dict[str, str]:
    """By path in the container, the local volumes and the directories in which the first replica keeps data."""
    sources = {}
    for mount in mounts_of(spec):
        keeps_data = is_local_volume(mount) or (mount.type == "bind" and holds_data(mount.source))
        if keeps_data and not mount.read_only:
            with contextlib.suppress(InvalidArgument):  # the manager refuses such a template
                known = templates.make_context(service_name=spec.name, labels=spec.labels, slot=1)
                sources[mount.target] = templates.expand(mount.source, known, "volume")
    return sources


def pinned_image(spec: ServiceSpec) -> str:
    """The ID of its build, or else its image's name."""
    container = spec.task_template.container_spec
    return container.labels.get(IMAGE_ID, container.image)
