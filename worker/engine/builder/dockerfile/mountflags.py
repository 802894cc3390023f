"""Parses `RUN --mount=type=cache,target=/root/.cache`. Pure."""

import csv
import posixpath
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from base.text import parse_byte_size

KINDS = ("bind", "cache", "secret", "ssh", "tmpfs")
_COMMON = frozenset({"type", "target", "dst", "destination", "id", "readonly", "ro", "readwrite", "rw"})
"""Allowed everywhere, as by BuildKit, also where they change nothing."""
_OWNED = frozenset({"mode", "uid", "gid"})
_KEYS = {
    "bind": _COMMON | {"source", "src", "from"},
    "cache": _COMMON | _OWNED | {"source", "src", "from", "sharing"},
    "secret": _COMMON | _OWNED | {"required", "env", "source", "src"},
    "ssh": _COMMON | _OWNED | {"required"},
    "tmpfs": _COMMON | {"size"},
}
_ALL_KEYS = frozenset().union(*_KEYS.values())
_PATH_MAX = 4096
DEFAULT_AGENT = "default"
"""The id of an ssh agent where none is named."""
_SSH_SOCKET = "/run/buildkit/ssh_agent."


class MountRequest(msgspec.Struct, frozen=True):
    """One mount."""

    kind: str
    target: str
    """An absolute path; "" for a secret that is only available as a variable."""
    source: str = ""
    origin: str = ""
    """The stage, image or named context with `source`. "" is the build context; a cache needs no origin."""
    id: str = ""
    sharing: str = "shared"
    writable: bool = False
    required: bool = False
    mode: int = 0
    uid: int = 0
    gid: int = 0
    size: int = 0
    """Bytes; 0 is no limit."""
    env: str = ""
    """Name of the variable with the secret."""


def parse_mounts(texts: Sequence[str], workdir: str, expand: Callable[[str], str]) -> list[MountRequest]:
    """The mounts of one step. Of several with the same target, the last one counts. `expand` replaces variables. Raises
    InvalidArgument."""
    mounts: list[MountRequest] = []
    sockets = 0
    for text in texts:
        mounts.append(_parse_mount_flag(text, workdir, expand, sockets))
        sockets += mounts[-1].kind == "ssh"
    last = {mount.target: mount for mount in mounts}
    # A secret that another mount hides is still a variable.
    return [
        mount if last[mount.target] is mount else replace(mount, target="")
        for mount in mounts
        if last[mount.target] is mount or mount.env
    ]


def has_only_known_keys(text: str) -> bool:
    """Whether each field of a mount has a key that some type of mount takes."""
    try:
        return all(field.strip().partition("=")[0].lower() in _ALL_KEYS for field in _split_fields(text))
    except InvalidArgument:
        return False


def list_origins(texts: Sequence[str]) -> list[str]:
    """The origins of all mounts, with variables still in them."""
    fields = [field.strip().partition("=") for text in texts for field in _split_fields(text)]
    return [value for key, _, value in fields if key.lower() == "from" and value]


def _split_fields(text: str) -> list[str]:
    """Split at commas. A field with a comma must be in quotes."""
    try:
        return next(csv.reader([text], strict=True), [])
    except csv.Error as error:
        raise InvalidArgument(f"invalid mount {text!r}: {error}") from None


def _parse_mount_flag(text: str, workdir: str, expand: Callable[[str], str], sockets: int) -> MountRequest:
    fields: dict[str, str] = {}
    for field in _split_fields(text):
        key, equals, value = field.strip().partition("=")
        fields[key.lower()] = expand(value) if equals else "true"
    kind = fields.get("type", "bind")
    if kind not in KINDS:
        raise InvalidArgument(f'unsupported mount type "{kind}"')
    for key, value in fields.items():
        if key not in _KEYS[kind]:
            raise InvalidArgument(f"unexpected key '{key}' in '{key}={value}' for a mount of type {kind}")
    target = next((fields[key] for key in ("target", "dst", "destination") if key in fields), "")
    source = fields.get("source", fields.get("src", ""))
    name = fields.get("id", source if kind == "secret" else "")
    sharing = fields.get("sharing", "shared")
    if sharing not in ("shared", "private", "locked"):
        raise InvalidArgument(f'unsupported sharing value "{sharing}"')
    if kind == "secret":
        name = name or posixpath.basename(target)
        if not name:
            raise InvalidArgument("a mount of type secret needs an id or a target")
        target = target or ("" if "env" in fields else f"/run/secrets/{name}")
    elif kind == "ssh":
        name, target = name or DEFAULT_AGENT, target or f"{_SSH_SOCKET}{sockets}"
    else:
        target = target or "."
    if kind == "cache" and source and "from" not in fields:
        raise InvalidArgument("the source of a cache mount is a path in what `from` names, which is missing")
    target = posixpath.normpath(posixpath.join("/", workdir, target)) if target else ""
    if len(target) > _PATH_MAX:
        raise InvalidArgument(f"the target of a mount is longer than {_PATH_MAX} characters")
    if target == "/":
        raise InvalidArgument('invalid mount target "/"')
    return MountRequest(
        kind=kind,
        target=target,
        source=source,
        origin=fields.get("from", ""),
        id=name or target,
        sharing=sharing,
        writable=_is_writable(kind, fields),
        required=_parse_bool("required", fields),
        mode=_parse_number("mode", fields, {"cache": 0o755, "secret": 0o400, "ssh": 0o600}.get(kind, 0), 8),
        uid=_parse_number("uid", fields, 0),
        gid=_parse_number("gid", fields, 0),
        size=_parse_size(fields.get("size", "0")),
        env=fields.get("env", ""),
    )


def _is_writable(kind: str, fields: dict[str, str]) -> bool:
    for key in ("readonly", "ro"):
        if key in fields:
            return not _parse_bool(key, fields)
    for key in ("readwrite", "rw"):
        if key in fields:
            return _parse_bool(key, fields)
    return kind == "cache"


def _parse_bool(key: str, fields: dict[str, str]) -> bool:
    value = fields.get(key, "false").lower()
    if value not in ("true", "false", "1", "0"):
        raise InvalidArgument(f"invalid value for {key}: {value}")
    return value in ("true", "1")


def _parse_number(key: str, fields: dict[str, str], default: int, base: int = 10) -> int:
    if key not in fields:
        return default
    try:
        number = int(fields[key], base) if fields[key].isascii() and fields[key].isdigit() else -1
    except ValueError:
        number = -1
    if not 0 <= number < 1 << 32 or (key == "mode" and number > 0o7777):
        raise InvalidArgument(f"invalid value {fields[key]} for {key}")
    return number


def _parse_size(text: str) -> int:
    size = parse_byte_size(text)
    if size is None:
        raise InvalidArgument(f"invalid value for size: {text}")
    return size
