"""`POST /swarm/plan`: what a series of requests would do, found by making them on a copy of the swarm's state."""

from collections.abc import Mapping
from typing import Protocol

import msgspec
from aiohttp import web
from msgspec.structs import replace

from api.errors import InvalidArgument, ShoalError
from api.server.backends import ClusterBackend, ControlBackend, ImagePinner
from api.server.http import Route, decode_json, query_flag, read_json, reply
from api.server.routers.network import checked_create
from api.server.routers.service import ServiceNetworks, warnings_of
from api.types.network import NetworkCreate
from api.types.secret import DependencySpec, Kind, SecretBody
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest
from api.types.swarm import ServiceSpec

_DEPENDENCIES: Mapping[str, Kind] = {"secrets": "secret", "configs": "config"}


class NetworkPlanner(ServiceNetworks, Protocol):
    async def try_create(self, body: NetworkCreate, sandbox: ControlBackend) -> None:
        """Raises what a creation would raise. Only the sandbox is changed."""
        ...


def routes(backend: ClusterBackend, networks: NetworkPlanner, images: ImagePinner) -> list[Route]:
    """The routes of this area."""

    async def plan(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        changes = (await read_json(request, PlanRequest)).changes
        planner = _Planner(request, await control.dry_run(), networks, images)
        return reply(request, [await planner.result(change) for change in changes])

    return [Route("POST", "/swarm/plan", plan)]


class _Planner:
    def __init__(
        self, request: web.Request, sandbox: ControlBackend, networks: NetworkPlanner, images: ImagePinner
    ) -> None:
        self._request, self._sandbox, self._networks, self._images = request, sandbox, networks, images
        self._ids: dict[str, str] = {}
        """The IDs of new secrets and configs in the sandbox, by the client's IDs."""

    async def result(self, change: PlannedChange) -> PlannedResult:
        """A refused change leaves the sandbox as it was, so the later ones are still checked."""
        result = PlannedResult(name=str(change.body.get("Name") or change.ref))
        try:
            if change.verb not in ("create", "update", "remove"):
                raise InvalidArgument(f"cannot plan the verb {change.verb!r}: use create, update or remove")
            if change.kind == "services":
                await self._plan_service(change, result)
            elif change.kind in _DEPENDENCIES:
                await self._plan_dependency(_DEPENDENCIES[change.kind], change, result)
            elif change.kind == "networks" and change.verb == "create":
                body = checked_create(self._request, self._decode_body(change, NetworkCreate))
                await self._networks.try_create(body, self._sandbox)
            elif change.kind == "networks" and change.verb == "remove":
                await self._sandbox.remove_network(change.ref)
            else:
                raise InvalidArgument(f"cannot plan to {change.verb} {change.kind!r}")
        except ShoalError as error:
            result.error = error.message
        return result

    def _decode_body[T](self, change: PlannedChange, kind: type[T]) -> T:
        return decode_json(self._request, msgspec.json.encode(change.body), kind)

    async def _plan_service(self, change: PlannedChange, result: PlannedResult) -> None:
        sandbox = self._sandbox
        if change.verb == "remove":
            result.name = (await sandbox.get_service(change.ref)).spec.name
            await sandbox.remove_service(change.ref)
            return
        spec = self._with_ids(self._decode_body(change, ServiceSpec))
        spec = await self._networks.with_swarm_targets(spec, sandbox)
        before = None if change.verb == "create" else await sandbox.get_service(change.ref)
        local = change.local_image or query_flag(self._request, "localImage")
        spec, warnings = await self._images.pin(spec, before, "", local=local)
        if before is None:
            await sandbox.create_service(spec)
        else:
            await sandbox.update_service(change.ref, spec, before.meta.version)
            after = await sandbox.get_service(change.ref)
            result.before, result.after, result.effect = (
                before.spec,
                after.spec,
                sandbox.describe_update_effect(before, after),
            )
            result.listens = sandbox.has_listening_task(before)
            result.is_canary = after.canary is not None and after.canary.promoted_spec is not None
        result.no_node = sandbox.why_no_node(spec)
        result.misspelled_labels = sandbox.misspelled_labels(spec)
        result.warnings = await warnings_of(sandbox, spec, warnings) or []

    async def _plan_dependency(self, kind: Kind, change: PlannedChange, result: PlannedResult) -> None:
        sandbox = self._sandbox
        if change.verb == "remove":
            await sandbox.remove_dependency(kind, change.ref)
            return
        spec = self._decode_body(change, SecretBody if kind == "secret" else DependencySpec)
        if change.verb == "create":
            self._ids[change.ref] = await sandbox.create_dependency(kind, spec)
            return
        before = await sandbox.get_dependency(kind, change.ref)
        await sandbox.update_dependency(kind, change.ref, spec, before.meta.version)
        result.labels_change = before.spec.labels != spec.labels

    def _with_ids(self, spec: ServiceSpec) -> ServiceSpec:
        container, ids = spec.task_template.container_spec, self._ids
        container = replace(
            container,
            secrets=[
                replace(secret, secret_id=ids.get(secret.secret_id, secret.secret_id)) for secret in container.secrets
            ],
            configs=[
                replace(config, config_id=ids.get(config.config_id, config.config_id)) for config in container.configs
            ],
        )
        return replace(spec, task_template=replace(spec.task_template, container_spec=container))
