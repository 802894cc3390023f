"""The stack that a command means in a directory with a Compose file."""

import os
from pathlib import Path

from api.client.client import Client, segment
from api.errors import InvalidArgument, ShoalError
from api.types.labels import STACK_LABEL
from api.types.stacks import StackHistory
from api.types.swarm_views import SpecView
from cli import output
from cli.swarm.common.compose import FILE_NAMES, Project
from cli.swarm.common.retry import call_with_retries


def current_stack_name(client: Client) -> str:
    """The name that `shoal deploy` gives this directory's stack; empty without a Compose file. Raises ShoalError for
    a file that Compose cannot read."""
    return name_of(client, Project(None, client.environment)) if _has_file() else ""


def name_of(client: Client, project: Project) -> str:
    """Raises as `Project.name`. Compose cannot read a clone without its private files, which is no fault if the swarm
    stores them."""
    try:
        return project.name()
    except InvalidArgument:
        name = project.declared_name()
        if not name or not stores_values(client, name):
            raise
        return name


def stores_values(client: Client, stack: str) -> bool:
    """Raises Forbidden for a stack that the client may not use."""
    return call_with_retries(lambda: client.get(f"/swarm/stacks/{segment(stack)}/revisions", StackHistory)).has_values


def current_deployed_stack(client: Client) -> str:
    """As `current_stack_name`, but also empty if the swarm has no such stack. For a command that has a meaning without
    a project, so that a broken Compose file does not make it fail."""
    try:
        name = current_stack_name(client)
    except ShoalError:
        return ""
    return name if name and _is_deployed(client, name) else ""


def required_stack(client: Client) -> str:
    """For a command that was given no name. Raises InvalidArgument outside a project."""
    name = current_stack_name(client)
    if not name:
        raise InvalidArgument("name a stack, or run this in a directory with a Compose file. shoal ls lists the stacks")
    return name


def full_name(client: Client, name: str | None) -> str:
    """`web` stands for `shop_web` in the project of the stack `shop`, and None for that stack. A service or a stack
    with exactly this name comes first, so that a command means the same in every directory if it can. For the same
    reason, the name stands for itself if the swarm or the Compose file cannot be read."""
    if name is None:
        return required_stack(client)
    if not name or not _has_file():
        return name
    try:
        specs = [service.spec for service in client.get("/services", list[SpecView])]
    except ShoalError:
        # The timeline needs no quorum, and a backup of named volumes no swarm. Other commands report the error.
        return name
    stacks = {spec["Name"]: (spec.get("Labels") or {}).get(STACK_LABEL, "") for spec in specs}
    if name in stacks or name in stacks.values():
        return name
    candidates = {stack: str(service) for service, stack in stacks.items() if service == f"{stack}_{name}"}
    if not candidates:
        return name
    try:
        return candidates.get(current_stack_name(client), name)
    except ShoalError as error:
        output.warn(f"{name} is taken as a full name: {error.message}")
        return name


def stack_and_numbers(client: Client, name: str | None, numbers: list[int]) -> tuple[str, list[int]]:
    """For `history 7` and `rollback 7`, where the first argument is a revision, unless a stack has that name."""
    if name is None:
        return required_stack(client), numbers
    if not (name.isascii() and name.isdigit()) or not _has_file():
        return name, numbers
    # A stack that was removed has no services, but still has its history.
    if _is_deployed(client, name) or client.get(f"/swarm/stacks/{name}/revisions", StackHistory).revisions:
        return name, numbers
    return required_stack(client), [int(name), *numbers]


def _is_deployed(client: Client, stack: str) -> bool:
    return bool(client.get("/services", list[SpecView], filters={"label": [f"{STACK_LABEL}={stack}"]}))


def _has_file() -> bool:
    """Compose also looks in the parent directories."""
    if os.environ.get("COMPOSE_FILE"):
        return True
    try:
        here = Path.cwd()
    except OSError:  # the directory was removed
        return False
    return any(os.path.exists(directory / name) for directory in (here, *here.parents) for name in FILE_NAMES)
