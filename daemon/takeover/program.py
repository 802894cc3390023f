"""Runs `cli.swarm.deploy.takeover` against this daemon."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from api.server.app import App
from api.types.takeover import Takeover
from base import interpreter
from base.supervise import to_its_end
from daemon.listeners import listen_privately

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

    async def run(self, order: Takeover) -> None:
        """A `daemon.takeover.loader.RunProgram`. The revision gets the verdict, so the output is not kept."""
        async with self._opening:
            if not self._is_open:
                await listen_privately(self._api(), self._socket)
                self._is_open = True
        log.info("the client of a deployment has gone stack=%s revision=%d", order.stack, order.revision)
        process = await asyncio.create_subprocess_exec(
            *interpreter.command(MODULE, f"unix://{self._socket}", libraries=True),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            env={},
            cwd="/",
        )
        try:
            _, errors = await process.communicate(msgspec.json.encode(order))
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await to_its_end(process.wait())
        if process.returncode:
            text = errors.decode(errors="replace")[-ERROR_CHARACTERS_MAX:]
            log.warning("deployment not judged stack=%s revision=%d error=%r", order.stack, order.revision, text)

    def close(self) -> None:
        if self._is_open:
            self._socket.unlink(missing_ok=True)
