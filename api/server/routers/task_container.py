"""A task's container, on whatever node it runs: its state, log, use and processes, and commands in it.

`/containers/task/{id}/PAGE` answers as `/containers/{container}/PAGE` does on the task's node, and
`/exec/task/{id}/{exec}/PAGE` as `/exec/{exec}/PAGE`. The request travels there, and the response back.

Proxies that filter the API by paths have rules for `/containers` and `/exec`, and these rules have to count here, too.
The pages were below `/tasks` once. Clients are led on from there, so a proxy sees the new path.
"""

import asyncio
import re
import urllib.parse
from typing import NamedTuple

import msgspec
from aiohttp import web

from api.errors import InvalidArgument, ShoalError, Unavailable
from api.server.backends import ClusterBackend
from api.server.hijack import RawStream
from api.server.http import Route, body_of, certificate_of, hijack, reply, version_of
from api.server.requestkeys import HEADERS, STREAMING, WHOLE
from api.types.access import CERTIFICATE_HEADER
from api.types.tunnel import TunnelStream
from api.wire import versions

HEAD_BYTES_MAX = 64 * 1024
LINGER_S = 10.0
JSON = "application/json"
_STATUS = re.compile(rb"HTTP/1\.[01] (\d{3}) ")
_KIND = re.compile(rb"\r\ncontent-type: *([^;\r]+)", re.IGNORECASE)


class Head(NamedTuple):
    """The head of a response, with the bytes behind the head."""

    status: int
    kind: str
    rest: bytes


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""

    async def of_container(request: web.Request) -> web.StreamResponse:
        task, what = request.match_info["id"], request.match_info["what"]
        async with backend.control().open_tunnel(task) as (container_id, tunnel):
            head = await _forward_request(request, tunnel, f"containers/{container_id}/{what}")
            if not request.get(WHOLE):
                return await _relay_response(request, head, tunnel)
            body = head.rest
            while data := await tunnel.read():
                body += data
            try:
                return reply(request, msgspec.json.decode(body), status=head.status)
            except msgspec.DecodeError:
                raise Unavailable("the task's node sent no response") from None

    async def of_exec(request: web.Request) -> web.StreamResponse:
        task, what = request.match_info["id"], request.match_info["what"]
        async with backend.control().open_tunnel(task) as (_, tunnel):
            return await _relay_response(
                request, await _forward_request(request, tunnel, f"{_exec(request)}/{what}"), tunnel
            )

    async def start(request: web.Request) -> web.StreamResponse:
        body = await body_of(request)
        async with backend.control().open_tunnel(request.match_info["id"]) as (_, tunnel):
            head = await _forward_request(request, tunnel, f"{_exec(request)}/start", body)
            if head.status != 200 or _read_body_flag(body, "Detach"):
                return await _relay_response(request, head, tunnel)
            connection = await hijack(request, framed=not _read_body_flag(body, "Tty"))
            await _join(connection, head.rest, tunnel)
            return connection.response

    async def attach(request: web.Request) -> web.StreamResponse:
        task = await backend.control().get_task(request.match_info["id"])
        async with backend.control().open_tunnel(task.id) as (container_id, tunnel):
            head = await _forward_request(request, tunnel, f"containers/{container_id}/attach", b"")
            if head.status != 200:
                return await _relay_response(request, head, tunnel)
            connection = await hijack(request, framed=not task.spec.container_spec.tty)
            await _join(connection, head.rest, tunnel)
            return connection.response

    async def connect(request: web.Request) -> web.StreamResponse:
        async with backend.control().open_tunnel(request.match_info["id"]) as (container_id, tunnel):
            head = await _forward_request(request, tunnel, f"containers/{container_id}/connect", b"")
            if head.status != 200:
                return await _relay_response(request, head, tunnel)
            connection = await hijack(request, framed=False)
            await _join(connection, head.rest, tunnel)
            return connection.response

    return [
        Route("GET", "/containers/task/{id}/{what:json|logs|stats|top}", of_container),
        Route("POST", "/containers/task/{id}/{what:exec}", of_container),
        Route("POST", "/containers/task/{id}/{what:resize}", of_container),
        Route("POST", "/containers/task/{id}/attach", attach),
        Route("POST", "/containers/task/{id}/connect", connect),
        Route("GET", "/exec/task/{id}/{exec}/{what:json}", of_exec),
        Route("POST", "/exec/task/{id}/{exec}/{what:resize}", of_exec),
        Route("POST", "/exec/task/{id}/{exec}/start", start),
        Route("GET", "/tasks/{id}/container/{what:json|logs|stats|top}", _redirect_old_path),
        Route("POST", "/tasks/{id}/container/{what:exec}", _redirect_old_path),
        Route("GET", "/tasks/{id}/exec/{exec}/{what:json}", _redirect_old_path),
        Route("POST", "/tasks/{id}/exec/{exec}/{what:resize|start}", _redirect_old_path),
    ]


async def _redirect_old_path(request: web.Request) -> web.StreamResponse:
    """Lead a client on from the old path, with its method and body."""
    version, _, rest = request.rel_url.raw_path.partition("/tasks/")
    task, kind, page = rest.split("/", 2)
    path = f"{version}/{'containers' if kind == 'container' else kind}/task/{task}/{page}"
    query = request.rel_url.raw_query_string
    response = reply(request, {"message": f"this page is at {path}"}, status=307)
    response.headers["Location"] = path + (f"?{query}" if query else "")
    return response


def _exec(request: web.Request) -> str:
    """The exec's path. The client's id goes into a request written here, so it must stay a single word."""
    return f"exec/{urllib.parse.quote(request.match_info['exec'], safe='')}"


async def _forward_request(request: web.Request, tunnel: TunnelStream, path: str, body: bytes | None = None) -> Head:
    """Send the request on, to another path. HTTP/1.0: the response ends with the connection, and has no chunks."""
    if body is None:
        body = await body_of(request)
    query = request.rel_url.raw_query_string
    target = f"/v{versions.format_version(version_of(request))}/{path}" + (f"?{query}" if query else "")
    headers = f"Content-Type: {JSON}\r\n" if body else ""
    if certificate := certificate_of(request):
        headers += f"{CERTIFICATE_HEADER}: {certificate}\r\n"
    head = f"{request.method} {target} HTTP/1.0\r\nHost: shoald\r\n{headers}Content-Length: {len(body)}\r\n\r\n"
    await tunnel.write(head.encode() + body)
    response = b""
    while b"\r\n\r\n" not in response:
        data = await tunnel.read()
        response += data
        if not data or len(response) > HEAD_BYTES_MAX:
            raise Unavailable("the task's node sent no response")
    lines, _, rest = response.partition(b"\r\n\r\n")
    status, content = _STATUS.match(lines), _KIND.search(lines)
    return Head(int(status[1]) if status else 502, content[1].decode() if content else "", rest)


async def _relay_response(request: web.Request, head: Head, tunnel: TunnelStream) -> web.StreamResponse:
    """Hand the answer on during its arrival."""
    response = web.StreamResponse(status=head.status)
    if head.kind:
        response.content_type = head.kind
    request[STREAMING] = response
    response.headers.update(request[HEADERS])
    await response.prepare(request)
    data = head.rest or await tunnel.read()
    while data:
        await response.write(data)
        data = await tunnel.read()
    return response


async def _join(connection: RawStream, first: bytes, tunnel: TunnelStream) -> None:
    """Both ways, until the command has ended or the client is gone."""

    async def up() -> None:
        data = b"-"
        while data:
            data = await connection.read()
            await tunnel.write(data)

    async def down() -> None:
        data = first or await tunnel.read()
        while data:
            await connection.write(data)
            data = await tunnel.read()

    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(work) for work in (down(), connection.wait_lost(), up())]
            await asyncio.wait(tasks[:2], return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
    except* ShoalError, OSError:
        pass  # the node or the client is gone: the end of the connection says so
    connection.linger_s = LINGER_S
    await connection.close()


def _read_body_flag(body: bytes, name: str) -> bool:
    """A switch in a JSON body. Raises InvalidArgument."""
    try:
        document = msgspec.json.decode(body) if body.strip() else {}
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidArgument(f"invalid JSON: {error}") from None
    return isinstance(document, dict) and bool(document.get(name))
