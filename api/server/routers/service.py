"""Service endpoints (v1.24 section 3.9): parse, call, reply."""

import logging
from collections.abc import Sequence
from functools import partial
from typing import Protocol

import msgspec
from aiohttp import web

from api.errors import InvalidArgument
from api.rules.labels import accesscontrol
from api.server.access.notes import notes_of
from api.server.backends import ClusterBackend, ControlBackend, ImagePinner
from api.server.connection import Connection
from api.server.convert.oldclients import with_unknown_fields
from api.server.convert.swarm import service_view
from api.server.http import (
    Route,
    body_of,
    certificate_of,
    empty_response,
    is_first,
    query_filters,
    query_flag,
    query_text,
    read_json,
    reply,
    version_of,
)
from api.server.queries import parse_boolean, required_version
from api.types.access import CERTIFICATE_LABEL
from api.types.auth import decode_auth
from api.types.mountsharing import start_first_warning
from api.types.objects import Service
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm import ServiceSpec
from api.types.swarm_views import ServiceCreated, ServiceUpdated

log = logging.getLogger(__name__)

FILTERS = ("id", "label", "name", "mode", "runtime")


DOCKER_CLI = "Docker-Client/"
DECODING_CLIENTS = (DOCKER_CLI, "docker-sdk-", "Go-http-client/")
"""The response of API 1.24 to an update is empty. Clients made for later versions decode an object whatever version
they ask for, and fail on an empty body; their User-Agent identifies them."""


class ServiceNetworks(Protocol):
    async def with_swarm_targets(self, spec: ServiceSpec, control: ControlBackend) -> ServiceSpec:
        """The spec without references that only this host can resolve. Raises Forbidden."""
        ...


def _read_registry_auth(request: web.Request) -> str:
    """The login for pulling nodes, unchanged; empty for none. So is a broken login: some clients send `null`."""
    header = request.headers.get("X-Registry-Auth", "")
    try:
        return header if decode_auth(header) is not None else ""
    except InvalidArgument as error:
        log.warning("ignoring invalid registry credentials path=%s error=%s", request.path, error.message)
        return ""


def _command_id_of(request: web.Request) -> str:
    """The API has no request for a whole stack, but the docker CLI keeps one connection for each command."""
    return request.protocol.id if isinstance(request.protocol, Connection) else ""


async def warnings_of(control: ControlBackend, spec: ServiceSpec, more: Sequence[str] = ()) -> list[str] | None:
    of_labels = [*control.warnings(spec), *await control.program_warnings(spec)]
    return [*filter(None, [start_first_warning(spec)]), *of_labels, *more] or None


def _stop_warnings(service: Service) -> list[str]:
    if not service.stopped_at:
        return []
    name = service.spec.name
    return [f"{name} is stopped, so it gets no tasks, and a wait for them lasts until you run shoal start {name}"]


def _canary_warnings(service: Service) -> list[str]:
    """The docker CLI waits until all tasks have the newest spec."""
    if service.canary is None or service.canary.promoted_spec is None:
        return []
    replicated = service.spec.mode.replicated
    if replicated is not None and (replicated.replicas or 0) <= service.canary.count:
        return []
    return [
        f"{service.spec.name} has a canary, so without --detach this command waits until you run shoal promote "
        f"{service.spec.name}. Ctrl-C ends only the wait"
    ]


def _rollback_warnings(before: Service, restored: ServiceSpec) -> list[str] | None:
    notes = accesscontrol.describe_rollback_losses(before.spec, restored)
    files = accesscontrol.password_files(before.previous_spec or restored)
    if any(restored.labels.get(file.label) != file.value_with(file.name) for file in files):
        notes.append("keeps its present passwords. To restore the earlier ones, deploy that file")
    return [f"{restored.name}: {note}" for note in notes] or None


async def _was_read_back(request: web.Request) -> bool:
    """Whether the client sends a spec that it has inspected, as `docker service scale` does, and not one that it has
    made from a file. Responses of API 1.25 and later name the runtime; stack files do not, and need such a version."""
    template = msgspec.json.decode(await body_of(request)).get("TaskTemplate")
    return is_first(request) or (isinstance(template, dict) and bool(template.get("Runtime")))


def routes(backend: ClusterBackend, networks: ServiceNetworks, images: ImagePinner) -> list[Route]:
    """The routes of this area."""

    async def list_services(request: web.Request) -> web.StreamResponse:
        control, first = backend.control(), is_first(request)
        services = await control.list_services(query_filters(request, FILTERS))
        if version_of(request) < (1, 41) or not query_flag(request, "status"):
            return reply(request, [service_view(service, first=first) for service in services])
        counted = zip(services, control.count_tasks(services), strict=True)
        return reply(request, [service_view(service, counts=counts, first=first) for service, counts in counted])

    async def create(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        spec, auth = await read_json(request, ServiceSpec), _read_registry_auth(request)
        spec = await networks.with_swarm_targets(spec, control)
        if ONE_OFF_LABEL in spec.labels and (certificate := certificate_of(request)):
            spec = msgspec.structs.replace(spec, labels=spec.labels | {CERTIFICATE_LABEL: certificate})
        notes_of(request).specs = ServiceSpec(name=spec.name), spec
        spec, warnings = await images.pin(spec, None, auth, local=query_flag(request, "localImage"))
        service_id = await control.create_service(spec, auth, command=_command_id_of(request))
        await images.on_spec_stored(spec)
        created = ServiceCreated(id=service_id, warnings=await warnings_of(control, spec, warnings))
        return reply(request, created, status=201)

    async def inspect(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        service = await control.get_service(request.match_info["id"])
        return reply(
            request,
            service_view(
                service,
                defaults=parse_boolean(request, "insertDefaults"),
                waiting=control.list_waiting_tasks(service),
                next_run=control.next_run(service),
                first=is_first(request),
            ),
        )

    async def remove(request: web.Request) -> web.StreamResponse:
        await backend.control().remove_service(request.match_info["id"])
        return empty_response(200)

    async def update(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        version = required_version(request)
        roll_back, login_from = query_text(request, "rollback"), query_text(request, "registryAuthFrom")
        if roll_back not in ("", "none", "previous"):
            raise InvalidArgument(f"unrecognized rollback option {roll_back}")
        if login_from not in ("", "spec", "previous-spec"):
            raise InvalidArgument(
                "unsupported registryAuthFrom value", legacy_message=f"unsupported registryAuthFrom value: {login_from}"
            )
        spec = await read_json(request, ServiceSpec)
        back, auth = roll_back == "previous", _read_registry_auth(request)
        if login_from == "previous-spec" and not auth and not is_first(request):
            before = await control.get_service(request.match_info["id"])
            if before.previous_spec is None:
                raise InvalidArgument("service does not have a previous spec")
        warnings: list[str] = []
        before = await control.get_service(request.match_info["id"])
        if back and before.previous_spec is not None:
            notes_of(request).specs = before.spec, before.previous_spec
        elif not back:
            spec = await networks.with_swarm_targets(spec, control)
            local, read_back = query_flag(request, "localImage"), await _was_read_back(request)
            from_cli = read_back and request.headers.get("User-Agent", "").startswith(DOCKER_CLI)
            if from_cli:
                template = with_unknown_fields(spec.task_template, before.spec.task_template, version_of(request))
                spec = msgspec.structs.replace(spec, task_template=template)
            # `docker service update` always sends a login, or says where to take it from.
            scaling = from_cli and not login_from and not request.headers.get("X-Registry-Auth")
            spec, warnings = await images.pin(spec, before, auth, local=local, read_back=read_back, scaling=scaling)
            notes_of(request).specs = before.spec, spec
        # A command that edits or scales several services has no file.
        ref, command = (
            request.match_info["id"],
            "" if back or await _was_read_back(request) else _command_id_of(request),
        )
        keeps_nodes = query_flag(request, "keepNodes")
        await control.update_service(ref, spec, version, auth, roll_back=back, keeps_nodes=keeps_nodes, command=command)
        if not back:
            await images.on_spec_stored(spec)
        if not is_first(request) or request.headers.get("User-Agent", "").startswith(DECODING_CLIENTS):
            if back:
                restored = await control.get_service(before.id)
                return reply(request, ServiceUpdated(warnings=_rollback_warnings(before, restored.spec)))
            if request.headers.get("User-Agent", "").startswith(DOCKER_CLI):
                warnings = [*warnings, *_stop_warnings(before)]
            if from_cli:
                warnings = [*warnings, *_canary_warnings(await control.get_service(before.id))]
            return reply(request, ServiceUpdated(warnings=await warnings_of(control, spec, warnings)))
        return empty_response(200)

    async def promote(request: web.Request) -> web.StreamResponse:
        version = required_version(request) if "version" in request.query else 0
        await backend.control().promote_service(request.match_info["id"], version)
        return empty_response(200)

    async def set_stopped(request: web.Request, *, is_stopped: bool) -> web.StreamResponse:
        await backend.control().set_stopped(request.match_info["id"], is_stopped=is_stopped)
        return empty_response(200)

    return [
        Route("GET", "/services", list_services),
        Route("POST", "/services/create", create),
        Route("GET", "/services/{id}", inspect),
        Route("DELETE", "/services/{id}", remove),
        Route("POST", "/services/{id}/update", update),
        Route("POST", "/services/{id}/promote", promote),
        Route("POST", "/services/{id}/stop", partial(set_stopped, is_stopped=True)),
        Route("POST", "/services/{id}/start", partial(set_stopped, is_stopped=False)),
    ]
