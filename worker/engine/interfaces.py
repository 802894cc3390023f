"""The interfaces between the engine's packages: what containers need from a runtime, images, networks and volumes.

Each package satisfies its Protocol structurally; `daemon` joins them. Tests may put a fake behind any of them. Paths
are absolute. All calls raise `api.errors` kinds.
"""

from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec

from api.types.endpoint import EndpointSettings, PortBinding
from api.types.volumeidentity import EmptyStart, VolumeIdentity

STDIN, STDOUT, STDERR = 0, 1, 2


class Events(Protocol):
    """Takes reports of events (v1.24 "Monitor Docker's events")."""

    def publish(self, kind: str, action: str, actor_id: str, attributes: Mapping[str, str]) -> None:
        """`kind` is container, image, network, volume, daemon or plugin. Never blocks, never drops silently."""
        ...


# --- runtime ---------------------------------------------------------------------------------------------------


class Fence(msgspec.Struct, frozen=True):
    """A lease at whose end the monitor stops the container (`runtime/fence.py`)."""

    file: str
    signal: int
    grace_s: float


class ProcessIO(msgspec.Struct, frozen=True):
    """The wiring between a process and its monitor."""

    tty: bool = False
    stdin: bool = False
    """Keep a stdin open for attachers; otherwise stdin is /dev/null."""
    stdin_once: bool = False
    """Close stdin when the first attacher with a stdin leaves."""
    log_path: Path | None = None
    """Docker's json-file log; None writes no log."""
    log_max_bytes: int = 0
    """0: never rotated."""
    log_max_files: int = 1
    detached: bool = False
    """An exec without a client. Output of any other exec is kept for the first `attach`, from the first byte."""

    owner: tuple[int, int] = (0, 0)
    """Owner of the process's pipes: the process must own them to open /dev/stdout."""
    keep_exit: bool = False
    """The end of the exec can be adopted until `forget_exec`."""
    fence: Fence | None = None


class ContainerPlan(msgspec.Struct, frozen=True):
    """The runtime's input for the creation of a container."""

    id: str
    bundle: Path
    """Directory owned by the runtime while the container exists (config.json); made by the caller."""
    spec: dict[str, Any]
    """The OCI runtime specification (see worker.engine.runtime.spec)."""
    io: ProcessIO
    exit_file: Path
    """The monitor writes the container's end to this file, durably, before the monitor leaves: the file survives any
    crash of the daemon."""
    runtime: str = ""
    """The name of the OCI runtime; empty for the default runtime."""


class Exit(msgspec.Struct, frozen=True):
    """How a process ended."""

    code: int
    """0-255; 128+N when killed by signal N."""
    at_ns: int
    oom: bool = False
    error: str = ""


class OomKill(msgspec.Struct, frozen=True):
    """The kernel has killed a process for want of memory."""

    by_host: bool = False
    """The container had not reached a limit of its own."""
    peak_bytes: int = 0
    """The most that the container has used; 0 if unknown."""


class CheckLimits(msgspec.Struct, frozen=True):
    """Of a health check."""

    timeout_s: float
    """From the start of the process. Then it is killed."""
    output_bytes: int
    """Further output is discarded."""
    owner: tuple[int, int]
    """Of its pipe, as in `ProcessIO`."""


class CheckResult(msgspec.Struct, frozen=True):
    code: int | None
    """None after the timeout."""
    output: bytes


class LogEnd(msgspec.Struct, frozen=True):
    """Where a log ended at some moment."""

    inode: int
    """The file at the log's end; 0 without a file."""
    size: int
    rests: Mapping[int, bytes] = msgspec.field(default_factory=dict)
    """By stream: the beginning of a line not yet in the file."""


class Stream(Protocol):
    """An attacher of a process. Output not yet taken by a slow attacher waits in a bounded buffer; a full buffer holds
    the process back, so nothing is lost (`docker run ... | gzip`). An attacher who takes nothing at all holds nobody
    back (runtime.peers: HOLD_SECONDS): his buffer is larger, and soon after it is full, he is cut off."""

    log_end: LogEnd | None
    """The log's end when this attacher began: all later output comes through the stream. None without a log."""

    def __aiter__(self) -> AsyncIterator[tuple[int, bytes]]:
        """(STDOUT or STDERR, data) until the process ends or the stream is closed. With a tty all is STDOUT."""
        ...

    async def write(self, data: bytes) -> None:
        """Write to the process's stdin; waits while the pipe is full."""
        ...

    async def close_stdin(self) -> None: ...

    async def close(self) -> None:
        """Detach. The process is not notified, but for `stdin_once`."""
        ...


class Process(Protocol):
    """A running (or created) main process or exec."""

    pid: int

    @property
    def ended(self) -> bool:
        """`wait` answers at once."""
        ...

    async def wait(self) -> Exit:
        """The process's end. May be called many times, also after a restart of the daemon."""
        ...

    async def next_oom(self) -> OomKill | None:
        """Wait until the OOM killer kills a process of this container. None after the main process has ended."""
        ...

    async def attach(self) -> Stream:
        """Attach to the output from now on; raises Conflict for an ended process."""
        ...

    async def resize(self, height: int, width: int) -> None: ...


class Runtime(Protocol):
    """Runs OCI containers under monitors, which outlive the daemon."""

    def expect(self) -> None:
        """A process will be created in a moment: get ready in the background."""
        ...

    def looks_for_links(self, runtime: str) -> bool:
        """Whether the program looks at the container's links when it makes the container. Those that start virtual
        machines do."""
        ...

    async def create(self, plan: ContainerPlan) -> Process:
        """Create the container; its process waits for `start`. On failure nothing is left.

        Raises: InvalidArgument / NotFound with the runtime's words if the command can't be run (Docker's texts: clients
        map `executable file not found in $PATH` to exit 127, and `permission denied` to 126).
        """
        ...

    async def start(self, container_id: str) -> None: ...

    async def adopt(self, container_id: str, io: ProcessIO, exit_file: Path) -> Process | None:
        """A container from before the restart of the daemon; None if the container is gone without a trace. If the
        container has ended, `wait` of the result answers at once."""
        ...

    async def kill(self, container_id: str, signal: int) -> None:
        """To the main process. Raises NotFound if no process runs."""
        ...

    async def pause(self, container_id: str) -> None: ...

    async def resume(self, container_id: str) -> None:
        """After a pause. An ended process is no error."""
        ...

    async def pids(self, container_id: str) -> list[int]:
        """All processes of the container, as host pids."""
        ...

    def cgroup(self, pid: int) -> str:
        """The cgroup of the container with this main process, which may have moved into a child. Empty for an unknown
        process. Threads may call this."""
        ...

    async def update(self, container_id: str, resources: dict[str, Any]) -> None:
        """Change limits live; `resources` is the OCI `linux.resources` object."""
        ...

    async def delete(self, container_id: str) -> None:
        """Remove the remains of an ended container (cgroup, state, sockets); idempotent."""
        ...

    async def exec(self, container_id: str, exec_id: str, process: dict[str, Any], io: ProcessIO) -> Process:
        """Start another process (OCI `process` object) in a running container."""
        ...

    async def run_check(self, container_id: str, process: dict[str, Any], limits: CheckLimits) -> CheckResult:
        """Run a health check to its end. Raises as `exec`."""
        ...

    async def adopt_exec(self, container_id: str, exec_id: str) -> Process | None:
        """As `adopt`, an exec with `keep_exit`."""
        ...

    async def forget_exec(self, container_id: str, exec_id: str) -> None:
        """The exit of an exec with `keep_exit` is known elsewhere; idempotent."""
        ...

    async def known_ids(self) -> list[str]:
        """Ids of all containers with any remains, for reconciliation after a crash."""
        ...


# --- images ----------------------------------------------------------------------------------------------------


class ImageView(msgspec.Struct, frozen=True):
    """The facts about an image for a container."""

    id: str
    """`sha256:...` of the image configuration."""
    config: Mapping[str, Any]
    """The `config` object of the image JSON: Env, Cmd, Entrypoint, WorkingDir, User, Volumes, ExposedPorts, ..."""
    layers: Sequence[Path]
    """Unpacked layer directories, lowest first: the lowerdirs of a container's overlay."""
    os: str = "linux"
    architecture: str = ""
    """In the words of images (`amd64`); "" if the image names none."""
    platforms: Mapping[str, str] = msgspec.field(default_factory=dict)
    """If the reference stands for several platforms, the id of each one's image."""


class Images(Protocol):
    async def resolve(self, reference: str) -> ImageView:
        """By name, name:tag, name@digest, id or unique id prefix.

        Raises NotFound `No such image: NAME:TAG` (the CLI matches `No such image` and pulls).
        """
        ...

    def stands_on(self, image_id: str, among: Collection[str]) -> bool:
        """Whether the image was built here, directly or not, on an image of `among`."""
        ...

    async def hold(self, image_id: str, holder: str, *, transient: bool = False) -> None:
        """`holder` (a container id) uses the image, and the image can't be removed. Durable, unless the holder is
        `transient`."""
        ...

    async def release(self, image_id: str, holder: str) -> None: ...

    async def reconcile(self, holders: Mapping[str, str], unknown: Collection[str] = ()) -> None:
        """After a daemon start: only `holders` (by container id, the id of its image) hold images. All other holds were
        left by crashes during a creation. `unknown` containers keep their holds."""
        ...


# --- networks --------------------------------------------------------------------------------------------------


class NetworkRequest(msgspec.Struct, frozen=True):
    """A container's network settings at its start."""

    container_id: str
    container_name: str
    hostname: str
    domainname: str = ""
    mode: str = "default"
    """`default`/`bridge`, `host`, `none`, `container:<id>` (resolved by the caller to a netns path in `join`), or a
    network's name or id."""
    alone: bool = False
    """The container has left all networks, and may be connected to others while it runs."""
    join: Path | None = None
    endpoints: Mapping[str, EndpointSettings] = msgspec.field(default_factory=dict)
    """Requested settings by the name, ID or prefix of an ID of each network (static address, aliases, links)."""
    ports: Mapping[str, Sequence[PortBinding]] = msgspec.field(default_factory=dict)
    """`80/tcp` -> host bindings; an empty HostPort means an ephemeral port."""
    exposed: Sequence[str] = ()
    publish_all: bool = False
    dns: Sequence[str] = ()
    dns_search: Sequence[str] = ()
    dns_options: Sequence[str] = ()
    extra_hosts: Sequence[str] = ()
    mac_address: str = ""
    without_ipv6: bool = False
    """A sysctl of the user's switches IPv6 off in the container."""
    gateway_dns: bool = False
    """The embedded DNS also answers at the address of the container's gateway."""
    no_outbound: bool = False
    """It can open connections only on overlay networks."""
    link_prefix: str = "sv"
    directory: Path = Path("/nonexistent")
    """Where hosts, hostname and resolv.conf are written (the container's directory)."""
    userns: Path | None = None
    """The owning user namespace of the container's network namespace; None is the host's."""


class Sandbox(msgspec.Struct, frozen=True):
    """A container's network namespace and endpoints."""

    netns: Path | None
    """Bind-mounted namespace; None shares the host's."""
    endpoints: Mapping[str, EndpointSettings]
    """As realised: addresses, gateway, ids."""
    ports: Mapping[str, Sequence[PortBinding] | None]
    """As realised: `NetworkSettings.Ports`."""
    hosts: Path
    hostname: Path
    resolv_conf: Path
    sandbox_id: str = ""


NOT_IN_HOST_MODE = "cannot connect container to host network - container must be created in host network mode"


class NetworkIdentity(msgspec.Struct, frozen=True):
    """A network, whichever way a client has referred to it."""

    name: str
    id: str = ""
    """Empty if only the swarm's managers know it, or if the network is gone."""


class Networks(Protocol):
    @property
    def edition(self) -> int:
        """Another number after each change of the known networks: `stopped_endpoints` may answer something else."""
        ...

    async def check(self, request: NetworkRequest) -> Sequence[str]:
        """At create: returns warnings. Raises NotFound for an unknown network, InvalidArgument for impossible
        settings."""
        ...

    def expect(self, request: NetworkRequest) -> None:
        """`attach` will follow in a moment: get ready in the background."""
        ...

    async def attach(self, request: NetworkRequest, placed: Callable[[Sandbox], None]) -> Sandbox:
        """At start: namespace, links, addresses, ports. Durable; on failure nothing is left (port in use: Docker's
        `driver failed programming external connectivity ... Bind for 0.0.0.0:8080 failed: port is already
        allocated`). `placed` is called with the same sandbox as soon as the namespace and the files are there, while
        the links are being made."""
        ...

    async def detach(self, container_id: str) -> None:
        """At the end: everything back; idempotent."""
        ...

    async def sandbox_of(self, container_id: str) -> Sandbox | None:
        """The present endpoints (after connect/disconnect, after the daemon's restart)."""
        ...

    def stopped_endpoints(
        self, requested: Mapping[str, EndpointSettings], names: Sequence[str], *, ran: bool
    ) -> dict[str, EndpointSettings]:
        """The endpoints of a container that does not run, by the networks' names. `requested`: by reference; `names`:
        the container's own; `ran`: the container has run before."""
        ...

    def identify(self, ref: str) -> NetworkIdentity | None:
        """The network of this host with that name, ID or prefix of an ID. None if there is none, or several."""
        ...

    def is_local(self, network: str) -> bool:
        """Whether this host has a network of that name that is no overlay."""
        ...

    async def rename(self, container_id: str, name: str) -> None:
        """Other containers find the container by its new name, and no longer by its old name. The container need not
        run."""
        ...

    async def connect(self, container_id: str, network: str, settings: EndpointSettings) -> EndpointSettings:
        """Give a running container another endpoint (`network`: name or id); answers the real endpoint. Raises NotFound
        for a container without a sandbox, Forbidden for a container already on the network or in another container's
        network."""
        ...

    async def disconnect(self, container_id: str, network: str, *, force: bool = False) -> None:
        """Take an endpoint of a running container away. Raises NotFound if the container is not on the network."""
        ...

    async def reconcile(self, running: Sequence[str]) -> None:
        """After a daemon start: keep the sandboxes of `running`, remove all others, restore rules."""
        ...


# --- volumes ---------------------------------------------------------------------------------------------------


class VolumeView(msgspec.Struct, frozen=True):
    name: str
    driver: str
    mountpoint: Path | None
    """None as long as a volume plugin does not say."""
    created: bool
    """True if this call made the volume. The image's content is then copied up."""


FILLING = ":filling-"
"""In the name of a volume's holder: a use that emits no event."""


class Volumes(Protocol):
    async def ensure(self, name: str, driver: str, options: Mapping[str, str], labels: Mapping[str, str]) -> VolumeView:
        """The volume of this name, made if missing; an empty name makes an anonymous volume."""
        ...

    def require_identities(self, expected: Mapping[str, VolumeIdentity]) -> None:
        """Raises Conflict unless each name has this very volume, or a user has removed that volume."""
        ...

    async def set_aside_replaced(self, name: str, service: str, start: EmptyStart) -> None:
        """Renames the volume if an earlier member of the service has left it. Raises Conflict if another member may
        still need it."""
        ...

    async def mount(self, name: str, holder: str, how: Mapping[str, str] | None = None) -> Path:
        """The path to bind, kept mounted and unremovable until `unmount` by the same holder. `how`: attributes of the
        event."""
        ...

    async def unmount(self, name: str, holder: str) -> None: ...

    async def hold(self, name: str, holder: str) -> None:
        """`holder` (a container, running or not) uses the volume: removal is a Conflict. Durable."""
        ...

    async def release(self, name: str, holder: str) -> None: ...

    async def reconcile(self, holders: Collection[str], users: Collection[str]) -> None:
        """After a daemon start: release the holds of all but `holders`, unmount the volumes of all but `users`. An
        anonymous volume freed by this is removed: its container was never finished."""
        ...

    async def remove(self, name: str, *, keep_claimed: bool = False) -> None:
        """`keep_claimed`: raise Conflict for a volume that has the data of a service."""
        ...
