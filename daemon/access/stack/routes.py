"""The routes that a stack's certificate may use, each with its rule. All others are refused."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from aiohttp import web

from api.errors import NotFound
from api.rules.access.grants import Need, registry_needs
from api.server.http import query_text, read_json, reply
from api.server.requestkeys import WHOLE
from api.server.routers.firewall import read_ports
from api.types.access import GrantCheck
from api.types.auth import AuthConfig
from api.types.container import ContainerBrief
from api.types.dataplan import DataRequest
from api.types.firewall import NodeFirewall
from api.types.labels import COMPOSE_PROJECT_LABEL
from api.types.network import NetworkCreate
from api.types.objects import Service, Task
from api.types.servicestatus import PlanRequest
from api.types.swarm import BUILD_REPOSITORY
from api.types.volumeviews import BackupBody, RemovalBody
from base import decoding
from daemon.access.stack.beforebuild import find_needs
from daemon.access.stack.call import Call, Rule, fetch_body, fetch_full_and_masked
from daemon.access.stack.execgrant import records, tasks
from manager.access.stack import specs
from manager.access.stack.ownership import Ownership, stack_of
from manager.access.stack.volumes import needs_of_existing
from manager.controlapi.lookup import find_service, find_task
from manager.controlapi.networks import find_network
from manager.httpproxy.routes import config_of
from worker.engine.builder.scope import is_built_by
from worker.engine.images.model import no_such_image_error
from worker.engine.images.reference import combine, parse
from worker.engine.registry.login import registry_of


async def allow_always(call: Call) -> web.StreamResponse:
    return await call.work()


async def leave_to_leader(call: Call) -> web.StreamResponse:
    """The handler acts only through operations, which `manager.access.stack` checks."""
    return await call.work()


async def leave_to_builder(call: Call) -> web.StreamResponse:
    """The client has a BuildKit of its own, which applies `worker.engine.builder.scope`."""
    return await call.work()


async def respond_as_reader(call: Call) -> web.StreamResponse:
    return reply(call.request, (await fetch_full_and_masked(call))[1])


def _own_in_full(labels_of: Callable[[Ownership, Any], Mapping[str, str]]) -> Rule:
    """Objects of other stacks stay in lists, as readers see them, because a deployment looks for other writers."""

    async def rule(call: Call) -> web.StreamResponse:
        def choose_view(full: Any, masked: Any) -> Any:
            return full if call.owner.owns(labels_of(call.owner, full)) else masked

        full, masked = await fetch_full_and_masked(call)
        return reply(
            call.request,
            list(map(choose_view, full, masked, strict=True)) if isinstance(full, list) else choose_view(full, masked),
        )

    return rule


def _service_labels(owner: Ownership, service_id: str) -> Mapping[str, str]:
    service = owner.view.get(Service, service_id)
    return service.spec.labels if service is not None else {}


def _name_of(owner: Ownership, ref: str) -> str:
    """For a refusal: the user has not typed the service's ID."""
    service = owner.view.get(Service, ref)
    return service.spec.name if service is not None else ref


async def _compose_containers(call: Call) -> web.StreamResponse:
    """A deployment looks for the data that Compose has left."""
    _, rows = await fetch_full_and_masked(call)
    covers = call.owner.scope.covers
    return reply(call.request, [row for row in rows if covers((row["Labels"] or {}).get(COMPOSE_PROJECT_LABEL, ""))])


async def _own_filtered_ports(call: Call) -> web.StreamResponse:
    """A deployment reports only on its own services' ports, those that it may publish, and the HTTP proxy's."""
    nodes = decoding.from_json(await fetch_body(call), list[NodeFirewall])
    own = {
        f"{port.published_port}/{port.protocol}"
        for service in call.owner.view.all(Service)
        if service.endpoint is not None and call.owner.owns(service.spec.labels)
        for port in service.endpoint.ports
    }
    own |= {port for port in read_ports(call.request) if call.owner.scope.has(f"port:{port.removesuffix('/tcp')}")}
    proxy = config_of(call.owner.view).listeners
    own |= {f"{proxy.http_port}/tcp", f"{proxy.https_port}/tcp"}
    for node in nodes:
        node.filtered = [filtered for filtered in node.filtered if filtered.port in own]
    return reply(call.request, nodes)


async def _own_stack(call: Call) -> web.StreamResponse:
    call.owner.require_stack(call.request.match_info.get("name") or query_text(call.request, "stack"))
    return await call.work()


async def _own_history(call: Call) -> web.StreamResponse:
    """The client goes on to read the stacks that it names, and each denial would be an entry in the audit log."""
    call.owner.require_stack(call.request.match_info["name"])
    history, _ = await fetch_full_and_masked(call)
    history["OthersWithValues"] = list(filter(call.owner.scope.covers, history["OthersWithValues"]))
    return reply(call.request, history)


def _own_service_id(call: Call, ref: str) -> str:
    service = find_service(call.owner.view, ref)
    call.owner.require_stack(stack_of(service.spec.labels))
    return service.id


async def _own_service(call: Call) -> web.StreamResponse:
    """The handler gets the ID, so that it cannot find another object than the one that was checked."""
    call.request.match_info["id"] = _own_service_id(call, call.request.match_info["id"])
    return await call.work()


async def _own_service_logs(call: Call) -> web.StreamResponse:
    service_id = call.request.match_info["id"] = _own_service_id(call, call.request.match_info["id"])
    return await records.read_logs(call, _own_services(call.owner, [service_id]))


def _own_services(owner: Ownership, refs: Iterable[str]) -> list[Service]:
    """Those that exist, by whole IDs or names."""
    found = (owner.view.get(Service, ref) or owner.view.service_named(ref) for ref in refs)
    return [service for service in found if service is not None and owner.owns(service.spec.labels)]


def _find_own_task(call: Call) -> Task:
    task = find_task(call.owner.view, call.request.match_info["id"])
    call.owner.require_stack(stack_of(task.labels))
    call.request.match_info["id"] = task.id
    return task


async def _own_task_logs(call: Call) -> web.StreamResponse:
    return await records.read_logs(call, _own_services(call.owner, [_find_own_task(call).service_id]))


async def _own_container(call: Call) -> web.StreamResponse:
    """Only what a deployment reads. The rest has the node's settings, such as the login for its log collector."""
    if call.request.match_info["what"] != "json":  # `top` runs a program on the host
        raise call.owner.scope.refusal(call.request.path)
    call.request[WHOLE] = True
    _find_own_task(call)
    response = await call.work()
    assert isinstance(response, web.Response)
    assert isinstance(response.body, bytes)
    if response.status != 200:
        return response
    return reply(call.request, decoding.from_json(response.body, ContainerBrief))


async def _own_logs(call: Call) -> web.StreamResponse:
    """Each parameter selects logs by itself. Removed services have only a name."""
    owner, request = call.owner, call.request
    services, stack, task = (query_text(request, name) for name in ("services", "stack", "task"))
    if stack or not (services or task):
        owner.require_stack(stack)
    selected = {service.id for service in owner.view.all(Service) if stack and stack_of(service.spec.labels) == stack}
    if task:
        found = find_task(owner.view, task)
        owner.require_stack(stack_of(found.labels))
        selected.add(found.service_id)
    if services:
        foreign = [ref for ref in services.split(",") if not owner.owns(_service_labels(owner, ref))]
        specs.check_names(owner, [_name_of(owner, ref) for ref in foreign])
        selected |= {service.id for service in _own_services(owner, services.split(","))}
    return await records.read_logs(call, _own_services(owner, sorted(selected)))


async def _create_network(call: Call) -> web.StreamResponse:
    body = await read_json(call.request, NetworkCreate)
    if body.driver != "overlay" and body.scope != "swarm":  # the leader would not be asked
        raise call.owner.scope.refusal("a network of one host")
    return await call.work()


async def _remove_network(call: Call) -> web.StreamResponse:
    """By ID, because the handler prefers this host's own network of a name."""
    call.request.match_info["name"] = find_network(call.owner.view, call.request.match_info["name"]).id
    return await call.work()


async def _authorize_plan(call: Call) -> web.StreamResponse:
    """As for an update, the handler uses a service's login before the leader's rules apply."""
    for change in (await read_json(call.request, PlanRequest)).changes:
        if change.kind == "services" and change.verb == "update":
            with suppress(NotFound):  # the plan may create it
                _own_service_id(call, change.ref)
    return await call.work()


async def _data_plan(call: Call) -> web.StreamResponse:
    specs.check_data_request(call.owner, call.request.match_info["name"], await read_json(call.request, DataRequest))
    return await call.work()


async def _grant_check(call: Call) -> web.StreamResponse:
    owner, stack = call.owner, call.request.match_info["name"]
    owner.require_stack(stack)
    planned = await read_json(call.request, GrantCheck)
    needs = await find_needs(owner, call.images, planned, call.volumes)
    owner.scope.require(f"stack {stack}", needs)
    return await call.work()


async def _remove_volume(call: Call) -> web.StreamResponse:
    name = (await read_json(call.request, RemovalBody)).name
    rows = [row for row in await call.volumes() if row.name == name]
    is_labeled = bool(rows) and all(call.owner.scope.covers(row.stack) for row in rows)
    is_own = call.owner.owns_volume(name) or (is_labeled and call.owner.may_name(name))
    if not is_own or any(needs_of_existing(call.owner, name, rows)):
        raise call.owner.scope.refusal(f"the removal of the volume {name}")
    return await call.work()


async def _back_up(call: Call) -> web.StreamResponse:
    """Only a service's own backup is an operation, which the leader checks. The handler makes any other itself."""
    body = await read_json(call.request, BackupBody)
    if body != BackupBody(name=body.name, slot=body.slot):
        raise call.owner.scope.refusal("a backup with other options than --slot")
    return await call.work()


async def _own_image(call: Call) -> web.StreamResponse:
    """Any other one is absent, so that a deployment asks its registry. Its layers' digests must stay unknown: a
    manifest that lists them gets the layers without a download."""
    name = call.request.match_info.get("name") or query_text(call.request, "image")
    if not call.images.may_use(call.images.index.get(name)):
        raise no_such_image_error(name)
    return await call.work()


async def _remove_image(call: Call) -> web.StreamResponse:
    """Only the private name of a deployment's build."""
    name, scope = call.request.match_info["name"], call.owner.scope
    if not name.startswith(f"{BUILD_REPOSITORY}:") or not is_built_by(
        call.images.index.configs[call.images.index.get(name)], scope
    ):
        raise scope.refusal(f"the removal of the image {name}")
    return await call.work()


async def _authorize_push(call: Call) -> web.StreamResponse:
    """Without a tag, the handler would push all of the repository's."""
    tag, scope = query_text(call.request, "tag"), call.owner.scope
    if not tag:
        raise scope.refusal("a push of all tags")
    name = combine(call.request.match_info["name"], tag)
    needs = call.images.naming_needs(name)
    if not all(map(call.images.may_use, call.images.index.images_of(str(name)))):
        needs.append(Need(f"image:{name.familiar_name}"))
    scope.require(f"the push of {name.familiar()}", needs)
    return await call.work()


async def _log_in(call: Call) -> web.StreamResponse:
    """The manager only tries the login, and the client stores it."""
    host = registry_of((await read_json(call.request, AuthConfig)).serveraddress)
    call.owner.scope.require("the login", registry_needs(host))
    return await call.work()


async def _ask_registry(call: Call) -> web.StreamResponse:
    name = parse(call.request.match_info["name"]).tagged()
    call.images.require_registry(name)
    response = await call.work()  # raises unless the registry gives the image to the client's login
    call.images.record_approval(name)
    return response


_BY_SPEC: Final = _own_in_full(lambda owner, row: row["Spec"].get("Labels") or {})
_BY_SERVICE: Final = _own_in_full(lambda owner, row: _service_labels(owner, row.get("ServiceID") or row["ID"]))
RULES: Final[dict[str, Rule]] = {
    "GET /_ping": allow_always,
    "GET /swarm/firewalls": _own_filtered_ports,
    "GET /swarm/listeners": allow_always,
    "POST /swarm/missing-images": allow_always,
    "GET /info": respond_as_reader,
    "GET /networks": respond_as_reader,
    "GET /networks/{name}": respond_as_reader,
    "GET /nodes": respond_as_reader,
    "GET /nodes/{id}": respond_as_reader,
    "GET /swarm/site": respond_as_reader,
    "GET /swarm/troubles": respond_as_reader,
    "GET /swarm/volumes": respond_as_reader,
    "GET /version": respond_as_reader,
    "GET /configs": _BY_SPEC,
    "GET /configs/{id}": _BY_SPEC,
    "GET /secrets": _BY_SPEC,
    "GET /secrets/{id}": _BY_SPEC,
    "GET /services": _BY_SPEC,
    "GET /services/{id}": _BY_SPEC,
    "GET /swarm/stats": respond_as_reader,
    "GET /swarm/status": _BY_SERVICE,
    "GET /tasks": _BY_SERVICE,
    "GET /tasks/{id}": _BY_SERVICE,
    "GET /containers/json": _compose_containers,
    "GET /containers/task/{id}/{what:json|logs|stats|top}": _own_container,
    "GET /tasks/{id}/logs": _own_task_logs,
    "GET /services/{id}/logs": _own_service_logs,
    "POST /services/{id}/closed-ports": _own_service,
    "POST /services/{id}/data-changes": _own_service,
    "POST /services/{id}/untouched-data": _own_service,
    "POST /services/{id}/progress": _own_service,
    "POST /services/{id}/port-responses": _own_service,
    "POST /services/{id}/responses": _own_service,
    "POST /services/{id}/update": _own_service,  # its handler uses the service's login before the leader is asked
    "GET /swarm/logs": _own_logs,
    "GET /swarm/logs/search": _own_logs,
    "GET /swarm/http/logs": records.read_access_log,
    "GET /swarm/timeline": records.read_timeline,
    "POST /containers/task/{id}/{what:exec}": tasks.create_exec,
    "POST /exec/task/{id}/{exec}/start": tasks.start_exec,
    "GET /exec/task/{id}/{exec}/{what:json}": tasks.use_exec,
    "POST /exec/task/{id}/{exec}/{what:resize}": tasks.use_exec,
    "POST /containers/task/{id}/attach": tasks.attach,
    "POST /containers/task/{id}/{what:resize}": tasks.resize,
    "POST /containers/task/{id}/connect": tasks.connect,
    "GET /swarm/stacks/{name}/compose-containers": _own_stack,
    "GET /swarm/stacks/{name}/revisions": _own_history,
    "GET /swarm/stacks/{name}/value-names": _own_stack,
    "GET /swarm/stacks/{name}/values": _own_stack,
    "GET /swarm/volumes/locations": _own_stack,
    "POST /swarm/version-key": _own_stack,
    "POST /swarm/stacks/{name}/data-plan": _data_plan,
    "POST /swarm/stacks/{name}/grant-check": _grant_check,
    "POST /swarm/volumes/backup": _back_up,
    "POST /swarm/volumes/remove": _remove_volume,
    "POST /networks/create": _create_network,
    "DELETE /networks/{name}": _remove_network,
    "DELETE /configs/{id}": leave_to_leader,
    "DELETE /secrets/{id}": leave_to_leader,
    "DELETE /services/{id}": leave_to_leader,
    "DELETE /swarm/stacks/{name}/lock": leave_to_leader,
    "DELETE /swarm/stacks/{name}/revisions": leave_to_leader,
    "DELETE /swarm/stacks/{name}/values": leave_to_leader,
    "POST /configs/create": leave_to_leader,
    "POST /configs/{id}/update": leave_to_leader,
    "POST /secrets/create": leave_to_leader,
    "POST /secrets/{id}/update": leave_to_leader,
    "POST /services/create": leave_to_leader,
    "POST /services/{id}/promote": leave_to_leader,
    "POST /services/{id}/stop": leave_to_leader,
    "POST /services/{id}/start": leave_to_leader,
    "POST /swarm/plan": _authorize_plan,
    "POST /swarm/stacks/{name}/lock": leave_to_leader,
    "POST /swarm/stacks/{name}/result": leave_to_leader,
    "POST /swarm/stacks/{name}/revisions": leave_to_leader,
    "POST /swarm/stacks/{name}/values": leave_to_leader,
    "POST /swarm/volumes/locations": leave_to_leader,
    "GET /build/key": _own_image,
    "GET /images/{name:.+}/json": _own_image,
    "GET /images/{name:.+}/directory-digest": _own_image,
    "GET /images/{name:.+}/missing-directories": _own_image,
    "DELETE /images/{name:.+}": _remove_image,
    "GET /distribution/{name:.+}/json": _ask_registry,
    "GET /distribution/{name:.+}/volumes": _ask_registry,
    "POST /auth": _log_in,
    "POST /images/{name:.+}/push": _authorize_push,
    "POST /grpc": leave_to_builder,
    "POST /session": leave_to_builder,
}
