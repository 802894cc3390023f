"""Reads and replaces the nested parts of a service's spec. Pure."""

from msgspec.structs import replace

from api.types.swarm import IMAGE_ID_LABEL, ContainerSpec, Placement, ServiceSpec


def constraints_of(spec: ServiceSpec) -> list[str]:
    return (spec.task_template.placement or Placement()).constraints


def with_constraints(spec: ServiceSpec, constraints: list[str]) -> ServiceSpec:
    placement = replace(spec.task_template.placement or Placement(), constraints=constraints)
    return replace(spec, task_template=replace(spec.task_template, placement=placement))


def with_container(spec: ServiceSpec, container: ContainerSpec) -> ServiceSpec:
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def image_and_build(spec: ServiceSpec) -> tuple[str, str]:
    container = spec.task_template.container_spec
    return container.image, container.labels.get(IMAGE_ID_LABEL, "")
