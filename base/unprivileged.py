"""Unprivileged processes, for what reads bytes of strangers.

`Unprivileged` starts such a process, and another one when it has died. The daemon opens the sockets that the process
listens on, and keeps them, so clients wait in their queues meanwhile. A connection between both is all that the process
has of the daemon. `unprivileged_main.py` is the process's side.
"""

import asyncio
import json
import logging
import socket
import subprocess
from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum
from functools import partial
from pathlib import Path
from typing import Any

from base import interpreter
from base.supervise import OnFailure, TaskOwner

log = logging.getLogger(__name__)

AGAIN_S = 1.0
"""Pause before another process is started, if the last one died soon."""
SOON_S = 5.0
READ_BYTES = 64 * 1024
PROGRAM = "base.unprivileged_main"
_ENVIRONMENT = {"LC_ALL": "C.UTF-8"}


class User(IntEnum):
    """Each process has a user id of its own. Neither Debian nor systemd gives these numbers to anybody."""

    PAGE = 65520
    METRICS = 65521
    NAMES = 65522
    STACKS = 65523
    """The docker CLI, while it reads compose files of the web UI's users."""
    HTTP_PROXY = 65530
    LEGO = 65531


class Unprivileged:
    """One process at a time, until `close`."""

    def __init__(
        self,
        user: User,
        module: str,
        run: Path,
        connected: Callable[[socket.socket], None],
        *,
        network: bool = False,
        outlives: bool = False,
    ) -> None:
        """
        Args:
            module: the program, with a function `prepare` (see `unprivileged_main.py`).
            run: the daemon's directory for the time it runs. An empty directory in it is all that the process sees.
            connected: called with the daemon's end of the connection to each new process. It may watch the connection
                with `add_reader` and `add_writer`, and leaves the end of both to this class.
            network: the process may open sockets of its own.
            outlives: the process is not killed when the daemon dies. It must exit by itself.
        """
        self._user = user
        self._module = module
        self._root = run / "empty"
        self._network = network
        self._outlives = outlives
        self._leave_running = False
        self._connected = connected
        self._name = user.name.lower()
        self._owner = TaskOwner("unprivileged")
        self._sockets: Sequence[socket.socket] = ()
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, sockets: Sequence[socket.socket] = (), options: Mapping[str, Any] | None = None) -> None:
        """Start the process in the background. `sockets` are for the process, and are closed by `close`."""
        self._root.mkdir(parents=True, exist_ok=True, mode=0o555)
        self._sockets = sockets
        self._owner.supervise(
            partial(self._keep_running, sockets, options or {}),
            name=self._name,
            on_failure=OnFailure.RESTART,
        )

    @property
    def pid(self) -> int:
        """Of the current process; 0 before the first."""
        return self._process.pid if self._process is not None else 0

    def kill(self) -> None:
        """Kill the current process, if there is one. Another is started."""
        if self._process is not None:
            self._process.kill()

    async def close(self, *, leave_running: bool = False) -> None:
        self._leave_running = leave_running
        try:
            await self._owner.close()
        finally:
            for sock in self._sockets:
                sock.close()

    async def _keep_running(self, sockets: Sequence[socket.socket], options: Mapping[str, Any]) -> None:
        loop = asyncio.get_running_loop()
        while True:
            began_s = loop.time()
            try:
                await self._run_process(sockets, options)
            except OSError as error:
                log.error("failed to start helper process name=%s error=%s", self._name, error)
            if loop.time() - began_s < SOON_S:
                await asyncio.sleep(AGAIN_S)

    async def _run_process(self, sockets: Sequence[socket.socket], options: Mapping[str, Any]) -> None:
        """Until the process has ended. Raises OSError."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        errors, their_errors = socket.socketpair()
        with ours, errors:
            with theirs, their_errors:
                passed = [theirs.fileno(), *(sock.fileno() for sock in sockets)]
                startup = {
                    "level": logging.getLogger().level,
                    "module": self._module,
                    "descriptors": passed,
                    "user": self._user,
                    "root": str(self._root),
                    "network": self._network,
                    "outlives": self._outlives,
                    "options": dict(options),
                }
                # Not asyncio's subprocess, which kills its process when the event loop ends.
                process = subprocess.Popen(  # noqa: ASYNC220 - as quick as asyncio's
                    interpreter.command(PROGRAM, self._name, json.dumps(startup), libraries=True),
                    pass_fds=passed,
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,
                    stderr=their_errors.fileno(),
                    env=_ENVIRONMENT,
                    cwd="/",
                    start_new_session=True,  # Ctrl-C in a terminal is for the daemon
                )
            loop, self._process = asyncio.get_running_loop(), process
            try:
                ours.setblocking(False)
                errors.setblocking(False)
                self._connected(ours)
                while text := await loop.sock_recv(errors, READ_BYTES):
                    self._log_process_output(text.decode(errors="replace"))
                status = await asyncio.to_thread(process.wait)
                log.error("helper process exited, restarting name=%s status=%d", self._name, status)
            finally:
                loop.remove_reader(ours.fileno())
                loop.remove_writer(ours.fileno())
                if self._leave_running:
                    process.returncode = 0  # or Popen warns about a process that still runs
                elif process.returncode is None:
                    process.kill()
                    await asyncio.to_thread(process.wait)

    def _log_process_output(self, text: str) -> None:
        """Lines begin with their level. Lines of a traceback don't."""
        levels = logging.getLevelNamesMapping()
        for line in text.splitlines():
            level, _, message = line.partition(" ")
            known = levels.get(level)
            log.log(known or logging.ERROR, "%s: %s", self._name, line if known is None else message)
