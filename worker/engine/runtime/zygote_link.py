"""The daemon's end of the zygote: starts the zygote, hands over monitor plans, replaces a dead zygote."""

import asyncio
import json
import logging
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from api.errors import Internal
from base import interpreter, openfiles

log = logging.getLogger(__name__)
PROGRAM = "worker.engine.runtime.zygote"
_ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8"}
_SEND_TRIES = 200


class ZygoteLink:
    """A zygote process."""

    def __init__(self, runtime: str, scratch: Path, started: Callable[[int], Awaitable[None]]) -> None:
        """`runtime` is the monitors' program. A starting zygote makes and removes the directory `scratch`.PID.
        `started` gets the pid of each zygote before it forks a monitor."""
        self._scratch = scratch
        self._started = started
        self._runtime = runtime
        self._process: asyncio.subprocess.Process | None = None
        self._socket: socket.socket | None = None
        self._lock = asyncio.Lock()

    async def fork_monitor(self, plan: dict[str, Any]) -> socket.socket:
        """Fork a monitor for `plan`; the returned socket is its first control connection.

        Raises:
            Internal: no zygote can be started.
        """
        message = json.dumps(plan).encode()
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
        with theirs:
            try:
                async with self._lock:
                    for attempt in (1, 2):
                        try:
                            await self._send(message, theirs.fileno())
                            break
                        except (OSError, ConnectionError) as error:
                            if attempt == 2:
                                raise Internal(f"the zygote does not respond: {error}") from error
                            log.warning("zygote is gone, starting another error=%s", error)
                            await self._stop()
            except BaseException:
                ours.close()
                raise
        return ours

    async def _send(self, message: bytes, fd: int) -> None:
        connection = self._socket or await self._start()
        for _ in range(_SEND_TRIES):
            try:
                socket.send_fds(connection, [message], [fd])
                return
            except BlockingIOError:
                await asyncio.sleep(0.005)
        raise ConnectionError("its queue stays full")

    async def start(self) -> None:
        """Start the zygote now, so the first container does not wait."""
        async with self._lock:
            if self._socket is None:
                await self._start()

    async def _start(self) -> socket.socket:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            try:
                self._process = await asyncio.create_subprocess_exec(
                    *interpreter.command(
                        PROGRAM, theirs.fileno(), self._runtime, openfiles.inherited_limit(), self._scratch
                    ),
                    pass_fds=[theirs.fileno()],
                    stdin=asyncio.subprocess.DEVNULL,
                    env=_ENVIRONMENT,
                    cwd="/",
                )
                await self._started(self._process.pid)
            except BaseException:
                ours.close()
                raise
        ours.setblocking(False)
        self._socket = ours
        return ours

    @property
    def pid(self) -> int | None:
        """Of the running zygote."""
        return None if self._process is None or self._process.returncode is not None else self._process.pid

    async def _stop(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
        if self._process is not None:
            await self._process.wait()
            self._process = None

    async def close(self) -> None:
        """Hang up and wait for the zygote's end; monitors live on."""
        async with self._lock:
            await self._stop()
