"""The lock and the history of a stack's deployments (api/server/ENDPOINTS.md)."""

from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from aiohttp import web
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.server.access.identity import Identity
from api.server.backends import ImagePinner
from api.server.http import Route, empty_response, is_admin, query_flag, query_text, read_json, reply
from api.server.requestkeys import IDENTITY
from api.types.access import VersionKey
from api.types.stacks import LockBody, ResultBody, RevisionBody, RevisionNumber, StackHistory
from api.types.swarm import IMAGE_ID_LABEL, ServiceSpec


class StackBackend(Protocol):
    async def lock(self, stack: str, body: LockBody) -> None: ...

    async def unlock(self, stack: str, token: str) -> None: ...

    async def begin_revision(self, stack: str, body: RevisionBody) -> RevisionNumber: ...

    async def finish(self, stack: str, body: ResultBody) -> int: ...

    async def clear(self, stack: str) -> None: ...

    async def version_key(self, stack: str, *, is_admin: bool) -> VersionKey: ...

    async def history(self, stack: str, *, specs: bool) -> StackHistory: ...


def routes(backend: Callable[[], StackBackend], images: ImagePinner) -> list[Route]:
    """The routes of this area. `backend` fails on a node that is no manager."""

    async def lock(request: web.Request) -> web.StreamResponse:
        stacks, body = backend(), await read_json(request, LockBody)
        body.holder = _verify_holder(body.holder, request.get(IDENTITY))
        await stacks.lock(request.match_info["name"], body)
        return empty_response()

    async def unlock(request: web.Request) -> web.StreamResponse:
        await backend().unlock(request.match_info["name"], query_text(request, "token"))
        return empty_response()

    async def begin(request: web.Request) -> web.StreamResponse:
        stacks, body = backend(), await read_json(request, RevisionBody)
        body.services = [await _pin_image(images, spec) for spec in body.services]
        begun = await stacks.begin_revision(request.match_info["name"], body)
        for spec in body.services:
            await images.on_spec_stored(spec)
        return reply(request, begun, status=201)

    async def finish(request: web.Request) -> web.StreamResponse:
        number = await backend().finish(request.match_info["name"], await read_json(request, ResultBody))
        return reply(request, RevisionNumber(number=number))

    async def history(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend().history(request.match_info["name"], specs=query_flag(request, "specs")))

    async def clear(request: web.Request) -> web.StreamResponse:
        await backend().clear(request.match_info["name"])
        return empty_response()

    async def version_key(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend().version_key(query_text(request, "stack"), is_admin=is_admin(request)))

    async def grant_check(request: web.Request) -> web.StreamResponse:
        """Only a stack's certificate needs grants, and `daemon.access.stack` has refused it if one is missing."""
        backend()
        return empty_response()

    return [
        Route("POST", "/swarm/stacks/{name}/grant-check", grant_check),
        Route("POST", "/swarm/version-key", version_key),
        Route("POST", "/swarm/stacks/{name}/lock", lock),
        Route("DELETE", "/swarm/stacks/{name}/lock", unlock),
        Route("GET", "/swarm/stacks/{name}/revisions", history),
        Route("POST", "/swarm/stacks/{name}/revisions", begin),
        Route("DELETE", "/swarm/stacks/{name}/revisions", clear),
        Route("POST", "/swarm/stacks/{name}/result", finish),
    ]


def _verify_holder(holder: str, who: Identity | None) -> str:
    """The client says `USER@HOST`. The daemon knows the user better, unless that is root, who may act for others."""
    if not holder or who is None or who.via not in ("tls", "sudo", "unix"):
        return holder
    if who.via == "unix" and who.names_users:
        return holder
    _, at, host = holder.partition("@")
    return f"{who.user}{at}{host}"


async def _pin_image(images: ImagePinner, spec: ServiceSpec) -> ServiceSpec:
    """Only the manager chooses pins, whatever the client has sent."""
    if IMAGE_ID_LABEL in spec.task_template.container_spec.labels:
        with suppress(InvalidArgument):  # the label may be older than the service's image
            return (await images.pin(spec, None, "", local=True))[0]
    return replace(spec, task_template=replace(spec.task_template, pinned_image=None))
