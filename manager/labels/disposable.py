"""The label that declares a service's data disposable, so that it needs no backup. Pure."""

from __future__ import annotations

import posixpath
from collections.abc import Mapping

from api.errors import InvalidArgument
from api.types.labels import DISPOSABLE


def check(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for a wrong value."""
    text = labels.get(DISPOSABLE, "false")
    if text not in ("true", "false") and not all(path.startswith("/") for path in _parse_paths(text)):
        raise InvalidArgument(
            f"label {DISPOSABLE}: {text!r} is neither true nor a list of paths in the container (example: /cache,/logs)"
        )


def covers_path(labels: Mapping[str, str], target: str) -> bool:
    """`target`: the path of a mount in the container."""
    text = labels.get(DISPOSABLE, "false")
    return text == "true" or posixpath.normpath(target) in _parse_paths(text)


def _parse_paths(text: str) -> list[str]:
    return [posixpath.normpath(path.strip()) for path in text.split(",")]
