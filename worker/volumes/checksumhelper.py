"""Starts the checksum helper (`worker.volumes.checksums`), once for all volumes of a pass.

A sandbox with an interpreter takes a tenth of a second to start, which must not happen during a freeze. The helper
forks a process for each command instead, which changes its root to the command's tree.
"""

import asyncio
import marshal
import socket
import time
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path

import xxhash

from api.errors import Internal
from base import interpreter
from worker.volumes import programs, sandbox

TICK_NS = 20_000_000
"""File times advance with the kernel's timer."""
_PROGRAM = "worker.volumes.checksums.main"
_LIBRARY = Path(xxhash.__file__).parent


class Helper:
    """Runs one command at a time. After a failure or a cancellation, leave the block that has started the helper."""

    def __init__(self, child: programs.Child, control: socket.socket, paths: Mapping[Path, str], action: str) -> None:
        self._child, self._control, self._paths, self._action = child, control, paths, action
        self._started_at = time.time_ns()
        self._is_ready = False

    async def settle(self) -> int:
        """Return the time of the helper's start, once every further write gets a later ctime."""
        await asyncio.sleep(min(self._started_at + 2 * TICK_NS - time.time_ns(), 2 * TICK_NS) / 1e9)
        return self._started_at

    async def wait_until_ready(self) -> None:
        """Raises Internal."""
        if not self._is_ready and not await self.wait_for_command():
            raise await self.describe_failure()
        self._is_ready = True

    async def start_command(
        self,
        command: str,
        tree: Path,
        descriptors: Mapping[str, int],
        options: Mapping[str, int],
        original: Path | None,
    ) -> None:
        """The descriptor `socket` becomes the command's standard input and output. Raises Internal."""
        await self.wait_until_ready()
        source = None if original is None else self._path_of(original)
        request = (command, self._path_of(tree), source, [*descriptors], dict(options))
        with suppress(ConnectionError):  # it has ended, which `wait_for_command` shows
            socket.send_fds(self._control, [marshal.dumps(request)], [*descriptors.values()])

    async def wait_for_command(self) -> bool:
        """Whether it has succeeded. Otherwise the helper ends."""
        try:
            return bool(await asyncio.get_running_loop().sock_recv(self._control, 1))
        except ConnectionError:
            return False

    async def describe_failure(self) -> Internal:
        code, errors = await self._child.result()
        reason = programs.first_lines(errors.strip().rpartition("\n")[2]) or f"exit code {code}"
        return Internal(f"failed to {self._action} the files on node {socket.gethostname()}: {reason}")

    def _path_of(self, tree: Path) -> str:
        return self._paths.get(tree) or f"{self._paths[tree.parent]}/{tree.name}"


def reading(trees: Iterable[Path]) -> AbstractAsyncContextManager[Helper]:
    """For commands on these trees."""
    # Without CAP_SYS_ADMIN, a scan would not see the extended attributes `trusted.*`.
    return _start("read", (*sandbox.READ, "SYS_ADMIN"), trees, ())


def writing(directory: Path, originals: Iterable[Path]) -> AbstractAsyncContextManager[Helper]:
    """For commands on the subdirectories of `directory`, which may clone the files of `originals`."""
    return _start("write", (*sandbox.READ, *sandbox.WRITE), originals, [directory])


def _list_mounts(trees: Mapping[str, Path]) -> dict[str, Path]:
    return {path: tree for inside, tree in trees.items() for path in sandbox.tree_at(inside, tree)}


@asynccontextmanager
async def _start(
    action: str, capabilities: Sequence[str], readable: Iterable[Path], writable: Iterable[Path]
) -> AsyncIterator[Helper]:
    read = {f"/read/{number}": tree for number, tree in enumerate(readable)}
    written = {f"/write/{number}": tree for number, tree in enumerate(writable)}
    mounts = await asyncio.to_thread(_list_mounts, read)
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        async with sandbox.run_child(
            interpreter.command(_PROGRAM, libraries=True),
            capabilities,
            readable={str(_LIBRARY): _LIBRARY, **mounts},
            writable=written,
            stdin=theirs.fileno(),
        ) as child:
            theirs.close()
            ours.setblocking(False)
            yield Helper(child, ours, {tree: path for path, tree in (read | written).items()}, action)
