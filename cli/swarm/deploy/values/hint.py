"""Tells a user once that the swarm can store the private files which a deployment reads."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from api.types.stacks import SetVariable
from cli.swarm.common import git
from cli.swarm.common.compose import Project
from cli.swarm.deploy.values.checkout import list_secret_files, relative_path

HINT: Final = "To deploy from any clone without these private files, store them in the swarm: shoal env import"


def list_private_files(project: Project, config: Mapping[str, Any], variables: Iterable[SetVariable]) -> list[str]:
    root = project.directory
    paths = [*list_secret_files(config), *(root / variable.file for variable in variables if variable.file)]
    names = {name for path in paths if (name := relative_path(path, root)) is not None}
    return sorted(names - (git.find_tracked(root, names) or set())) if names else []
