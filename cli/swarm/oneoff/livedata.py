"""Keeps a one-off task from corrupting a database that runs.

A database's own lock does not help, because each container has its own process IDs. Other commands have to write beside
their service, such as a migration of SQLite or an import of uploads, so not all data becomes read-only.
"""

import contextlib
from collections.abc import Sequence
from typing import NamedTuple

from api.client.client import Client
from api.errors import ShoalError
from api.rules.labels import httplabels
from api.types.base import Api
from api.types.labels import BACKUP, SCHEDULE, VOLUMES
from api.types.lease import is_exclusive
from api.types.mountsharing import repository_of
from api.types.swarm import ServiceSpec
from cli.swarm.common.servers import starts_server, strip_program_directory
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.model import DATABASE_IMAGES, written_sources_by_path
from cli.swarm.deploy.swarm import Deployed, replicas_of


class _Config(Api, kw_only=True):
    cmd: list[str] | None = None


class _Container(Api, kw_only=True):
    config: _Config


class Protection(NamedTuple):
    read_only: Sequence[str] = ()
    """The paths in the container that the one-off task may only read."""
    warning: str = ""


def plan_protection(
    client: Client, service: Deployed, command: Sequence[str], entrypoint: str | None, *, has_copy: bool
) -> Protection:
    spec = service.spec
    # Only a service that keeps running and writes data can get a second writer.
    if not written_sources_by_path(spec) or spec.mode.is_job or SCHEDULE in spec.labels:
        return Protection()
    active = [task for task in tasks_of(client, service.id) if task.status.state in ("starting", "running")]
    if not active:
        return Protection()
    own: Sequence[str] = spec.task_template.container_spec.args
    with contextlib.suppress(ShoalError):  # only the container shows the image's command
        own = client.get(f"/containers/task/{active[-1].id}/json", _Container).config.cmd or []
    return protection_beside(spec, own, command, entrypoint, has_copy=has_copy)


def protection_beside(
    spec: ServiceSpec, own: Sequence[str], command: Sequence[str], entrypoint: str | None, *, has_copy: bool = False
) -> Protection:
    """For a service that runs with the arguments `own`. Scripts rely on commands that write, so only one that is sure
    to start a second database server loses that right."""
    paths = sorted(written_sources_by_path(spec))
    requested_command = [entrypoint, *command] if entrypoint else list(command)
    # The command is the one that the service runs already.
    repeats = (entrypoint is None and not command) or (
        bool(own) and strip_program_directory(requested_command) == strip_program_directory(own)
    )
    runs_server = starts_server([*spec.task_template.container_spec.command, *own]) or starts_server(own)
    runs_server = runs_server or repository_of(spec.task_template) in DATABASE_IMAGES
    is_database = runs_server or _has_labels_of_database(spec)
    # The entrypoint of a database image starts the server if its first argument is an option.
    only_options = entrypoint is None and bool(command) and command[0].startswith("-")
    # A copy is read with a second server, which follows the copy's links to the live log or tablespaces.
    if starts_server(requested_command) or (repeats and is_database) or ((only_options or has_copy) and runs_server):
        return Protection(
            paths,
            f"{', '.join(paths)} is read-only, because {spec.name} is using it, and a second writer can corrupt a "
            "database. To write there anyway, pass --write",
        )
    # A second server is possible but not certain, so the command may still write.
    if repeats or is_database:
        return Protection(
            warning=f"the command can write to {', '.join(paths)} while {spec.name} is using it. A second server would "
            "corrupt a database there. --write hides this warning"
        )
    return Protection()


def _has_labels_of_database(spec: ServiceSpec) -> bool:
    """Whether Shoal looks after its data, and it is no web application."""
    if is_exclusive(spec.labels):
        return True
    is_protected = spec.labels.get(VOLUMES) == "move" or BACKUP in spec.labels
    return is_protected and httplabels.HOST not in spec.labels and replicas_of(spec, None) == 1
