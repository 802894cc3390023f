"""A shell in a container, for a terminal in the browser. Binary messages carry input and output; a text message such as
`100x24` sets the terminal's size."""

from __future__ import annotations

import asyncio
import contextlib
import re

from api.client.aio import AsyncClient
from api.errors import ShoalError
from api.types.exec import ExecResponse
from base.ipc.channel import Channel
from base.supervise import run_alongside

READ_BYTES = 64 * 1024
SIZE = re.compile(r"(\d{1,4})x(\d{1,4})")
SHELL = 'for s in bash ash sh; do command -v "$s" >/dev/null && exec "$s"; done'


async def run_shell(api: AsyncClient, path: str, line: Channel, size: str) -> None:
    """Run the shell until it ends or the browser disconnects. `path`: `containers/ID` or `tasks/ID`. Raises
    the daemon's error."""
    first = SIZE.fullmatch(size)
    screen = {"ConsoleSize": [int(first[2]), int(first[1])]} if first else {}
    body = {"AttachStdin": True, "AttachStdout": True, "AttachStderr": True, "Tty": True}
    command = {"Env": ["TERM=linux"], "Cmd": ["sh", "-c", SHELL]}
    kind, _, name = path.partition("/")
    task = f"task/{name}/" if kind == "tasks" else ""
    created = await api.call("POST", f"containers/{task or name + '/'}exec", ExecResponse, body | command)
    running = f"exec/{task}{created.id}"
    reader, writer = await api.take_over(f"{running}/start", {"Tty": True} | screen)

    async def show() -> None:
        while data := await reader.read(READ_BYTES):
            await line.send(data)

    async def hear() -> None:
        while True:
            message = await line.receive_any()
            if isinstance(message, bytes):
                writer.write(message)
                await writer.drain()
            elif now := SIZE.fullmatch(message):
                with contextlib.suppress(ShoalError):  # the shell has just ended
                    await api.call("POST", f"{running}/resize", object, query=f"w={now[1]}&h={now[2]}")

    try:
        async with run_alongside(show()) as showing, run_alongside(hear()) as hearing:
            await asyncio.wait([showing, hearing], return_when=asyncio.FIRST_COMPLETED)
        for pump in (showing, hearing):
            with contextlib.suppress(OSError):  # the browser is gone, or the container's shell
                if not pump.cancelled():
                    pump.result()
    finally:
        writer.close()
