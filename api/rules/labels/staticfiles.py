"""Which files count as static: those that one version of a service may get from another. Also reads the label
`shoal.assets`. Pure.

The list has what a page loads by a hashed name. It has nothing that a program reads or runs, such as a manifest or a
PHP file, and no pages.
"""

from collections.abc import Mapping
from typing import Final

from api.errors import InvalidArgument
from api.types.labels import ASSETS

EXTENSIONS: Final = (
    *(".js", ".mjs", ".css", ".map", ".wasm"),
    *(".woff", ".woff2", ".ttf", ".otf"),
    *(".png", ".jpg", ".jpeg", ".gif", ".svg", ".webp", ".avif", ".ico"),
)
DIRECTORIES_MAX: Final = 10
PATH_BYTES_MAX: Final = 255


def is_hidden(name: str) -> bool:
    """Such files and directories have settings and manifests, as `.vite` does."""
    return name.startswith(".")


def is_static(name: str) -> bool:
    return not is_hidden(name) and name.lower().endswith(EXTENSIONS)


def parse_directories(labels: Mapping[str, str]) -> list[str]:
    """Those of `shoal.assets`; empty without the label. Raises InvalidArgument."""
    if (text := labels.get(ASSETS)) is None:
        return []
    paths = [path.strip() for path in text.split(",")]
    if len(paths) > DIRECTORIES_MAX:
        raise InvalidArgument(f"invalid label {ASSETS}: the limit is {DIRECTORIES_MAX} directories")
    if not all(map(_is_directory_path, paths)):
        raise InvalidArgument(
            f"invalid label {ASSETS}={text[:PATH_BYTES_MAX]!r}: expected absolute paths of directories below /, "
            "separated by commas (example: /app/public/assets)"
        )
    return list(dict.fromkeys(path.rstrip("/") for path in paths))


def directories_of(labels: Mapping[str, str]) -> list[str]:
    """As `parse_directories`, but empty for an invalid value, which an earlier release has accepted as unknown."""
    try:
        return parse_directories(labels)
    except InvalidArgument:
        return []


def _is_directory_path(path: str) -> bool:
    """The whole image is refused: its old scripts include those that the program runs."""
    names = [name for name in path.split("/") if name]
    if not path.startswith("/") or not names or "." in names or ".." in names:
        return False
    return path.isprintable() and len(path.encode()) <= PATH_BYTES_MAX
