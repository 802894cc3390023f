"""Carries a service's replica count over a rename. Pure.

Without a count in the file, a service keeps the one that it was scaled to. A renamed service is a new one, and would
start with a single replica under the load of several.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from api.types.labels import SCALE, SCHEDULE
from api.types.mountsharing import has_writable_data
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import IMAGE, IMAGE_ID, Stack, StackService, mounts_of
from cli.swarm.deploy.plan.replacement import shares_entrance
from cli.swarm.deploy.swarm import Deployed, replicas_of


def inherit(stack: Stack, current: Mapping[str, Deployed], removed: Sequence[str]) -> list[str]:
    """Changes the specs, and returns warnings. `removed`: the services that the deployment removes."""
    created = [service for service in stack.services if service.spec.name not in current]
    leaving = [current[name].spec for name in removed]
    warnings = []
    for service in created:
        replicated = service.spec.mode.replicated
        if replicated is None or replicated.replicas is not None or not _has_own_count(service.spec):
            continue
        predecessors = [spec for spec in leaving if _is_successor(service, spec)]
        if len(predecessors) != 1 or not _has_own_count(predecessors[0]):
            continue
        (predecessor,) = predecessors
        count = replicas_of(predecessor, None)
        if count < 2:
            continue
        is_only_successor = sum(_is_successor(other, predecessor) for other in created) == 1
        # Several writers to the same data need the user's own word in the file.
        if is_only_successor and not has_writable_data(mounts_of(service.spec)):
            service.spec = replace(service.spec, mode=predecessor.mode)
            service.plan_lines.append(f"scale {service.spec.name} to {count}, as {predecessor.name} was")
        else:
            warnings.append(
                f"{service.spec.name}: starts with 1 replica, but {predecessor.name} has {count}. To keep them, set "
                "deploy.replicas"
            )
    return warnings


def _has_own_count(spec: ServiceSpec) -> bool:
    return spec.mode.replicated is not None and SCALE not in spec.labels and SCHEDULE not in spec.labels


def _is_successor(service: StackService, earlier: ServiceSpec) -> bool:
    """Compose gives a service no identity. It takes over the route or port, or runs the same program."""
    if shares_entrance(earlier, service.spec):
        return True
    old = earlier.task_template.container_spec
    new = service.spec.task_template.container_spec
    # The name of a build changes with that of its service.
    is_same_image = earlier.labels.get(IMAGE) == service.spec.labels[IMAGE] or (
        service.build and IMAGE_ID in old.labels
    )
    return is_same_image and (old.command, old.args, sorted(old.env)) == (new.command, new.args, sorted(new.env))
