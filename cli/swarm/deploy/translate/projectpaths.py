"""Looks at a project's paths on this machine, and asks the swarm what `projectvolumes.py` needs to know about them."""

import os
import stat
from collections.abc import Mapping
from functools import cache, partial
from pathlib import Path

from api.client.client import Client
from api.errors import InvalidArgument
from api.rules.volumes.placeholders import PLACEHOLDER_BYTES_MAX, PLACEHOLDERS
from api.types.readiness import ComposeContainers
from api.types.swarm import ServiceSpec
from api.types.volumeviews import SwarmVolumes
from cli.swarm.common import git
from cli.swarm.common.compose import Project
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.lock import history_of, stack_path
from cli.swarm.deploy.model import PathState, ProjectPaths, mounts_of
from cli.swarm.deploy.translate.copies import copy_of


def describe_paths(client: Client, project: Project, stack: str, present: Mapping[str, ServiceSpec]) -> ProjectPaths:
    return ProjectPaths(
        name_of=project.relative_name,
        state_of=cache(partial(_state_in_project, project)),
        is_tracked_text=cache(is_tracked_text),
        present=present,
        list_volumes=cache(partial(_list_volumes, client, stack)),
        find_compose_containers=cache(partial(_find_compose_containers, client, stack)),
    )


def _state_in_project(project: Project, path: str) -> PathState:
    """A file that the swarm stores, or should store, is no missing directory."""
    if project.stored_files_in(path):
        return PathState.FILLED
    try:
        is_stored = project.copy_source(path) is not None
    except InvalidArgument:
        is_stored = True
    return PathState.OTHER if is_stored else state_of(path)


def state_of(path: str) -> PathState:
    try:
        status = os.stat(path)
        if stat.S_ISDIR(status.st_mode):
            return PathState.EMPTY if _has_only_placeholders(path) else PathState.FILLED
    except FileNotFoundError:
        # A link to nothing says that the files are elsewhere, such as on a disk that is not mounted.
        return PathState.OTHER if _has_broken_link(path) else PathState.MISSING
    except OSError:
        return PathState.OTHER
    return PathState.EMPTY_FILE if stat.S_ISREG(status.st_mode) and not status.st_size else PathState.OTHER


def is_tracked_text(path: str) -> bool:
    """As for git, a file with a null byte is binary. That includes the files of databases."""
    real = Path(os.path.realpath(path))  # git may track a link, and not its target
    copy = copy_of(path) if os.path.isfile(real) else None
    return copy is not None and b"\0" not in copy.data and real.name in git.list_tracked(real.parent)


def _has_broken_link(path: str) -> bool:
    while not os.path.lexists(path):
        path = os.path.dirname(path)
    return not os.path.exists(path)


def _has_only_placeholders(directory: str) -> bool:
    """What cannot be read may be data, such as the files of a database that Compose has run."""
    total, waiting = 0, [directory]
    try:
        while waiting:
            with os.scandir(waiting.pop()) as entries:
                for entry in entries:
                    if entry.is_dir(follow_symlinks=False):
                        waiting.append(entry.path)
                    elif entry.name in PLACEHOLDERS and entry.is_file(follow_symlinks=False):
                        total += entry.stat().st_size
                    else:
                        return False
    except OSError:
        return False
    return total <= PLACEHOLDER_BYTES_MAX


def _list_volumes(client: Client, stack: str) -> frozenset[str]:
    """A node that does not respond may still have any volume of the stack's history."""
    listing = call_with_retries(lambda: client.get("/swarm/volumes", SwarmVolumes))
    names = {volume.name for volume in listing.volumes}
    if listing.warnings:
        specs = [spec for revision in history_of(client, stack).revisions for spec in revision.services]
        names |= {mount.source for spec in specs for mount in mounts_of(spec)}
    return frozenset(names)


def _find_compose_containers(client: Client, stack: str) -> ComposeContainers:
    return call_with_retries(lambda: client.get(f"{stack_path(stack)}/compose-containers", ComposeContainers))
