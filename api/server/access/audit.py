"""Turns requests into entries of the audit log. No failure here reaches the client."""

import asyncio
import logging
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple, Protocol

from aiohttp import web
from msgspec.structs import replace

from api.errors import Forbidden
from api.rules.specs.specdiff import Spec, logged_differences
from api.server.access import summary
from api.server.access.identity import Identity, with_ui_user
from api.server.access.notes import NOTES, Notes
from api.server.access.routes import AUDITED, AUDITED_FOR_ADMINS
from api.server.errormap import status_of
from api.server.http import Route, is_admin, stack_client, version_of
from api.server.requestkeys import BODY, GRANT_USE, IDENTITY
from api.types.audit import UI_USER_HEADER, AuditEntry
from api.types.swarm import ServiceSpec

log = logging.getLogger(__name__)
HANDLER_ERROR: web.RequestKey[Exception] = web.RequestKey("handler_error", Exception)
"""Recorded as a failure, whatever its status."""
READ_AGAIN_S: Final = 60.0
"""A dashboard reads the swarm all the time, and would push changes out of the log with an entry for each read."""


class Target(NamedTuple):
    name: str
    id: str = ""
    node_id: str = ""
    """Of a task."""
    stack: str = ""


class AuditBackend(Protocol):
    def find(self, kind: str, ref: str) -> Target:
        """From memory. An unknown object has the name `ref`."""
        ...

    def record(self, entry: AuditEntry, node_id: str = "") -> None:
        """Adds the ID, time and node, and returns at once. `node_id`: the node that has carried out the request."""
        ...


class Recording:
    """Of one request to an audited route."""

    def __init__(self, backend: AuditBackend, request: web.Request, action: str) -> None:
        self._backend = backend
        self._request = request
        self._action = action
        self._notes = request[NOTES] = Notes(on_hijack=lambda: self.write(101))
        self._written = False
        self._target = Target("")
        with _log_audit_errors():  # now, because the request may remove the object
            self._target = _find_target(backend, request, action)

    def write(self, status: int, response: web.StreamResponse | None = None) -> None:
        """Only the first call counts. `status`: 0 if the client has left, and that has ended the work."""
        if not self._written:
            self._written = True
            with _log_audit_errors():
                self._write(status, response)

    def _write(self, status: int, response: web.StreamResponse | None) -> None:
        request, notes, target = self._request, self._notes, self._target
        body = summary.parse_json_object(request.get(BODY))
        if self._action == "stack.lock" and body.get("Renew") and status == 204:
            return  # a deployment renews its lock for as long as it runs
        if self._action == "stack.unlock" and not request.query.get("token"):
            return  # it releases nothing: `shoal deploy` asks in this way whether all managers are upgraded
        created = _created_id_of(response)
        if not target.name:
            if created:
                target = self._backend.find(self._action.partition(".")[0], created)
            target = Target(summary.requested_name(request.query, body) or target.name, created, stack=target.stack)
        lines: Iterable[str] = summary.summarize_request(request.query, body, target.name)
        if notes.specs is not None:
            differences = logged_differences(*map(self._with_network_names, notes.specs))
            changes = sorted(differences, key=summary.rank_line)
            lines = [*summary.summarize_request(request.query, {}, target.name), *changes]
        elif self._action == "service.update":  # a refused rollback, which ignores the body
            lines = summary.summarize_request(request.query, {}, target.name)
        elif self._action.endswith("exec") and (exec_id := created or request.match_info.get("exec")):
            lines = [*lines, f"exec={exec_id[:12]}"]
        elif self._action == "exec.start":
            lines = [f"exec={request.match_info['id'][:12]}"]
        if not status:
            result = "cancelled"
        elif status >= 400 or notes.failed:
            result = "failed"
        else:
            result = "ok"
        entry = _build_entry(request, self._action, target, lines, result, status)
        self._backend.record(entry, notes.node_id or target.node_id)

    def _with_network_names(self, spec: Spec) -> Spec:
        """A stored spec has IDs, and a request may have names."""
        if not isinstance(spec, ServiceSpec):
            return spec
        task = spec.task_template
        named = [
            replace(attachment, target=self._backend.find("network", attachment.target).name)
            for attachment in task.networks
        ]
        return replace(spec, task_template=replace(task, networks=named))


def with_audit_entry(backend: AuditBackend, route: Route) -> Route:
    """The route, which writes its entry when its handler ends, even if the client has left by then."""
    if read_action := AUDITED_FOR_ADMINS.get(f"{route.method} {route.path}"):
        return _recorded_read(backend, route, read_action)
    action = action_of(route)
    if not action:
        return route

    async def handler(request: web.Request) -> web.StreamResponse:
        recording = Recording(backend, request, action)
        try:
            response = await route.handler(request)
        except asyncio.CancelledError, ConnectionResetError:
            recording.write(0)
            raise
        except Exception as error:
            if isinstance(error, Forbidden) and stack_client(request):
                raise  # the leader has applied the scope, which `record_denial` records
            request[HANDLER_ERROR] = error
            recording.write(status_of(error, version_of(request)))
            raise
        recording.write(response.status, response)
        return response

    return Route(route.method, route.path, handler, route.cancellable, route.slashes)


def _recorded_read(backend: AuditBackend, route: Route, action: str) -> Route:
    recent: dict[Identity, float] = {}

    async def handler(request: web.Request) -> web.StreamResponse:
        response = await route.handler(request)
        who, now = request[IDENTITY], time.monotonic()
        for earlier in [other for other, read_at in recent.items() if now - read_at >= READ_AGAIN_S]:
            del recent[earlier]
        if is_admin(request) and who not in recent:
            recent[who] = now
            Recording(backend, request, action).write(response.status)
        return response

    return replace(route, handler=handler)


def action_of(route: Route) -> str:
    return AUDITED.get(f"{route.method} {route.path}", "")


def record_denial(backend: AuditBackend, request: web.Request, route: Route | None, error: Exception) -> None:
    """By a role, an authorization plugin or the check of origins."""
    if request.get(HANDLER_ERROR) is not error:
        with _log_audit_errors():
            action, target = "client.request", Target("")
            if route is not None:
                action = action_of(route) or action
                target = _find_target(backend, request, action)
            backend.record(_build_entry(request, action, target, [f"{request.method} {request.path}"], "denied", 403))


def record_grant_use(backend: AuditBackend, request: web.Request) -> None:
    """At the beginning of the request, because a client may follow a log for days."""
    if GRANT_USE in request:
        action, name = request[GRANT_USE]
        with _log_audit_errors():
            backend.record(_build_entry(request, action, Target(name), [], "ok", 200))


def _find_target(backend: AuditBackend, request: web.Request, action: str) -> Target:
    ref = request.match_info.get("name") or request.match_info.get("id")
    if action == "container.commit":
        ref = request.query.get("container")
    return backend.find(action.partition(".")[0], ref) if ref else Target("")


def _created_id_of(response: Any) -> str:
    if not isinstance(response, web.Response) or response.status != 201 or not isinstance(response.body, bytes):
        return ""
    body = summary.parse_json_object(response.body)
    return str(body.get("ID") or body.get("Id") or "")


def _build_entry(
    request: web.Request, action: str, target: Target, lines: Iterable[str], result: str, status: int
) -> AuditEntry:
    who = with_ui_user(request[IDENTITY], request.headers.get(UI_USER_HEADER))
    return AuditEntry(
        id="",
        time="",
        node="",
        user=summary.shorten(who.user),
        via=who.via,
        address=who.address,
        role=who.role.value,
        action=action,
        object=summary.shorten(target.name),
        object_id=summary.shorten(target.id),
        stack=summary.shorten(target.stack),
        summary=summary.limit_lines(lines),
        result=result,
        status=status,
    )


@contextmanager
def _log_audit_errors() -> Iterator[None]:
    try:
        yield
    except Exception:
        log.exception("failed to record a request in the audit log")
