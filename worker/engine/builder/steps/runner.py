"""RUN: runs a command in a new container. The client sees output at once.

Invariant: the container is removed afterwards, unless the request keeps containers. If the daemon was killed, its next
start finds the container by a label and removes it.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Protocol

import msgspec
from msgspec.structs import replace

from api.errors import NotFound, ShoalError
from api.types import victims
from api.types.build import BuildRequest
from api.types.container import (
    CreateBody,
    CreateOptions,
    HealthConfig,
    HostConfig,
    LogConfig,
)
from api.types.mount import Mount
from api.types.stream import AttachOptions
from base.ids import short_id
from base.supervise import to_its_end
from worker.engine.containers.engine import Containers
from worker.engine.containers.model import BUILD_LABEL
from worker.engine.interfaces import STDERR

CPU_SHARES = 256
"""A quarter of the default: a build can wait, and a site's requests cannot."""
_FRAME_HEAD = 8
_NO_PROGRAM = b"xec format error"
"""What runtimes and shells say where the kernel answers ENOEXEC."""


class CommandFailed(ShoalError):
    """A RUN ended with a status other than 0. The build ends with the same status."""

    def __init__(self, words: Sequence[str], code: int, reason: str = "") -> None:
        """`reason`: why the engine or the kernel has ended the command."""
        self.outcome = f"{code} ({reason})" if reason else str(code)
        self.unknown_program = False
        """The kernel can't run the command's program: it is for another kind of machine."""
        self.command = " ".join(words)
        super().__init__(f"The command '{self.command}' returned a non-zero code: {self.outcome}")
        self.code = code


class Command(msgspec.Struct, frozen=True):
    """The command of a RUN, with environment and mounts."""

    words: Sequence[str]
    env: Sequence[str]
    private_env: Sequence[str] = ()
    """Secrets, never written down."""
    mounts: Sequence[Mount] = ()
    tmpfs: Mapping[str, str] = msgspec.field(default_factory=dict)
    network: str = ""
    """`none` or `host`; "" is the network of the build."""
    volumes: bool = True
    """Writes to declared volumes are lost, as with the classic builder."""
    hostname: str = ""
    """A step with a name has no variable `HOSTNAME`. "" is the container's id, as with the classic builder."""


class Listener(Protocol):
    """Hears of a command; see `progress.Reporter`."""

    def note(self, text: str) -> None: ...

    def output(self, data: bytes, *, stderr: bool) -> None: ...

    async def drain(self) -> None: ...


class _Output:
    """Takes the process's output as an attached client does."""

    def __init__(self, reporter: Listener) -> None:
        self._reporter = reporter
        self._never = asyncio.Event()
        self.last = b""

    async def read(self) -> bytes:
        await self._never.wait()
        return b""

    async def write(self, data: bytes) -> None:
        """Send one frame. If the client does not read, the command has to wait, so that memory use stays limited."""
        self.last = data[_FRAME_HEAD:]
        self._reporter.output(self.last, stderr=data[0] == STDERR)
        await self._reporter.drain()

    async def write_eof(self) -> None:
        return

    async def close(self) -> None:
        return

    async def wait_lost(self) -> None:
        await self._never.wait()


class Runner:
    """Runs commands for one build."""

    def __init__(
        self, containers: Containers, request: BuildRequest, *, hidden: bool = False, is_scoped: bool = False
    ) -> None:
        """`hidden`: keep the containers from people who clear their host meanwhile. The classic builder shows its
        containers, and may leave them for the user. `is_scoped`: the build is that of a stack's certificate."""
        self._containers = containers
        # With forged ARP packets, a step could take the traffic of other builds and containers.
        self._dropped = ["NET_RAW"] if is_scoped else None
        # Nobody could find or prune a hidden container that was kept.
        self._request = replace(request, force_remove=True) if hidden else request
        self._hidden = hidden

    @contextlib.asynccontextmanager
    async def run(self, image: str, command: Command, reporter: Listener) -> AsyncIterator[tuple[str, Path]]:
        """Run a command to the end; the container's id and changes, for the length of a block.

        Raises: CommandFailed, and the errors of creating and starting a container.
        """
        request = self._request
        body = CreateBody(
            image=image,
            cmd=list(command.words),
            entrypoint=[""],
            hostname=command.hostname,
            env=[*(["HOSTNAME"] if command.hostname else []), *command.env],  # a name alone unsets its variable
            attach_stdout=True,
            attach_stderr=True,
            healthcheck=HealthConfig(test=["NONE"]),
            labels={BUILD_LABEL: "temporary" if request.remove or request.force_remove else "kept"},
            host_config=replace(host_config(request, command), cap_drop=self._dropped),
        )
        how = CreateOptions(image_volumes=command.volumes, hidden=self._hidden)
        container = (await to_its_end(self._containers.create(None, body, how))).id
        keep = False
        removing = f"Removing intermediate container {short_id(container)}\n"
        try:
            reporter.note(f" ---> Running in {short_id(container)}\n")
            output = _Output(reporter)
            code = await self._run_attached(container, command.private_env, output)
            if code:
                keep = not request.force_remove
                if not keep:
                    reporter.note(removing)
                error = CommandFailed(command.words, code, (await self._containers.inspect(container)).state.error)
                error.unknown_program = _NO_PROGRAM in output.last
                raise error
            yield container, self._containers.upper(container).host_path()
            keep = not (request.remove or request.force_remove)
        finally:
            if not keep:
                with contextlib.suppress(NotFound):
                    await self._containers.remove(container, force=True, volumes=True)
        if not keep:
            reporter.note(removing)

    async def _run_attached(self, container: str, private_env: Sequence[str], receiver: _Output) -> int:
        session = await self._containers.attach(container, AttachOptions(stream=True, stdout=True, stderr=True))
        try:
            async with asyncio.TaskGroup() as group:
                output = group.create_task(session.run(receiver), name="build-output")
                try:
                    await self._containers.start(container, private_env)
                except BaseException:
                    output.cancel()
                    raise
                code = await self._containers.wait(container)
        except BaseExceptionGroup as errors:
            raise errors.exceptions[0] from None
        return code


async def remove_leftovers(containers: Containers) -> None:
    """Remove the containers of builds that a crash has ended."""
    for container in await containers.list(all=True, filters={"label": [f"{BUILD_LABEL}=temporary"]}):
        with contextlib.suppress(ShoalError):
            await containers.remove(container.id, force=True, volumes=True)


def host_config(request: BuildRequest, command: Command) -> HostConfig:
    """The limits of the build, and the options of the step."""
    limits = request.limits
    own = [f"{command.hostname}:127.0.0.1"] if command.hostname else []  # also in the host's network
    return HostConfig(
        memory=limits.memory,
        memory_swap=limits.memory_swap,
        cpu_shares=limits.cpu_shares or CPU_SHARES,
        oom_score_adj=victims.BUILD_STEP,
        cpu_period=limits.cpu_period,
        cpu_quota=limits.cpu_quota,
        cpuset_cpus=limits.cpuset_cpus,
        cpuset_mems=limits.cpuset_mems,
        cgroup_parent=request.cgroup_parent,
        shm_size=request.shm_size,
        network_mode=command.network or request.network_mode,
        mounts=list(command.mounts) or None,
        tmpfs=dict(command.tmpfs) or None,
        extra_hosts=[*own, *request.extra_hosts] or None,
        ulimits=list(request.ulimits) or None,
        log_config=LogConfig(type="none"),
    )
