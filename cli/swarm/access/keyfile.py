"""Chooses where a certificate's private key is written if the user names no file."""

import os
from pathlib import Path
from typing import Final

from api.errors import InvalidArgument
from cli.swarm.common.compose import FILE_NAMES

_SIGNS_OF_PROJECT: Final = (*FILE_NAMES, "Dockerfile", "Containerfile", ".git")


def choose_path(name: str) -> Path:
    """Outside any project, because a build would copy the key into an image. Raises InvalidArgument."""
    file = Path(f"{name}.dockercontext")
    if not _is_in_project(Path.cwd()):
        return file
    if not _is_in_project(Path.home().resolve()):
        return Path.home() / file
    raise InvalidArgument(
        "no certificate was issued: this directory and your home directory are in a project, where a build could copy "
        "the private key. Name its file with --output"
    )


def _is_in_project(directory: Path) -> bool:
    return any(
        os.path.exists(parent / sign) for parent in (directory, *directory.parents) for sign in _SIGNS_OF_PROJECT
    )
