"""The event stream of the web UI: changes of the swarm, events of the engine, and whether the daemon answers.

Each line is a JSON object. Lines of `GET /swarm/picture` are passed on unchanged. An event becomes `{"Event": …}`,
and `{"Past": […]}` has this host's earlier events. `{"Alone": …}` says why there is no overview of a swarm: the host is
in no swarm, or is no manager. `{"Lost": …}` says that the daemon does not answer. `{"Status": …}` has the
`StatusWarnings`.
"""

import asyncio
import time
import urllib.parse
from collections.abc import AsyncIterator, Awaitable, Callable

import msgspec

from api.client.aio import AsyncClient, iter_body
from api.errors import ShoalError, Unavailable
from api.types.container import TASK_ID_LABEL
from daemon.ui.statuswarnings import fetch_warnings

AGAIN_S = 1.0
"""Pause between two attempts to reach the daemon."""
WARNINGS_S = 3.0
WARNINGS_REST = 20
"""The pause between two requests for the warnings is at least this many times their duration, for large swarms."""
WARNINGS_MAX_S = 60.0
PAST_MAX = 200
EVENTS = {
    "type": ["container", "image", "volume", "network", "service", "node", "secret", "config", "daemon"],
    # Left out: exec events, because health checks run commands all the time, and network events, because every start
    # has them, as it has mounts.
    "event": [
        "create", "start", "die", "oom", "kill", "stop", "restart", "pause", "unpause", "destroy", "rename", "update",
        "health_status", "pull", "push", "tag", "untag", "delete", "remove", "import", "load", "prune", "reload",
    ],
}  # fmt: skip

Send = Callable[[bytes], Awaitable[None]]


async def stream_feed(api: AsyncClient, send: Send) -> None:
    """Until cancelled, or `send` raises: the browser is gone."""
    turn = asyncio.Lock()

    async def send_whole(data: bytes) -> None:
        async with turn:
            await send(data)

    async with asyncio.TaskGroup() as group:
        group.create_task(_stream_overview(api, send_whole))
        group.create_task(_stream_warnings(api, send_whole))
        group.create_task(_stream_events(api, send_whole))
        group.create_task(_past_events(api, send_whole))


async def _stream_overview(api: AsyncClient, send: Send) -> None:
    """Send the swarm's overview, again and again: the daemon may restart, and the host may join or leave a swarm."""
    reported = b""
    while True:
        try:
            async with api.request("GET", "swarm/picture") as response:
                if response.status == 200:
                    reported = b""
                    async for lines in _whole_lines(iter_body(response)):
                        await send(lines)
                    continue
                state = _encode_line("Alone", msgspec.json.decode(await response.read())["message"])
        except Unavailable as error:
            state = _encode_line("Lost", error.message)
        if state != reported:
            await send(state)
            reported = state
        await asyncio.sleep(AGAIN_S)


async def _stream_warnings(api: AsyncClient, send: Send) -> None:
    reported = b""
    while True:
        began = time.monotonic()
        try:
            line = msgspec.json.encode({"Status": await fetch_warnings(api)}) + b"\n"
        except ShoalError:  # the overview says why there is no manager or no leader
            await asyncio.sleep(WARNINGS_S)
            continue
        if line != reported:
            await send(line)
            reported = line
        await asyncio.sleep(min(max(WARNINGS_S, WARNINGS_REST * (time.monotonic() - began)), WARNINGS_MAX_S))


async def _stream_events(api: AsyncClient, send: Send) -> None:
    query = "filters=" + urllib.parse.quote(msgspec.json.encode(EVENTS).decode())
    while True:
        try:
            async with api.request("GET", "events", query=query) as response:
                async for lines in _whole_lines(iter_body(response)):
                    await send(b"".join(b'{"Event":%b}\n' % line for line in lines.splitlines()))
        except Unavailable:
            pass  # `_picture` reports the lost connection
        await asyncio.sleep(AGAIN_S)


async def _past_events(api: AsyncClient, send: Send) -> None:
    """Without those of tasks and of the swarm: the timeline has them."""
    filters = msgspec.json.encode(EVENTS | {"scope": ["local"]}).decode()
    query = urllib.parse.urlencode({"filters": filters, "since": 1, "until": f"{time.time():.6f}"})
    try:
        async with api.request("GET", "events", query=query) as response:
            body = b"".join([piece async for piece in iter_body(response)]) if response.status == 200 else b""
    except Unavailable:
        return
    if lines := [line for line in body.splitlines() if TASK_ID_LABEL.encode() not in line]:
        await send(b'{"Past":[%b]}\n' % b",".join(lines[-PAST_MAX:]))


def _encode_line(name: str, text: str) -> bytes:
    return msgspec.json.encode({name: text}) + b"\n"


async def _whole_lines(arriving: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the received bytes up to the last line end."""
    rest: list[bytes] = []
    async for piece in arriving:
        lines, newline, begun = piece.rpartition(b"\n")
        if newline:
            yield b"".join([*rest, lines, newline])
            rest = []
        rest.append(begun)
