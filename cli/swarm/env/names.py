"""What a name on the command line stands for: a variable, `FILE:VARIABLE`, or a stored file. Pure."""

import re
from collections.abc import Collection, Iterator
from typing import Final

from api.errors import InvalidArgument, NotFound
from api.types.values import ALL_NAMES
from cli.parser import suggest_similar
from cli.swarm.deploy.values.stored import Key, Stored, describe_key, is_compose_setting

COPY_BYTES_MIN: Final = 6
"""A shorter value occurs in others by chance."""
_NEW_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


def find_keys(stored: Stored, text: str, *, with_unset: bool = False) -> list[Key]:
    """Returns the stored values of that name, which are equal. Raises InvalidArgument if they differ."""
    file, _, name = text.removeprefix("./").rpartition(":")
    known = [key for key, value in stored.latest.items() if with_unset or value.data is not None]
    if not file and (name, "") in known:
        return [(name, "")]
    keys = [key for key in known if name and key[1] == name and file in ("", key[0])]
    keys = [key for key in keys if stored.data_of(key) is not None] or keys
    if len({stored.data_of(key) for key in keys}) > 1:
        choices = " or ".join(f"{key[0]}:{name}" for key in keys)
        raise InvalidArgument(f"{name} has different values in several files: write {choices}")
    return keys


def require_keys(stored: Stored, text: str, *, with_unset: bool = False) -> list[Key]:
    """As `find_keys`, but raises NotFound if there are none."""
    keys = find_keys(stored, text, with_unset=with_unset)
    if not keys:
        similar = suggest_similar(text, map(describe_key, stored.latest))
        raise NotFound(f"no value {text} is stored{similar or ': shoal env ls lists the names'}")
    return keys


def choose_keys(stored: Stored, text: str) -> list[Key]:
    """Returns where `shoal env set` stores a name, which may be new. Raises InvalidArgument."""
    if keys := find_keys(stored, text, with_unset=True):
        return keys
    file, _, name = text.removeprefix("./").rpartition(":")
    if stored.is_env_file(name):
        raise InvalidArgument(f"{name} is an env file: set one of its variables, or run shoal env import {name}")
    if not _NEW_NAME.fullmatch(name):
        raise InvalidArgument(
            f"invalid name {name[:80]!r}: a variable has letters, digits and _, and begins with no digit. To store a "
            "new file, run shoal env import"
        )
    if is_compose_setting(name):
        raise InvalidArgument(f"cannot store {name}: a deployment takes no setting of Compose from the swarm")
    if file and not stored.is_env_file(file) and file not in (*stored.layout.variable_files, *stored.layout.tracked):
        raise InvalidArgument(f"no env file {file} is stored: shoal env ls lists the files")
    return [(file or _default_file(stored, name), name)]


def _default_file(stored: Stored, name: str) -> str:
    """A new variable is for the Compose file, unless the project has all of its variables in one other env file."""
    file = stored.layout.variable_files[-1]
    filled = [other for other in stored.view.env_files if stored.variables_of(other)]
    return filled[0] if len(filled) == 1 and not _is_referenced(stored, name) else file


def _is_referenced(stored: Stored, name: str) -> bool:
    return any(
        name in uses.deferred or any(part.name == name and not part.file for use in uses.fields for part in use.parts)
        for uses in stored.uses.values()
    )


def describe_place(stored: Stored, key: Key, written: Collection[Key], *, is_used: bool) -> str:
    """Returns a warning that says where a variable goes, if the user may have meant another file."""
    file, name = key
    project_files = stored.layout.variable_files
    if file in project_files:
        others = sorted({other.file for uses in stored.uses.values() for other in uses.env_files} - {file})
        if is_used or not others:
            return ""
        choices = " or ".join(f"{other}:{name}" for other in others)
        return f"{name} goes to {file}, for ${{{name}}} in the Compose file. For a service's env_file, write {choices}"
    is_in_project = any((other, name) in written or stored.data_of((other, name)) for other in project_files)
    if is_in_project or (is_used and key in stored.latest and not _is_referenced(stored, name)):
        return ""
    return f"{name} goes to {file}. For ${{{name}}} in the Compose file, write {project_files[-1]}:{name}"


def require_unused(stored: Stored, file: str) -> None:
    """Raises InvalidArgument if a running service uses the env file, or may do so."""
    variables = stored.variables_of(file)
    for service, uses in sorted(stored.uses.items()):
        keys = {key for use in uses.fields for key in stored.keys_in(use)}
        is_deferred = not {ALL_NAMES, file, *variables}.isdisjoint(uses.deferred)
        if file in uses.read_files or is_deferred or any((file, name) in keys for name in variables):
            raise InvalidArgument(
                f"nothing was changed: {service} uses {file}. Deploy it without that file first, or unset single "
                "variables"
            )


def find_copies(stored: Stored, keys: Collection[Key]) -> Iterator[str]:
    """Yields a warning for each other variable that contains one of these values, as a URL contains a password."""
    for key in keys:
        data = (stored.data_of(key) or b"").strip()
        if len(data) < COPY_BYTES_MIN:
            continue
        for other in sorted(stored.latest.values(), key=lambda value: value.key):
            if other.name and other.key not in keys and data in (other.data or b""):
                yield f"{other.name} contains the earlier value of {describe_key(key)}, and does not change with it"
