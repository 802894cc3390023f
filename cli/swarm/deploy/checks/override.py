"""Keeps a developer's own override file out of a deployment.

Compose merges `compose.override.yaml` by itself. One that git ignores usually has the ports and mounts for development
on this machine. On the manager it has the settings of that host, so there it is merged as under Compose.
"""

import os
import shlex

from api.client.client import Client
from api.errors import Forbidden, InvalidArgument
from api.types.stacks import StackHistory
from cli import output
from cli.swarm.common import git
from cli.swarm.common.compose import Project
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.options import FileOptions
from cli.swarm.deploy.swarm import services_of


def choose_project(client: Client, options: FileOptions, *, is_on_manager: bool) -> Project:
    """Raises InvalidArgument if the stack may run with the file, because it would lose those settings."""

    def open_project(files: list[str]) -> Project:
        return Project(
            options.name, client.environment, files=files, env_files=options.env_file, profiles=options.profile
        )

    project = open_project(options.file)
    override = "" if is_on_manager else project.find_implied_override()
    if not override or not git.find_ignored(project.directory, [override]):
        return project
    base = project.compose_files()[0]
    stack = options.name or project.declared_name()  # the override file may name the stack
    try:
        history = history_of(client, stack) if stack else StackHistory()
    except Forbidden:  # so this client has not deployed it
        history = StackHistory()
    if history.has_values:  # the swarm has the names of its files
        return project
    live = _list_live_files(history)
    if stack and (not live or override in live) and services_of(client, stack):
        without = f"-f {shlex.quote(os.path.relpath(base))}"
        merged = f"{without} -f {shlex.quote(os.path.relpath(project.directory / override))}"
        raise InvalidArgument(
            f"nothing was deployed: git ignores {override}, so it is merged only with -f, but {stack} "
            f"{'runs' if live else 'may run'} with it. To keep its settings, add {merged}. To drop them, add {without}"
        )
    output.note(f"{override} is left out, because git ignores it. To merge it, name both files with -f")
    return open_project([base])


def _list_live_files(history: StackHistory) -> list[str]:
    """Empty if no deployment has recorded them, as after `docker stack deploy`."""
    recorded = (revision.origin.files for revision in reversed(history.revisions) if revision.result.is_good)
    return next(filter(None, recorded), [])
