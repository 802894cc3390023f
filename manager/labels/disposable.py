"""The label that declares a service's data disposable, so that it needs no backup. Pure."""

from collections.abc import Mapping

from api.errors import InvalidArgument
from api.rules.labels.disposable import covers_path, parse_paths
from api.types.labels import DISPOSABLE

__all__ = ["check", "covers_path"]


def check(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for a wrong value."""
    text = labels.get(DISPOSABLE, "false")
    if text not in ("true", "false") and not all(path.startswith("/") for path in parse_paths(text)):
        raise InvalidArgument(
            f"label {DISPOSABLE}: {text!r} is neither true nor a list of paths in the container (example: /cache,/logs)"
        )
