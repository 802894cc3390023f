"""The part of a stack that a deployment of selected services changes. Pure."""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from api.rules.labels.references import files_of
from cli.swarm.deploy.model import Stack


def with_dependencies(stack: Stack, names: Iterable[str]) -> set[str]:
    """All names are those of the swarm's services."""
    chosen = set(names)
    for service in reversed(stack.services):
        if service.spec.name in chosen:
            chosen.update(service.after)
    return chosen


def select_services(stack: Stack, names: Collection[str]) -> Stack:
    """With the networks, secrets and configs of these services."""
    after: dict[str, list[str]] = {}
    for service in stack.services:  # a dependency that is left out passes on its own
        nearest = (dependency for name in service.after for dependency in ([name] if name in names else after[name]))
        after[service.spec.name] = list(dict.fromkeys(nearest))
    services = [
        replace(service, after=after[service.spec.name]) for service in stack.services if service.spec.name in names
    ]
    tasks = [service.spec.task_template for service in services]
    networks = {attachment.target for task in tasks for attachment in task.networks}
    files = {file for service in services for file in files_of(service.spec)}
    return replace(
        stack,
        services=services,
        networks=[network for network in stack.networks if network.name in networks],
        external_networks=[name for name in stack.external_networks if name in networks],
        files=[file for file in stack.files if (file.kind, file.spec.name) in files],
    )
