"""A shell in a container, for a terminal in the browser. Binary messages carry input and output; a text message such as
`100x24` sets the terminal's size."""

import asyncio
import contextlib
import logging
import re

from api.client.aio import AsyncClient
from api.errors import ShoalError
from api.types.exec import ExecInspect, ExecResponse
from base.ipc.channel import Channel
from base.supervise import run_alongside

log = logging.getLogger(__name__)

READ_BYTES = 64 * 1024
SIZE = re.compile(r"(\d{1,4})x(\d{1,4})")
SHELL = 'echo $$; for s in bash ash sh; do command -v "$s" >/dev/null && exec "$s"; done'
"""Its first line is the ID of its session, as the container sees it."""
HANG_UP = """session=$1
for file in /proc/[0-9]*/stat; do
    read -r line <"$file" && set -- ${line##*) } && [ "$4" = "$session" ] && kill -HUP "${line%% *}"
done"""
"""Uses only the shell's own commands, because an image may have no others."""
HANG_UP_S = 5.0


async def run_shell(api: AsyncClient, path: str, line: Channel, size: str) -> None:
    """Run the shell until it ends or the browser disconnects. `path`: `containers/ID` or `tasks/ID`. Raises
    the daemon's error."""
    first = SIZE.fullmatch(size)
    screen = {"ConsoleSize": [int(first[2]), int(first[1])]} if first else {}
    body = {"AttachStdin": True, "AttachStdout": True, "AttachStderr": True, "Tty": True}
    running = await _create_exec(api, path, body | {"Env": ["TERM=linux"], "Cmd": ["sh", "-c", SHELL]})
    reader, writer = await api.take_over(f"{running}/start", {"Tty": True} | screen)
    session = ""
    try:
        if (greeting := await reader.readline()).strip().isdigit():
            session = greeting.strip().decode()
        elif greeting:  # why there is no shell
            await line.send(greeting)
        await _relay(api, running, line, reader, writer)
    finally:
        writer.close()
        if session:
            await _hang_up(api, path, running, session)


async def _create_exec(api: AsyncClient, path: str, body: object) -> str:
    """Returns the path of the exec."""
    kind, _, name = path.partition("/")
    task = f"task/{name}/" if kind == "tasks" else ""
    created = await api.call("POST", f"containers/{task or name + '/'}exec", ExecResponse, body)
    return f"exec/{task}{created.id}"


async def _relay(
    api: AsyncClient, running: str, line: Channel, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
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

    async with run_alongside(show()) as showing, run_alongside(hear()) as hearing:
        await asyncio.wait([showing, hearing], return_when=asyncio.FIRST_COMPLETED)
    for pump in (showing, hearing):
        with contextlib.suppress(OSError):  # the browser is gone, or the container's shell
            if not pump.cancelled():
                pump.result()


async def _hang_up(api: AsyncClient, path: str, running: str, session: str) -> None:
    """Sends SIGHUP to the shell's session, as a closed terminal window does. As in Docker, an exec outlives its client,
    and the API cannot signal it."""
    try:
        async with asyncio.timeout(HANG_UP_S):
            # Once the shell has ended, another session may have its number.
            if (await api.call("GET", f"{running}/json", ExecInspect)).running:
                body = {"AttachStdout": True, "Cmd": ["sh", "-c", HANG_UP, "sh", session]}
                reader, writer = await api.take_over(f"{await _create_exec(api, path, body)}/start", {})
                with contextlib.closing(writer):
                    await reader.read()
    except (ShoalError, OSError) as error:
        log.info("could not end the shell of a closed terminal in=%s error=%r", path, error)
