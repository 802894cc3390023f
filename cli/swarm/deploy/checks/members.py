"""Requires a health check for the members of a replicated service.

Without one, a member counts as current as soon as its process has started. An update or a drain may then stop the
members that have the data, before the new one has copied it.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from api.errors import ShoalError
from api.types.labels import REPLICATED, VOLUMES
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.checks.differences import find_health_check
from cli.swarm.deploy.model import Stack, StackService, pinned_image
from cli.swarm.deploy.swarm import Deployed, replicas_of
from cli.swarm.deploy.translate.deferred import replaces_tasks
from cli.swarm.deploy.translate.lookups import ImageLookups


def find_refusals(lookups: ImageLookups, stack: Stack, current: Mapping[str, Deployed]) -> Iterator[str]:
    """For the final specs. A service that gets no new tasks stays as it is."""
    for service in stack.services:
        spec, before = service.spec, current.get(service.spec.name)
        if _is_replicated(spec) and _starts_members(service, before) and not _has_health_check(lookups, spec):
            yield (
                f"{spec.name}: has {VOLUMES}: {REPLICATED} and no health check, so a member would count as current "
                "before it has copied the data. Add a healthcheck that passes only once the member has joined"
            )


def _is_replicated(spec: ServiceSpec) -> bool:
    return spec.labels.get(VOLUMES) == REPLICATED


def _starts_members(service: StackService, before: Deployed | None) -> bool:
    if before is None or not _is_replicated(before.spec) or replaces_tasks(service, before.spec):
        return True
    return replicas_of(service.spec, before) > replicas_of(before.spec, before)


def _has_health_check(lookups: ImageLookups, spec: ServiceSpec) -> bool:
    """The check of an image that cannot be read does not count."""
    of_images = {}
    with suppress(ShoalError):
        if (inherited := lookups.fetch_instructions(spec).healthcheck) is not None:
            of_images[pinned_image(spec)] = inherited
    check = find_health_check(spec, of_images)
    return check is not None and bool(check.test)
