"""Lets a stack's certificate learn all the grants that its file lacks at once, and before the build. Tells an
administrator which grants such certificates will lack."""

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from api.client.client import Client
from api.errors import ShoalError
from api.rules.access.grants import Scope
from api.rules.labels import httplabels
from api.types.access import ADMIN, ROLE_LABEL, STACK, ClientView, GrantCheck, PlannedBuild
from api.types.swarm import ServiceSpec
from api.types.system import SystemInfo
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.lock import stack_path
from cli.swarm.deploy.model import Stack, with_default_tag
from cli.swarm.deploy.swarm import Deployed

DOCKERFILE_BYTES_MAX: Final = 100_000
"""A larger one is left to the build's own checks, so that the request stays small."""


def require(
    client: Client, info: SystemInfo, stack: Stack, services: Mapping[str, Any], build_arguments: Sequence[str]
) -> None:
    """Raises Forbidden. `services`: those to build, as in the file. `build_arguments`: from the command line."""
    if f"{ROLE_LABEL}={STACK}" not in info.labels:
        return
    overrides = {}
    for argument in build_arguments:
        name, has_value, value = argument.partition("=")
        if has_value or name in client.environment:
            overrides[name] = value if has_value else client.environment[name]
    builds = [
        planned_build(entry.get("image") or f"{stack.name}-{key}", entry["build"], overrides)
        for key, entry in services.items()
        if entry.get("build") is not None
    ]
    body = GrantCheck(services=[service.spec for service in stack.services], networks=stack.networks, builds=builds)
    call_with_retries(lambda: client.request("POST", f"{stack_path(stack.name)}/grant-check", body))


def warn_of_new_hosts(client: Client, info: SystemInfo, stack: Stack, current: Mapping[str, Deployed]) -> list[str]:
    """For an administrator who adds a host name: a stack's certificate without its grant loses the service."""
    if not current or any(
        label.startswith(f"{ROLE_LABEL}=") and label != f"{ROLE_LABEL}={ADMIN}" for label in info.labels
    ):
        return []
    added = _host_grants(service.spec for service in stack.services) - _host_grants(
        deployed.spec for deployed in current.values()
    )
    if not added:
        return []
    try:
        views = client.get("/swarm/access", list[ClientView])
    except ShoalError:  # a warning is not worth a failed deployment
        return []
    warnings = []
    for view in views:
        scope = Scope.of_pattern(view.stack)._replace(client=view.name, grants=tuple(view.grants))
        missing = sorted(grant for grant in added if not scope.has(grant))
        if view.role == STACK and not view.expired and scope.covers(stack.name) and missing:
            warnings.append(
                f"the certificate {view.name} cannot change or enter a service with a new host name. "
                f"{scope.describe_remedy(missing)}"
            )
    return warnings


def _host_grants(specs: Iterable[ServiceSpec]) -> set[str]:
    return {f"host:{host}" for spec in specs for route in httplabels.routes(spec.labels) for host in route.hosts}


def planned_build(image: str, build: Mapping[str, Any], overrides: Mapping[str, str]) -> PlannedBuild:
    """`build`: that key of a service, as Compose prints it."""
    arguments = {name: str(value) for name, value in (build.get("args") or {}).items() if value is not None}
    return PlannedBuild(
        tags=[with_default_tag(image), *(build.get("tags") or ())],
        dockerfile=build.get("dockerfile_inline") or _read_dockerfile(build),
        target=build.get("target", ""),
        arguments=arguments | dict(overrides),
        contexts=list(build.get("additional_contexts") or ()),
        network=build.get("network", ""),
    )


def _read_dockerfile(build: Mapping[str, Any]) -> str:
    """Empty if it is not a file of this machine, as with a git repository as the context."""
    path = Path(build.get("context", "."), build.get("dockerfile", "Dockerfile"))
    with contextlib.suppress(OSError):
        if path.is_file() and path.stat().st_size <= DOCKERFILE_BYTES_MAX:
            return path.read_text(encoding="utf-8", errors="replace")
    return ""
