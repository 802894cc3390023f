"""Every request of a stack's certificate passes here."""

import re
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import msgspec
from aiohttp import web

from api.rules.access.grants import EXEC, Need, Scope, check_stacks, equals_root
from api.server.access.readers import Work
from api.server.access.runlogs import is_run
from api.server.http import Route
from api.server.routers.swarm_volume import SwarmVolumeBackend
from api.types.access import StackNeeds
from api.types.auth import decode_auth
from api.types.labels import BUILD_KEY
from api.types.objects import Service, SwarmNetwork
from api.types.secret import Config, Secret
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm import IMAGE_ID_LABEL, ServiceSpec
from api.types.volumeviews import SwarmVolume
from base.hints import FOR_ADMINISTRATOR
from daemon.access.stack.call import Call
from daemon.access.stack.images import ScopedImages
from daemon.access.stack.routes import RULES
from manager import operations as ops
from manager.access.stack.commands import list_volume_mounts
from manager.access.stack.fields import needs_of
from manager.access.stack.ownership import Ownership, client_of, image_of, stack_of
from manager.access.stack.references import new_name
from manager.access.stack.specs import is_unchanged, specs_of_tasks
from manager.access.stack.volumes import needs_of_mounts
from manager.controlapi.lookup import find_service
from manager.forward import use_scoper
from manager.images.pins import with_pin
from manager.manager import Manager
from manager.updates import canary
from worker.distribution.local import parse_name
from worker.engine.builder.cache import build_key
from worker.engine.images.model import Index
from worker.engine.registry.registries import Registries

_FEATURES: Final = {
    r"\b(exec|attach)\b": "docker exec and attach. Use shoal exec SERVICE, with the grant exec",
    r"/swarm/http\b": "the HTTP proxy's routes and settings, which all stacks share",
    r"/swarm/volumes/snapshots": f"reading backups. {FOR_ADMINISTRATOR}shoal volume backups SERVICE",
    r"/swarm/volumes/restore": f"reading backups. {FOR_ADMINISTRATOR}shoal volume restore SERVICE",
}
"""By a part of the path: refused requests that users make with ordinary commands."""


class ScopeGate:
    """Satisfies `api.server.access.control.Gate`. One per daemon."""

    def __init__(
        self,
        manager: Callable[[], Manager],
        index: Index,
        registries: Registries,
        volume_api: Callable[[], Awaitable[SwarmVolumeBackend]],
    ) -> None:
        self._volume_api = volume_api
        self._manager, self._index, self._registries = manager, index, registries
        self._images: dict[bytes, ScopedImages] = {}

    def _ownership_of(self, client: str) -> Ownership:
        return Ownership.of_client(self._manager().store.view(), client)

    def images(self, client: str) -> ScopedImages:
        """By certificate, because a revoked client's name may return with another holder or stack."""
        key = client_of(self._manager().store.view(), client).certificate_pem
        if key not in self._images:
            self._images[key] = ScopedImages(partial(self._ownership_of, client), self._index, self._registries)
        return self._images[key]

    async def serve(self, request: web.Request, route: Route, client: str, work: Work) -> web.StreamResponse:
        owner = Ownership.of_client(await self._manager().current_view(), client)
        name = f"{route.method} {route.path}"
        if name not in RULES:
            raise owner.scope.refusal(_describe_request(request, route))
        with use_scoper(partial(self._scope_operation, client)):
            call = Call(request, name, work, owner, self.images(client), self._list_volumes, self._manager())
            return await RULES[name](call)

    async def _scope_operation(self, client: str, operation: ops.Operation) -> ops.Scoped:
        """The leader's transaction knows neither this manager's images nor the nodes' volumes."""
        specs: list[ServiceSpec] = []
        login = None
        if isinstance(operation, ops.BeginRevision):
            owner = self._ownership_of(client)
            specs = [self._with_true_key(owner, _without_needless_pin(owner, spec)) for spec in operation.services]
            operation = msgspec.structs.replace(operation, services=specs)
        elif isinstance(operation, ops.UpdateService) and operation.roll_back:
            service = find_service(self._ownership_of(client).view, operation.ref)
            specs = [canary.rollback_target(service) or service.spec]
        elif isinstance(operation, ops.CreateService | ops.UpdateService):
            owner, spec = self._ownership_of(client), operation.spec
            if _is_from_shoal_run(spec):
                # Otherwise the client would learn only later that it can neither attach nor read the output.
                owner.scope.require("shoal run", [Need(EXEC)])
            if isinstance(operation, ops.UpdateService) and not spec.name:
                # Mounts can depend on the name, which the leader would fill in only after these checks.
                spec = msgspec.structs.replace(spec, name=find_service(owner.view, operation.ref).spec.name)
            operation = msgspec.structs.replace(
                operation, spec=self._with_true_key(owner, _with_exact_pin(owner, spec))
            )
            specs, login = [operation.spec], decode_auth(operation.auth)
        elif isinstance(operation, ops.RemoveService):
            owner = self._ownership_of(client)
            service = find_service(owner.view, operation.ref)
            owner.require_stack(stack_of(service.spec.labels))
            needs = await self._volume_needs(owner, ServiceSpec(), service)
            owner.scope.require(f"the removal of service {service.spec.name}", needs)
        for spec in specs:
            owner = self._ownership_of(client)
            present = owner.view.service_named(spec.name)
            if present is not None:  # first, because the comparison would confirm a guess of another stack's spec
                owner.require_stack(stack_of(present.spec.labels))
            if present is None or not is_unchanged(owner, present.spec, spec):
                owner.scope.require(f"service {spec.name}", await self._volume_needs(owner, spec, present))
            await self.images(client).check_image_allowed(image_of(spec), login)
        method, arguments = ops.WIRE_NAMES[type(operation)], msgspec.msgpack.encode(operation)
        return ops.Scoped(client=client, method=method, arguments=arguments, images=list(map(image_of, specs)))

    def _with_true_key(self, owner: Ownership, spec: ServiceSpec) -> ServiceSpec:
        """Without a build key that is not known to be its image's. An administrator's deployment of the sources with
        that key would keep the client's image, and may give it privileges."""
        key, use = spec.labels.get(BUILD_KEY), image_of(spec)
        if key is None or any(
            known.labels.get(BUILD_KEY) == key and image_of(known) == use for known in owner.own_specs
        ):
            return spec
        if key == build_key(self._index, spec.task_template.container_spec.labels.get(IMAGE_ID_LABEL, "")):
            return spec
        labels = {name: value for name, value in spec.labels.items() if name != BUILD_KEY}
        return msgspec.structs.replace(spec, labels=labels)

    async def _list_volumes(self) -> list[SwarmVolume]:
        return (await (await self._volume_api()).list_volumes("", sizes=False)).volumes

    async def _volume_needs(self, owner: Ownership, spec: ServiceSpec, before: Service | None = None) -> list[Need]:
        """Also for the tasks of `before`, in which new labels can run commands."""
        specs = [spec, *specs_of_tasks(owner, before)] if before is not None else [spec]
        mounts = list_volume_mounts(specs)
        if not mounts:
            return []
        return list(needs_of_mounts(owner, mounts, await self._list_volumes()))

    async def required_grants(self, stacks: str) -> StackNeeds:
        """What the running stacks have beyond a scope without grants."""
        check_stacks(stacks)
        owner = Ownership(await self._manager().current_view(), Scope.of_pattern(stacks))
        images, collected = ScopedImages(lambda: owner, self._index, self._registries), StackNeeds()
        objects: list[Service | SwarmNetwork | Secret | Config] = [
            *owner.view.all(Service),
            *owner.view.all(SwarmNetwork),
        ]
        objects += [*owner.view.list_dependencies("secret"), *owner.view.list_dependencies("config")]
        for stored in objects:
            if not owner.owns(stored.spec.labels):
                continue
            needs = set(needs_of(owner, stored.spec))
            if isinstance(stored, Service):
                needs.update(await self._volume_needs(owner, stored.spec))
                use = image_of(stored.spec)
                records = filter(None, map(self._index.images.get, use.ids))
                if (name := parse_name(use.name)) and any(record.for_deployment for record in records):
                    needs.update(images.naming_needs(name))
            else:
                # The web UI's copy of the file, and a rotation by hand, are no part of a deployment.
                needs = {need for need in needs if not need.text.startswith("label:shoal.")}
                needs.update(new_name(owner, stored.spec.name))
            if withheld := sorted(need.text for need in needs if not need.is_grantable or equals_root(need.text)):
                collected.withheld[stored.spec.name] = withheld
            elif needs:
                collected.grants[stored.spec.name] = sorted(need.text for need in needs)
        return collected


def _describe_request(request: web.Request, route: Route) -> str:
    features = (text for pattern, text in _FEATURES.items() if re.search(pattern, route.path))
    return next(features, f"{request.method} {request.path[:200]}")


def _is_from_shoal_run(spec: ServiceSpec) -> bool:
    """With `--detach`, only the name of its task tells."""
    is_attached = spec.task_template.container_spec.wait_for_attach
    return ONE_OFF_LABEL in spec.labels and (is_attached or is_run(f"{spec.name}.1"))


def _without_needless_pin(owner: Ownership, spec: ServiceSpec) -> ServiceSpec:
    """A new revision pins the image in each spec's label, although the service may run it without a pin. A pin names
    the image on the nodes, which would need a grant."""
    use = image_of(spec)
    if use not in owner.images and use._replace(is_pinned=False) in owner.images:
        return with_pin(spec, None)
    return spec


def _with_exact_pin(owner: Ownership, spec: ServiceSpec) -> ServiceSpec:
    """Otherwise a node runs its own build of the name, which may be that of another stack."""
    pin, present = spec.task_template.pinned_image, owner.view.service_named(spec.name)
    if pin is None or (present is not None and pin == present.spec.task_template.pinned_image):
        return spec
    return with_pin(spec, msgspec.structs.replace(pin, exact=True))
