"""Commands in a task, and connections to its ports: `shoal exec`, `run` and `forward`."""

import re
from typing import Final

import msgspec
from aiohttp import web

from api.errors import Forbidden, NotFound, Unavailable
from api.rules.access.grants import EXEC, Need
from api.server.http import read_json
from api.server.requestkeys import BODY
from api.types.base import Api
from api.types.exec import ExecBody
from api.types.objects import Service, Task
from base import decoding
from daemon.access.stack.call import Call
from daemon.access.stack.execgrant.sessions import find_needs, serve_while_granted
from manager.access.stack.commands import service_of
from manager.access.stack.tasks import lacks_confinement
from manager.controlapi.lookup import find_task

_WHOLE_ID: Final = re.compile(r"[0-9a-f]{64}")
_RAW_SOCKETS: Final = "capability:NET_RAW"


class _HostConfig(Api, kw_only=True):
    cap_drop: list[str] | None = None


class _Container(Api, kw_only=True):
    host_config: _HostConfig


async def create_exec(call: Call) -> web.StreamResponse:
    task, service, _ = await _authorize(call)
    body = await read_json(call.request, ExecBody)
    # The other options are settings of a spec that need no grant, such as the user.
    if body.privileged:
        raise call.owner.scope.refusal("a privileged command")
    # The node gets what was checked, because its release may read the client's own text differently.
    call.request[BODY] = msgspec.json.encode(body)
    await _require_confinement(call, task, service)
    return await call.work()


async def start_exec(call: Call) -> web.StreamResponse:
    _, _, needs = await _authorize(call)
    _require_whole_exec_id(call)
    return await serve_while_granted(call, needs)


async def use_exec(call: Call) -> web.StreamResponse:
    """Its exit status and its terminal's size. Only the client that has created the command knows its ID."""
    _find_own_task(call)
    _require_whole_exec_id(call)
    return await call.work()


async def attach(call: Call) -> web.StreamResponse:
    task, service, needs = await _authorize(call)
    _require_one_off(call, task)
    await _require_confinement(call, task, service)
    return await serve_while_granted(call, needs)


async def resize(call: Call) -> web.StreamResponse:
    task, _, _ = await _authorize(call)
    _require_one_off(call, task)
    return await call.work()


async def connect(call: Call) -> web.StreamResponse:
    _, _, needs = await _authorize(call)
    return await serve_while_granted(call, needs)


def _find_own_task(call: Call) -> tuple[Task, Service]:
    """The handler gets the ID, so that it cannot find another task than the one that was checked."""
    task = find_task(call.owner.view, call.request.match_info["id"])
    service = service_of(call.owner, task)
    call.owner.scope.require(_describe(service), [Need(EXEC)])
    call.request.match_info["id"] = task.id
    return task, service


async def _authorize(call: Call) -> tuple[Task, Service, list[Need]]:
    task, service = _find_own_task(call)
    needs = await find_needs(call, service, [task])
    call.owner.scope.require(_describe(service), needs)
    return task, service, needs


def _describe(service: Service) -> str:
    return f"access to the tasks of {service.spec.name}"


def _require_whole_exec_id(call: Call) -> None:
    """A node also accepts a prefix. With that, the client could find an administrator's privileged command, and start
    it or read its arguments."""
    if not _WHOLE_ID.fullmatch(call.request.match_info["exec"]):
        raise NotFound(f"No such exec instance: {call.request.match_info['exec'][:64]}")


def _require_one_off(call: Call, task: Task) -> None:
    """Only `shoal run` needs the streams of a task's own process."""
    if not task.spec.container_spec.wait_for_attach:
        raise call.owner.scope.refusal("attaching to a task that shoal run has not started")


async def _require_confinement(call: Call, task: Task, service: Service) -> None:
    """A task from before the stack's first certificate still has NET_RAW. Only its container shows that."""
    if call.owner.scope.has(_RAW_SOCKETS):
        return
    if lacks_confinement(task, await _fetch_dropped_capabilities(call, task)):
        raise Forbidden(
            f"access denied: this task of {service.spec.name} began before its stack had a certificate, so it can use "
            f"raw sockets. Replace it first: shoal restart {service.spec.name}"
        )


async def _fetch_dropped_capabilities(call: Call, task: Task) -> list[str]:
    """Raises Conflict, Unavailable."""
    response = b""
    async with call.manager.control.open_tunnel(task.id) as (container_id, tunnel):
        await tunnel.write(f"GET /containers/{container_id}/json HTTP/1.0\r\nHost: shoald\r\n\r\n".encode())
        while data := await tunnel.read():
            response += data
    try:
        return decoding.from_json(response.partition(b"\r\n\r\n")[2], _Container).host_config.cap_drop or []
    except msgspec.DecodeError:
        raise Unavailable(f"the node of task {task.id} has not described its container") from None
