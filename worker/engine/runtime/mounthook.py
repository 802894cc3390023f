"""Pauses crun while the engine attaches a container's mounts (`attachplan`).

crun runs its `prestart` hooks after its own mounts, and before it masks paths, changes the root and looks for the
working directory and the program. The first hook is a shell that sends its process ID to the daemon through a named
pipe, and waits for a line from another. It fails without that line, also if the daemon dies. So no container is ever
created without its mounts.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from api.errors import InvalidArgument, ShoalError
from base import decoding
from base.supervise import run_alongside
from worker.engine.files import pathcalls
from worker.engine.files.descriptors import open_descriptor
from worker.engine.idmap import IdMap, Range
from worker.engine.runtime import attachplan
from worker.engine.runtime.errors import to_docker_error
from worker.engine.syscalls import attach

_SCRIPT: Final = """
exec 3<>"$1" 4>"$1" 3>&- 3<>"$2" 5<"$2" 3>&- 6<&0
echo $$ >&4
read -r line <&5
"""
"""Each pipe is first opened at both ends, so that opening it does not block without a daemon. Only built-in commands
are used, because each further program would add a millisecond to every start. The daemon itself reads the
container's state, for which the shell would need a system call for each of 20,000 bytes. Descriptor 6 keeps that
input open, because `read` replaces descriptor 0."""
_READ_BYTES: Final = 1 << 16


class _State(msgspec.Struct):
    pid: int


class MountHook:
    """The hook for the creation of one container."""

    def __init__(self, directory: Path, spec: Mapping[str, Any]) -> None:
        """`directory`: the monitor's, for the pipes."""
        self._spec = spec
        self._pipes = (directory / "hook-request", directory / "hook-reply")
        self._for_runtime, self._attachments = attachplan.divide_mounts(spec)
        self._error: ShoalError | None = None
        """Why the hook has failed. The runtime knows only that it has."""

    def add_to(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        """Return the specification with this hook in place of the mounts that the engine attaches."""
        hook = {"path": "/bin/sh", "args": ["sh", "-c", _SCRIPT, "sh", *map(str, self._pipes)]}
        hooks = spec.get("hooks", {})
        # It comes first, because the hooks of device drivers expect the mounts.
        prestart = [hook, *hooks.get("prestart", ())]
        return {**spec, "mounts": self._for_runtime, "hooks": {**hooks, "prestart": prestart}}

    def explain_failure(self, message: str) -> ShoalError:
        """Return the error of a failed creation. `message`: the runtime's, which may name a staging directory."""
        if self._error is not None:
            return self._error
        for attachment in self._attachments:
            if attachment.is_staged:
                message = message.replace(f"{attachment.source.lstrip('/')}`", f"{attachment.destination.lstrip('/')}`")
        return to_docker_error("create", message, self._spec["process"])

    @contextlib.asynccontextmanager
    async def serve(self) -> AsyncIterator[None]:
        """Respond to the hook for the length of a block, in which the runtime creates the container."""
        with contextlib.ExitStack() as pipes:
            for path in self._pipes:
                os.mkfifo(path, 0o600)
            request, reply = (
                pipes.enter_context(open_descriptor(path, os.O_RDWR | os.O_NONBLOCK)) for path in self._pipes
            )
            async with run_alongside(self._serve_request(request, reply, pipes)) as serving:
                yield
                if serving.done():
                    serving.result()

    async def _serve_request(self, request: int, reply: int, pipes: contextlib.ExitStack) -> None:
        sources = [attachment.source for attachment in self._attachments if not attachment.is_staged]
        try:
            pid = await _read_container_pid(request)
            root = self._spec["root"]["path"]
            devices = attachplan.find_covered_devices(self._spec, self._attachments)
            work = partial(attach.attach_all, pid, root, self._attachments, devices, _find_ids(self._spec))
            await pathcalls.run_long(sources, work)
        except attach.ForbiddenDestinationError as error:
            self._error = InvalidArgument(str(error))
        except (attach.MountError, OSError) as error:
            self._error = to_docker_error("create", str(error), self._spec["process"])
        except ShoalError as error:
            self._error = error
        except BaseException:
            pipes.close()
            raise
        else:
            os.write(reply, b"\n")
            return
        pipes.close()  # the hook reads the end of the pipe, and fails


async def _read_container_pid(request: int) -> int:
    hook_pid = int(await _read_chunk(request))  # a short line arrives in one piece
    state = bytearray()
    with open_descriptor(f"/proc/{hook_pid}/fd/6", os.O_RDONLY | os.O_NONBLOCK) as standard_input:
        while data := await _read_chunk(standard_input):
            state += data
    return decoding.from_json(state, _State).pid


async def _read_chunk(pipe: int) -> bytes:
    """Return the next bytes, and none at the end."""
    loop = asyncio.get_running_loop()
    while True:
        with contextlib.suppress(BlockingIOError):
            return os.read(pipe, _READ_BYTES)
        is_readable = asyncio.Event()
        loop.add_reader(pipe, is_readable.set)
        try:
            await is_readable.wait()
        finally:
            loop.remove_reader(pipe)


def _find_ids(spec: Mapping[str, Any]) -> IdMap:
    linux = spec.get("linux", {})
    uids, gids = (
        tuple(Range(ids["containerID"], ids["hostID"], ids["size"]) for ids in linux.get(key, ()))
        for key in ("uidMappings", "gidMappings")
    )
    return IdMap(uids, gids)
