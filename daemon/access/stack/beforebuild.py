"""The grants that a deployment is certain to need, so that one refusal names them all before its build.

This allows nothing: each later request is checked again. It must never ask for more than those checks do.

So a name with a variable inside a stage, an `ONBUILD` trigger, a remote Dockerfile and the `image:` grant are still
found only at their use.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress

from api.errors import InvalidArgument
from api.rules.access.grants import Need, registry_needs
from api.server.convert.overlay import network_spec
from api.types.access import GrantCheck, PlannedBuild
from api.types.swarm import Mount, ServiceSpec
from api.types.volumeviews import SwarmVolume
from daemon.access.stack.images import ScopedImages
from manager.access.stack import references, specs
from manager.access.stack.fields import needs_of
from manager.access.stack.ownership import Ownership, mounts_of
from manager.access.stack.volumes import needs_of_mounts
from worker.distribution.local import parse_name
from worker.engine.builder.contexts import named_context
from worker.engine.builder.dockerfile.budget import Budget
from worker.engine.builder.dockerfile.outside import OutsideSources, find_outside_sources
from worker.engine.builder.scope import download_grant


async def find_needs(
    owner: Ownership, images: ScopedImages, planned: GrantCheck, volumes: Callable[[], Awaitable[list[SwarmVolume]]]
) -> list[Need]:
    """Raises Forbidden for a service of another stack."""
    needs = list(specs.added_needs(owner, planned.services))
    if mounts := [mount for spec in planned.services for mount in _new_volumes(owner, spec)]:
        needs += needs_of_mounts(owner, mounts, await volumes())
    for body in planned.networks:
        if owner.view.network_named(body.name) is None:
            needs += [*references.new_name(owner, body.name), *needs_of(owner, network_spec(body))]
    for name in filter(None, map(parse_name, {tag for build in planned.builds for tag in build.tags})):
        needs += images.naming_needs(name)
    if any(build.network == "host" for build in planned.builds):
        needs.append(Need("build:host-network"))
    for sources in await asyncio.to_thread(_read_dockerfiles, planned.builds):
        needs += _needs_of_images(images, sources.images)
        needs += [Need(download_grant(url)) for url in sources.urls]
    return needs


def _new_volumes(owner: Ownership, spec: ServiceSpec) -> list[Mount]:
    present = owner.view.service_named(spec.name)
    mounted = {mount.source for mount in mounts_of(present.spec)} if present is not None else set()
    return [mount for mount in mounts_of(spec) if mount.type == "volume" and mount.source not in {"", *mounted}]


def _read_dockerfiles(builds: Sequence[PlannedBuild]) -> list[OutsideSources]:
    """Takes time in proportion to their text, so it runs in a thread."""
    budget = Budget()
    sources = []
    for build in builds:
        contexts = dict.fromkeys(build.contexts, "")

        def is_context(name: str, contexts: dict[str, str] = contexts) -> bool:
            return named_context(contexts, name) is not None

        with suppress(InvalidArgument):  # the build reports the error, with its line
            sources.append(find_outside_sources(build.dockerfile, build.target, build.arguments, is_context, budget))
    return sources


def _needs_of_images(images: ScopedImages, names: Sequence[str]) -> Iterator[Need]:
    for name in filter(None, map(parse_name, set(names))):
        # A build asks no registry for an image of this manager that the client may use.
        is_here = any(map(images.may_use, images.index.images_of(str(name))))
        if not is_here and not images.scope.has(f"image:{name.familiar_name}"):
            yield from registry_needs(name.domain)
