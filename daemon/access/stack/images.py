"""Which of this manager's images a stack's certificate may use, and which names it may give."""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from api.rules.access.grants import Need, Scope, registry_needs, ungrantable_need
from api.types.auth import AuthConfig
from api.types.labels import COMPOSE_PROJECT_LABEL
from api.types.objects import Service
from api.types.swarm import BUILD_REPOSITORY, ServiceSpec
from manager.access.stack.ownership import ImageUse, Ownership, image_of
from manager.access.stack.specs import needs_of_image, specs_of_tasks
from worker.distribution.local import parse_name
from worker.engine.builder.scope import is_built_by
from worker.engine.images.model import BUILT_IN, Index, labels_of
from worker.engine.images.reference import Reference
from worker.engine.registry.registries import Registries

REGISTRY_S: Final = 20.0
VERIFIED_MAX: Final = 1000
VERIFIED_S: Final = 3600.0
"""A registry's approval lasts from a deployment's lookup to its revision, but must not outlast the login for long."""


class ScopedImages:
    """Of one client. Satisfies `worker.engine.builder.scope.BuildScope`."""

    def __init__(self, owner: Callable[[], Ownership], index: Index, registries: Registries) -> None:
        self._owner, self.index, self._registries = owner, index, registries
        self._verified: deque[tuple[Reference, float]] = deque(maxlen=VERIFIED_MAX)
        """The names that a registry has given to this client, and when. Plans and revisions have no login."""

    @property
    def scope(self) -> Scope:
        return self._owner().scope

    def may_use(self, image: str) -> bool:
        """`image`: an ID. An image that is here because somebody has pulled it may be private, and does not count."""
        owner, config = self._owner(), self.index.configs.get(image)
        if config is not None and (config.comment == BUILT_IN or is_built_by(config, owner.scope)):
            return True
        if any(image in use.ids for use in owner.images):
            return True
        names = self.index.references_of(image)
        # Without a pin, the stack's tasks pull their tag. A deployment must see that, or it would replace them.
        pulled = {parse_name(use.name) for use in owner.images if use.ids and not use.is_pinned}
        if any(name in pulled and self.index.digest_of(name, image) for name in names):
            return True
        return any(owner.scope.has(f"image:{name.familiar_name}") for name in names)

    def require_registry(self, name: Reference) -> None:
        self.scope.require(f"the image {name.familiar()}", registry_needs(name.domain))

    def naming_needs(self, name: Reference) -> list[Need]:
        """Services and builds of others would get whatever the name stands for."""
        if name.digest:  # nodes never look a digest up again
            return [ungrantable_need("a digest as the name of a build")]
        owner = self._owner()
        services = [service for service in owner.view.all(Service) if owner.owns(service.spec.labels)]
        specs = [spec for service in services for spec in specs_of_tasks(owner, service)]
        specs += [spec for spec in owner.own_specs if not _has_exact_pin(spec)]  # a rollback can bring them back
        # A node may run its own build of a name, so the name is as good as a change of the services that use it.
        needs = needs_of_image(owner, [spec for spec in specs if _has_repository(spec, name)])
        for spec in owner.other_specs:
            if parse_name(image_of(spec).name) == name:
                needs.append(Need(f"security:image-of={spec.name}"))
        if not self._owns_name(owner, name):
            is_used = any(_has_repository(spec, name) for spec in owner.other_specs)
            is_present = any(not self.may_use(image) for image in self.index.images_of(str(name)))
            needs.append(Need(f"tag:{name.familiar_name}", is_unused=not is_used and not is_present))
        return needs + registry_needs(name.domain)

    def _owns_name(self, owner: Ownership, name: Reference) -> bool:
        repository, present = name.familiar_name, self.index.references.get(str(name))
        if present is not None and not self.may_use(present):
            project = labels_of(self.index.configs[present]).get(COMPOSE_PROJECT_LABEL, "")
            if not owner.scope.covers(project):  # otherwise an administrator has built it for this stack
                return False
        if repository == BUILD_REPOSITORY:
            return True
        if "/" in repository or not owner.may_name(repository, "-_"):
            return False
        return not any(_has_repository(spec, name) for spec in owner.other_specs)

    async def check_image_allowed(self, use: ImageUse, login: AuthConfig | None) -> None:
        """For a spec. Raises Forbidden."""
        owner, name = self._owner(), parse_name(use.name)
        if use in owner.images or _is_image_of_stack(owner, use):
            return
        subject = f"the image {use.name}"
        is_own = bool(use.ids) and all(map(self.may_use, use.ids))
        if name is None:
            if not is_own or use.name not in use.ids:
                raise owner.scope.refusal(subject)
            return
        grant, is_named = Need(f"image:{name.familiar_name}"), set(use.ids) <= set(self.index.images_of(str(name)))
        # Without a pin, a node runs its own copy of the name, whoever has pulled that.
        if not (use.is_pinned or owner.scope.has(grant.text) or self._is_own_digest(name)):
            if not await self.is_in_registry(name, login):
                owner.scope.require(
                    f"{subject}, which no registry gives to this client (check its name and login),", [grant]
                )
            # A tag may even stand for another stack's build there, and a wrong login makes the pull fail.
            if not name.digest and not (is_own and is_named):
                owner.scope.require(f"{subject}, unless the client looks up its digest,", [grant])
        if is_named:
            if use.ids and not is_own:
                owner.scope.require(subject, [grant])
        elif is_own:
            owner.scope.require(subject, self.naming_needs(name))  # nodes give the name to the build
        else:
            raise owner.scope.refusal(f"the build {use.ids[0]}")

    def _is_own_digest(self, name: Reference) -> bool:
        """As after a push. A deployment then finds the digest on the manager, and asks no registry."""
        images = self.index.images_of(str(name))
        return bool(name.digest and images) and all(map(self.may_use, images))

    async def is_in_registry(self, name: Reference, login: AuthConfig | None) -> bool:
        """Raises Forbidden."""
        self.require_registry(name)
        recent = [known for known, asked in self._verified if time.monotonic() - asked < VERIFIED_S]
        # Registries give access by repository. But unlike a digest, a tag may stand for a node's own build.
        if name in recent or (name.digest and any(known.repository == name.repository for known in recent)):
            return True
        with suppress(TimeoutError):
            async with asyncio.timeout(REGISTRY_S):
                if await self._registries.puller.exists(name, login):
                    self.record_approval(name)
                    return True
        return False

    def record_approval(self, name: Reference) -> None:
        """The registry has just given this name to the client."""
        self._verified.append((name, time.monotonic()))


def _is_image_of_stack(owner: Ownership, use: ImageUse) -> bool:
    """`shoal run` leaves out the label with the image's ID. It sends the service's name for the image, or else that ID.
    Without a pin, a node gives it the same image as it gives the service."""
    return not use.ids and any(
        use.name in known.ids or (use.name == known.name and not known.is_pinned) for known in owner.images
    )


def _has_repository(spec: ServiceSpec, name: Reference) -> bool:
    used = parse_name(image_of(spec).name)
    return used is not None and used.familiar_name == name.familiar_name


def _has_exact_pin(spec: ServiceSpec) -> bool:
    pin = spec.task_template.pinned_image
    return pin is not None and pin.exact
