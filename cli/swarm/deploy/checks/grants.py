"""Lets a stack's certificate learn all the grants that its file lacks at once, and before the build."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from api.client.client import Client
from api.errors import NotFound, NotSupported
from api.types.access import ROLE_LABEL, STACK, GrantCheck, PlannedBuild
from api.types.system import SystemInfo
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.lock import stack_path
from cli.swarm.deploy.model import Stack, with_default_tag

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
    with contextlib.suppress(NotFound, NotSupported):  # a manager of release 0.5.0 refuses one step at a time
        call_with_retries(lambda: client.request("POST", f"{stack_path(stack.name)}/grant-check", body))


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
