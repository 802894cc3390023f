"""Runs `cli.swarm.deploy.takeover` against this daemon."""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from api.errors import Conflict
from api.server.app import App
from api.types.takeover import Takeover
from base import diskerrors, interpreter
from base.supervise import to_its_end
from daemon.listeners import listen_privately
from worker.engine.runtime.bubblewrap import memory_file

log = logging.getLogger(__name__)

MODULE: Final = "cli.swarm.deploy.takeover.program"
SOCKET: Final = "leader.sock"
"""In the exec root. The daemon's settings need not have a unix socket."""
ERROR_CHARACTERS_MAX: Final = 2000


class TakeoverProgram:
    """One per daemon."""

    def __init__(self, exec_root: Path, api: Callable[[], App]) -> None:
        self._socket = exec_root / SOCKET
        self._api = api
        self._opening = asyncio.Lock()
        self._is_open = False

    async def run(self, order: Takeover) -> str:
        """A `daemon.takeover.loader.RunProgram`. The revision gets the verdict, so the output is not kept."""
        log.info("the client of a deployment has gone stack=%s revision=%d", order.stack, order.revision)
        try:
            await self._open_socket()
            status, errors = await self._run_process(order)
        except (OSError, Conflict) as error:
            status, errors = 1, diskerrors.explain_message(str(error), error)
        if not status:
            return ""
        errors = errors.strip()[-ERROR_CHARACTERS_MAX:]
        log.warning("deployment not checked stack=%s revision=%d error=%r", order.stack, order.revision, errors)
        if status < 0:
            return f"killed by signal {-status}"
        return errors.rpartition("\n")[2] or f"exit status {status}"

    async def _open_socket(self) -> None:
        async with self._opening:
            if not self._is_open:
                await listen_privately(self._api(), self._socket)
                self._is_open = True

    async def _run_process(self, order: Takeover) -> tuple[int, str]:
        """Returns the exit status and the standard error."""
        # A file, because uvloop raises for a write to the pipe of a process that has already ended.
        with open(memory_file(msgspec.json.encode(order)), "rb") as stdin:
            process = await asyncio.create_subprocess_exec(
                *interpreter.command(MODULE, f"unix://{self._socket}", libraries=True),
                stdin=stdin,
                stdout=asyncio.subprocess.DEVNULL,
                stderr=asyncio.subprocess.PIPE,
                env={},
                cwd="/",
            )
        try:
            _, errors = await process.communicate()
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            status = await to_its_end(process.wait())
        return status, errors.decode(errors="replace")

    def close(self) -> None:
        if self._is_open:
            self._socket.unlink(missing_ok=True)
