"""A rollback leaves data alone: a service keeps its node and its volumes. Pure."""

from msgspec.structs import replace

from api.rules.specs.specparts import constraints_of, with_constraints
from api.types.labels import VOLUMES
from api.types.mountsharing import is_anonymous, is_persistent
from api.types.swarm import ServiceSpec
from api.types.volumelocations import LOCATION_LABEL, NODE_IS


def with_present_data(spec: ServiceSpec, now: ServiceSpec) -> ServiceSpec:
    """The data may have moved since, and the earlier spec may be one that did not keep it."""
    if VOLUMES not in now.labels:
        uses_data = LOCATION_LABEL in now.labels and any(map(is_persistent, spec.task_template.container_spec.mounts))
        return with_location_of(spec, now) if uses_data else spec
    task, container = spec.task_template, spec.task_template.container_spec
    named = {mount.target for mount in container.mounts if mount.source or mount.type != "volume"}
    reused = {mount.target: mount for mount in now.task_template.container_spec.mounts if is_anonymous(mount)}
    reused = {target: mount for target, mount in reused.items() if target not in named}
    mounts = [*(mount for mount in container.mounts if mount.target not in reused), *reused.values()]
    if not any(map(is_persistent, mounts)):
        return spec
    task = replace(task, container_spec=replace(container, mounts=mounts))
    spec = replace(spec, labels=spec.labels | {VOLUMES: now.labels[VOLUMES]}, task_template=task)
    spec = with_location_of(spec, now)
    # Two tasks must not write to a volume that the earlier spec did not have.
    return replace(spec, update_config=now.update_config, rollback_config=now.rollback_config) if reused else spec


def with_location_of(spec: ServiceSpec, now: ServiceSpec) -> ServiceSpec:
    """The earlier spec with the location of the present one, or with its constraint for a node."""
    constraints = [text for text in constraints_of(spec) if not text.startswith(NODE_IS)]
    constraints += [text for text in constraints_of(now) if text.startswith(NODE_IS)]
    if sorted(constraints) != sorted(constraints_of(spec)):
        spec = with_constraints(spec, constraints)
    labels = {name: value for name, value in spec.labels.items() if name != LOCATION_LABEL}
    if LOCATION_LABEL in now.labels:
        labels[LOCATION_LABEL] = now.labels[LOCATION_LABEL]
    return replace(spec, labels=labels)
