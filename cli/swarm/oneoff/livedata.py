"""Keeps a one-off task from corrupting a database that runs.

A database's own lock does not help, because each container has its own process IDs. Other commands have to write beside
their service, such as a migration of SQLite or an import of uploads, so not all data becomes read-only.
"""

from __future__ import annotations

import contextlib
import posixpath
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.base import Api
from api.types.lease import is_exclusive
from api.types.swarm import ServiceSpec
from api.wire import httplabels
from cli.swarm.deploy.model import SCHEDULE, VOLUMES
from cli.swarm.deploy.sources import written
from cli.swarm.deploy.swarm import Deployed, replicas_of
from cli.swarm.services import tasks_of

_INTERPRETERS: Final = ("sh", "ash", "bash", "dash", "python", "python3", "node", "ruby", "perl", "php", "java")
"""Their name does not say which program they run."""


class _Config(Api, kw_only=True):
    cmd: list[str] | None = None


class _Container(Api, kw_only=True):
    config: _Config


def protected_paths(client: Client, service: Deployed, command: Sequence[str], entrypoint: str | None) -> list[str]:
    """The paths in the container that the one-off task may only read."""
    spec = service.spec
    paths = sorted(written(spec))
    if not paths or spec.mode.is_job or SCHEDULE in spec.labels:
        return []
    active = [task for task in tasks_of(client, service.id) if task.status.state in ("starting", "running")]
    if not active:
        return []
    if is_single_writer(spec):
        return paths
    own: Sequence[str] = spec.task_template.container_spec.args
    with contextlib.suppress(ShoalError):  # only the container shows the image's command
        own = client.get(f"/containers/task/{active[-1].id}/json", _Container).config.cmd or []
    return paths if starts_again(own, command, entrypoint) else []


def is_single_writer(spec: ServiceSpec) -> bool:
    """Whether its labels are those of a database: Shoal looks after its data, and it is no web application."""
    if is_exclusive(spec.labels):
        return True
    is_protected = spec.labels.get(VOLUMES) == "move" or "shoal.backup" in spec.labels
    return is_protected and httplabels.HOST not in spec.labels and replicas_of(spec, None) == 1


def starts_again(own: Sequence[str], command: Sequence[str], entrypoint: str | None) -> bool:
    """Whether the command starts the program that the service runs with the arguments `own`."""
    if entrypoint is None and (not command or command[0].startswith("-")):
        return True  # the entrypoints of databases take options to mean their server
    program, given = _words(own), _words([entrypoint, *command] if entrypoint else command)
    name = list(takewhile(lambda word: not word.startswith("-"), program))
    if len(name) == 1 and name[0] in _INTERPRETERS:
        name = program
    return bool(name) and given[: len(name)] == name


def _words(command: Sequence[str]) -> list[str]:
    return [posixpath.basename(command[0]), *command[1:]] if command else []
