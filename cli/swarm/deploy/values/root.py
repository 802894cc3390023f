"""Finds the project's root: the directory to which the stored paths are relative. All commands use this rule."""

import os
from collections.abc import Sequence
from pathlib import Path

from api.errors import InvalidArgument
from api.types.values import Layout
from cli.swarm.common import git
from cli.swarm.common.compose import FILE_NAMES
from cli.swarm.deploy.values.requests import format_command
from cli.swarm.deploy.values.stored import Stored


def find_root(stored: Stored | None, files: Sequence[str]) -> Path:
    """Returns the nearest directory of the repository that has the recorded Compose file. Without one, as at the first
    import, it is the directory that the command stands for. `files`: those of the command line."""
    here = Path.cwd()
    start = Path(os.path.abspath(files[0])).parent if files else here
    directories = _list_upwards(start)
    nearest = next((path for path in directories if any((path / name).exists() for name in FILE_NAMES)), None)
    if not files:
        default = nearest or here
    else:
        # With `-f deploy/compose.yaml`, the project is the directory in which the user runs the commands.
        default = here if here in directories else start
    if stored is None:
        return default
    is_foreign = stored.is_foreign(stored.layout.certificate)
    if is_foreign and (files or nearest is not None):
        # The command has a Compose file of its own. A certificate's name must not lead to the private files above it.
        directories = [path for path in directories if path.is_relative_to(default)]
    for directory in directories:
        recorded = directory / stored.layout.files[0]
        # A Compose file above the nearest one is that of another project.
        if recorded.exists() and (nearest is None or recorded.is_relative_to(nearest)):
            return directory
    # Release 0.7.0 has also recorded paths from a current directory above the repository.
    if files and not is_foreign and here / stored.layout.files[0] == Path(os.path.abspath(files[0])):
        return here
    return default


def _list_upwards(start: Path) -> list[Path]:
    """Up to the top of the repository. A submodule belongs to the repository in which the command runs."""
    top = git.find_top(Path.cwd())
    if top is None or not start.is_relative_to(top):
        top = git.find_top(start)
    return [path for path in (start, *start.parents) if top is None or path.is_relative_to(top)]


def list_recorded_files(stack: str, layout: Layout, root: Path) -> list[str]:
    """Raises InvalidArgument. Without one of them, the stack would lose its settings."""
    for file in layout.files:
        if not (root / file).is_file():
            for above in _list_upwards(root):
                if (above / file).parent == root and (above / file).is_file():
                    raise InvalidArgument(f"nothing was changed: {stack} is deployed from {file}. Run this in {above}")
            new_name = _suggest_new_name(file, layout, root)
            move = format_command("mv", stack, file, new_name)
            elsewhere = ""
            if new_name.endswith(f"/{file}"):
                directory = root / new_name.removesuffix(f"/{file}")
                elsewhere = f"If the stack was imported in {directory}, run this command there, and move nothing. "
            raise InvalidArgument(
                f"nothing was changed: {stack} is deployed from {', '.join(layout.files)}, and {root / file} is "
                f"missing. {elsewhere}If it has moved, and your clone is up to date, run {move}. To record other "
                f"files, run {format_command('import', stack, '-f', 'FILE')}"
            )
        if not (root / file).resolve().is_relative_to(root.resolve()) and layout.certificate:
            raise InvalidArgument(f"nothing was changed: the recorded Compose file {file} leads out of the project")
    return [str(root / file) for file in layout.files]


def _suggest_new_name(file: str, layout: Layout, root: Path) -> str:
    names = {os.path.basename(file), *FILE_NAMES}
    candidates = [path for path in git.list_tracked(root) if os.path.basename(path) in names]
    candidates = [path for path in candidates if path not in layout.files]
    return candidates[0] if len(candidates) == 1 else "NEW"
