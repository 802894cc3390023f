"""Chooses the Compose files, profiles and env files that an import records for a stack."""

import argparse
import os
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from api.errors import InvalidArgument
from api.types.stacks import StackHistory
from api.types.swarm import ServiceSpec
from api.types.values import Layout
from cli import output
from cli.swarm.common.compose import OVERRIDE_NAMES, Project
from cli.swarm.deploy.origin import find_live
from cli.swarm.deploy.values.checkout import relative_path
from cli.swarm.deploy.values.root import find_root, list_recorded_files
from cli.swarm.deploy.values.stored import Stored
from cli.swarm.deploy.values.trust import has_privileges
from cli.swarm.env.overrides import count_settings, find_unmatched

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
    is_found = not args.file and not project.get_variable("COMPOSE_FILE")
    root = find_root(None, files)
    if is_found and Path(files[-1]).name in OVERRIDE_NAMES and not _is_override_live(files, history, translate):
        output.note(
            f"{Path(files[-1]).name} is not recorded, because no running service has its settings. "
            "To record it, name it with -f"
        )
        files = files[:-1]
    if not args.file:
        files = _prefer_live_files(files, root, history, translate)
    profiles = args.profile or (project.get_variable("COMPOSE_PROFILES") or "").replace(",", " ").split()
    # A file from outside the project is only the source of its variables.
    paths = {relative_path(path, root) or path.name: path for path in project.env_files()}
    layout = Layout(files=_name_files(files, root), profiles=profiles, variable_files=list(paths))
    return Choice(layout, root, paths)


def choose_again(stack: str, stored: Stored, args: argparse.Namespace) -> Choice:
    """Only flags change what is recorded. Raises InvalidArgument."""
    recorded = stored.layout
    root = find_root(stored, args.file)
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


def _prefer_live_files(found: list[str], root: Path, history: StackHistory, translate: Translate) -> list[str]:
    """A clone may lack the `.env` or the flags with which the stack is deployed. Raises InvalidArgument."""
    live = find_live(history)
    if live is None or not live.origin.files or not history.present:
        return found
    files = [os.path.normpath(root / name) for name in live.origin.files]
    is_complete = all(relative_path(file, root) and os.path.isfile(file) for file in files)
    # Of a file in another directory, a revision may have only the name.
    has_same_names = list(map(os.path.basename, files)) == list(map(os.path.basename, found))
    if files == found or (not is_complete and has_same_names):
        return found
    if is_complete:
        # A stack's certificate may have written the revision, so the running services have to agree with it.
        own, recorded = translate(found), translate(files)
        as_recorded, as_found = count_settings(own, recorded, history.present)
        # A running setting that is like neither proves nothing, so it must not bring a privilege.
        unmatched = find_unmatched(own, recorded, history.present)
        if not as_found and not any(spec.name in unmatched and has_privileges(spec) for spec in recorded):
            return files
        if as_found and not as_recorded:
            return found
    elif len(files) == 1:  # it was renamed, and no further file can be lost
        return found
    flags = " ".join(f"-f {shlex.quote(name)}" for name in live.origin.files)
    raise InvalidArgument(
        f"nothing was stored: the stack was deployed with {flags}, which does not match this checkout. Name its "
        "Compose files with -f"
    )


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
