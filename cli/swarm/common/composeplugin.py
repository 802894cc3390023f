"""Finds Compose's own program. Through the docker CLI, reading a project takes more than twice the CPU time: the CLI
starts, and runs the plugin once more to ask for its version."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from api.client.target import config_directory, docker_config

SYSTEM_DIRECTORIES: Final = tuple(
    f"{prefix}/{lib}/docker/cli-plugins" for prefix in ("/usr/local", "/usr") for lib in ("lib", "libexec")
)
CLI_VARIABLE: Final = "DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND"
"""Tells a plugin that its arguments are those of the docker CLI."""


def find_plugin(docker: str, environment: Mapping[str, str]) -> str | None:
    """The program that `docker compose` would run, in the docker CLI's order of search. None if only the CLI can tell:
    a snap, a script or another program under the name `docker` has its own rules."""
    extra = docker_config(environment).get("cliPluginsExtraDirs") or []
    if not isinstance(extra, list) or not _is_docker_cli(Path(os.path.realpath(docker))):
        return None
    directories = (*extra, config_directory(environment) / "cli-plugins", *SYSTEM_DIRECTORIES)
    paths = (os.path.abspath(f"{directory}/docker-compose") for directory in directories)
    first = next(filter(os.path.lexists, paths), "")
    return first if os.path.isfile(first) and os.access(first, os.X_OK) and _is_binary(Path(first)) else None


def _is_docker_cli(path: Path) -> bool:
    return path.name == "docker" and not path.is_relative_to("/snap") and _is_binary(path)


def _is_binary(path: Path) -> bool:
    """Compose 1 was a script, which is no plugin."""
    try:
        with path.open("rb") as file:
            return file.read(2) != b"#!"
    except OSError:
        return False
