"""What may be stored as a stack's value. Clients and managers apply the same rules. Pure."""

import re
from collections.abc import Iterable
from typing import Final

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound
from api.types.values import Layout, Move, StackValues, Value, ValuesView

VARIABLE_BYTES_MAX: Final = 100_000
"""The kernel starts no program with a variable of 128 KiB."""
FILE_BYTES_LIMIT: Final = 500 * 1024
"""The data of a secret is smaller than this."""
FILE_BYTES_MAX: Final = FILE_BYTES_LIMIT - 1
NAME_MAX: Final = 200
_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.\[\]-]*")
"""As in Compose's env files. It has no character that could end a name there."""
_PROFILE: Final = re.compile(r"\*|[A-Za-z0-9][A-Za-z0-9_.-]*")


def check_value(value: Value) -> None:
    """Raises InvalidArgument. No message has the value."""
    check_path(value.file)
    if value.name and (len(value.name) > NAME_MAX or not _NAME.fullmatch(value.name)):
        raise InvalidArgument(f"invalid variable name {value.name[:NAME_MAX]!r}: use letters, digits and _")
    if value.data is None:
        return
    subject = value.name or value.file
    limit = VARIABLE_BYTES_MAX if value.name else FILE_BYTES_MAX
    if len(value.data) > limit:
        raise InvalidArgument(f"cannot store {subject}: it is larger than {limit} bytes")
    if value.name and not _is_text(value.data):
        raise InvalidArgument(f"cannot store {subject}: a variable is UTF-8 text without null bytes. Use a secret file")
    if not value.name and not value.data:
        raise InvalidArgument(f"cannot store {subject}: it is empty, and a swarm stores no empty secret")


def check_path(path: str) -> None:
    """Raises InvalidArgument unless the path stays inside any directory that it is joined to. Git runs programs that
    the files of its own directory name, so an export must not write there."""
    parts = path.split("/")
    is_plain = len(path) <= NAME_MAX and path.isprintable() and "\\" not in path and ":" not in path
    if not is_plain or any(part in ("", ".", "..") or part.lower() == ".git" for part in parts):
        raise InvalidArgument(f"invalid path {path[:NAME_MAX]!r}: it must be relative, and inside the project")


def check_layout(layout: Layout) -> None:
    """Raises InvalidArgument."""
    if not layout.files or not layout.variable_files:
        raise InvalidArgument("a layout needs Files and VariableFiles")
    for path in (*layout.files, *layout.variable_files, *layout.tracked):
        check_path(path)
    for profile in layout.profiles:
        if not _PROFILE.fullmatch(profile):
            raise InvalidArgument(f"invalid profile {profile[:NAME_MAX]!r}")


def check_move(record: StackValues | ValuesView, move: Move, certificate: str) -> None:
    """`certificate`: that of the client. Raises InvalidArgument, NotFound, Conflict or Forbidden."""
    check_path(move.old)
    check_path(move.new)
    layout = record.layout
    stored = {*record.env_files, *(value.file for value in latest(record.values).values() if value.data is not None)}
    if move.old not in (*stored, *layout.files):
        raise NotFound(f"no file {move.old} is stored: shoal env ls lists the files")
    if move.new in (*stored, *layout.files):
        raise Conflict(f"nothing was changed: {move.new} is already stored")
    authors = {value.certificate for value in record.values if value.file == move.old}
    # A file without values has no author of its own.
    if not authors or move.old in (*layout.files, *layout.variable_files):
        authors.add(layout.certificate)
    # Other clients trust an administrator's values wherever they are, and each certificate trusts its own.
    if certificate and authors != {certificate}:
        raise Forbidden(f"access denied: another client has stored {move.old}, so an administrator must move it")


def latest(values: Iterable[Value]) -> dict[tuple[str, str], Value]:
    """By file and name, the last version. That includes the variables that were unset."""
    return {value.key: value for value in values}


def _is_text(data: bytes) -> bool:
    try:
        return "\0" not in data.decode()
    except UnicodeDecodeError:
        return False
