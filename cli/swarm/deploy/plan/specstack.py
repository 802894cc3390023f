"""Stored specs as a stack to deploy, for the commands that have no Compose file. Pure."""

from collections.abc import Sequence
from graphlib import CycleError, TopologicalSorter

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.labels import AFTER
from api.types.secret import DependencySpec
from api.types.swarm import NODE_NETWORKS, ServiceSpec
from cli.swarm.deploy.model import IMAGE_ID, File, Stack, StackService


def build_stack(
    name: str, specs: Sequence[ServiceSpec], ordered_by: Sequence[ServiceSpec], new_files: Sequence[File] = ()
) -> Stack:
    """Raises InvalidArgument for dependencies with a cycle.

    Args:
        ordered_by: the same services, with the labels that say which one comes after which.
        new_files: the secrets and configs that may not exist yet. All others must.
    """
    named = {spec.name: spec for spec in specs}
    after = {}
    for spec in ordered_by:
        entries = [entry.partition(":")[0].strip() for entry in dependencies_of(spec)]
        full_names = [entry if entry in named else f"{name}_{entry}" for entry in entries]
        after[spec.name] = [full_name for full_name in full_names if full_name in named]
    try:
        order = list(TopologicalSorter(after).static_order())
    except CycleError as error:
        raise InvalidArgument(f"nothing was changed: {AFTER} has a cycle: {' -> '.join(error.args[1])}") from None
    tasks = [spec.task_template for spec in specs]
    secrets = {secret.secret_name for task in tasks for secret in task.container_spec.secrets}
    configs = {config.config_name for task in tasks for config in task.container_spec.configs}
    files = [
        *(File("secret", DependencySpec(name=secret), external=True) for secret in sorted(secrets)),
        *(File("config", DependencySpec(name=config), external=True) for config in sorted(configs)),
        *new_files,
    ]
    return Stack(
        name=name,
        services=[_build_service(named[service], after[service]) for service in order],
        external_networks=sorted({network.target for task in tasks for network in task.networks} - NODE_NETWORKS),
        files=list({(file.kind, file.spec.name): file for file in files}.values()),
    )


def dependencies_of(spec: ServiceSpec) -> list[str]:
    return [entry for entry in spec.labels.get(AFTER, "").split(",") if entry.strip()]


def _build_service(spec: ServiceSpec, after: list[str]) -> StackService:
    """The label makes the manager pin that image, whatever its name stands for by now."""
    task, container = spec.task_template, spec.task_template.container_spec
    if task.pinned_image is not None:
        container = replace(container, labels=container.labels | {IMAGE_ID: task.pinned_image.id})
    return StackService(
        spec=replace(spec, task_template=replace(task, container_spec=container, pinned_image=None)),
        after=after,
        build=task.pinned_image is not None,
    )
