"""Chooses the Compose files, profiles and env files that an import records for a stack."""

from __future__ import annotations

import argparse
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from api.errors import InvalidArgument
from api.types.stacks import StackHistory
from api.types.swarm import ServiceSpec
from api.types.values import Layout
from cli import output
from cli.swarm.common.compose import OVERRIDE_NAMES, Project
from cli.swarm.deploy.values.checkout import relative_path
from cli.swarm.deploy.values.reader import find_root, list_recorded_files, require_confirmed_layout
from cli.swarm.deploy.values.stored import Stored
from cli.swarm.env.overrides import count_settings

Translate = Callable[[Sequence[str]], list[ServiceSpec]]
"""Returns the specs that these Compose files give with the local values."""


class Choice(NamedTuple):
    layout: Layout
    root: Path
    """The directory to which the layout's paths are relative."""
    variable_paths: dict[str, Path]
    """Where each of the layout's variable files is on this machine."""


def choose_first(project: Project, history: StackHistory, translate: Translate, args: argparse.Namespace) -> Choice:
    """For a stack that stores nothing yet. Raises InvalidArgument."""
    files = project.compose_files()
    if not files:
        raise InvalidArgument("nothing was stored: this directory has no Compose file")
    root = _find_first_root(files, is_explicit=bool(args.file))
    is_found = not args.file and not project.get_variable("COMPOSE_FILE")
    if is_found and Path(files[-1]).name in OVERRIDE_NAMES and not _is_override_live(files, history, translate):
        output.note(
            f"{Path(files[-1]).name} is not recorded, because no running service has its settings. "
            "To record it, name it with -f"
        )
        files = files[:-1]
    profiles = args.profile or (project.get_variable("COMPOSE_PROFILES") or "").replace(",", " ").split()
    # A file from outside the project is only the source of its variables.
    paths = {relative_path(path, root) or path.name: path for path in project.env_files()}
    layout = Layout(files=_name_files(files, root), profiles=profiles, variable_files=list(paths))
    return Choice(layout, root, paths)


def choose_again(stack: str, stored: Stored, args: argparse.Namespace) -> Choice:
    """Only flags change what is recorded. Raises InvalidArgument."""
    recorded = stored.layout
    root = find_root(recorded, args.file)
    require_confirmed_layout(stack, stored, root, args)
    files = args.file or list_recorded_files(stack, recorded, root)
    paths = {file: root / file for file in recorded.variable_files}
    if args.env_file:
        given = [Path(os.path.abspath(file)) for file in args.env_file]
        paths = {relative_path(path, root) or path.name: path for path in given}
    if list(paths) != recorded.variable_files:
        raise InvalidArgument(
            f"nothing was stored: {stack} has its variables from {', '.join(recorded.variable_files)}, and --env-file "
            "names another file. If that is for another stack, name it with --stack"
        )
    layout = Layout(
        files=_name_files(files, root), profiles=args.profile or recorded.profiles, variable_files=list(paths)
    )
    return Choice(layout, root, paths)


def _find_first_root(files: Sequence[str], *, is_explicit: bool) -> Path:
    """With `-f deploy/compose.yaml`, the project is the directory in which the user runs the commands."""
    here, directory = Path.cwd(), Path(files[0]).parent
    return here if is_explicit and directory.is_relative_to(here) else directory


def _name_files(files: Sequence[str], root: Path) -> list[str]:
    names = []
    for file in files:
        name = relative_path(os.path.abspath(file), root)
        if name is None:
            raise InvalidArgument(f"nothing was stored: other clones lack {file}, because it is outside the project")
        names.append(name)
    return names


def _is_override_live(files: Sequence[str], history: StackHistory, translate: Translate) -> bool:
    if not history.present:
        return False
    with_override, without = count_settings(translate(files[:-1]), translate(files), history.present)
    if with_override and without:
        base, override = Path(files[0]).name, Path(files[-1]).name
        raise InvalidArgument(
            f"nothing was stored: the running services have only some settings of {override}. Name the stack's files: "
            f"-f {base}, or -f {base} -f {override}"
        )
    return bool(with_override)
