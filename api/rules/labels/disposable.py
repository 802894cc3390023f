"""Which paths of a service the label `shoal.disposable` covers. Pure."""

import posixpath
from collections.abc import Mapping

from api.types.labels import DISPOSABLE


def covers_path(labels: Mapping[str, str], target: str) -> bool:
    """`target`: the path of a mount in the container."""
    text = labels.get(DISPOSABLE, "false")
    return text == "true" or posixpath.normpath(target) in parse_paths(text)


def parse_paths(text: str) -> list[str]:
    return [posixpath.normpath(path.strip()) for path in text.split(",")]
