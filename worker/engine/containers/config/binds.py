"""Bind and volume specifications: `[source:]destination[:options]` as text in, parts out. Pure (v1.24 Binds)."""

import posixpath

import msgspec

from api.errors import InvalidArgument

NAME_BYTES_MAX, PATH_BYTES_MAX = 255, 4096
"""The kernel's."""
PROPAGATION = frozenset({"shared", "slave", "private", "rshared", "rslave", "rprivate"})
_LABELS = frozenset({"z", "Z"})
_ACCESS = frozenset({"rw", "ro"})
_COPY = frozenset({"nocopy"})
_CONSISTENCY = frozenset({"consistent", "cached", "delegated"})
"""They mean something on macOS alone, and stand in many compose files."""
_OF_LXCFS = frozenset(
    f"/proc/{name}"
    for name in (
        *("cpuinfo", "diskstats", "meminfo", "stat", "swaps", "uptime", "loadavg", "slabinfo", "net/dev"),
        *("sys/kernel/ns_last_pid", "sys/crypto/fips_enabled"),
    )
)


class Bind(msgspec.Struct, frozen=True):
    """One parsed specification. A `source` that starts with `/` is a host path, else a volume's name."""

    source: str
    destination: str
    mode: str = ""
    rw: bool = True
    propagation: str = ""
    copy: bool = True

    @property
    def is_volume(self) -> bool:
        return not self.source.startswith("/")


def parse_bind(text: str) -> Bind:
    """`/host:/there`, `/host:/there:ro`, `name:/there`, `name:/there:ro,nocopy`, or `/there` (anonymous volume).

    Raises InvalidArgument with Docker's texts.
    """
    parts = text.split(":")
    # A mode may be empty: scripts fill it in. It never follows a single path.
    if not 1 <= len(parts) <= 3 or not all(parts[:2]) or (len(parts) == 2 and _is_mode(parts[1])):
        raise InvalidArgument(f"invalid volume specification: '{text}'")
    if len(parts) == 1:
        return Bind("", check_destination(parts[0], text, "volume"))
    kind = "bind" if parts[0].startswith("/") else "volume"
    mode = parts[2] if len(parts) == 3 else ""
    options = _parse_options(mode)
    if foreign := options & (_COPY if kind == "bind" else PROPAGATION):
        field = "VolumeOptions" if foreign <= _COPY else "BindOptions"
        raise InvalidArgument(
            f"invalid volume specification: '{text}': invalid mount config for type \"{kind}\": field {field} must not "
            "be specified"
        )
    source, destination = parts[0], check_destination(parts[1], text, kind)
    if source.startswith("/"):
        source = posixpath.normpath(check_path(source))
    elif "/" in source:
        raise InvalidArgument(
            f'create {source}: "{source}" includes invalid characters for a local volume name, only '
            '"[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use absolute path'
        )
    propagation = next((option for option in options if option in PROPAGATION), "")
    return Bind(source, destination, mode, "ro" not in options, propagation, "nocopy" not in options)


def check_path(path: str) -> str:
    """The path, unchanged. Raises InvalidArgument if no file can have this path."""
    if "\0" in path:
        raise InvalidArgument(f"invalid path {path!r}: it has a NUL")
    if len(path.encode()) >= PATH_BYTES_MAX or any(len(part.encode()) > NAME_BYTES_MAX for part in path.split("/")):
        raise InvalidArgument(f"invalid path {path[:40]!r}...: file name too long")
    return path


def check_destination(path: str, text: str = "", kind: str = "") -> str:
    """A mount point in the container, cleaned. `text` and `kind` (`bind`, `volume`) are for the error: the whole
    specification.

    Raises InvalidArgument.
    """
    where = f"invalid volume specification: '{text}': invalid mount config for type \"{kind}\": " if kind else ""
    if not path.startswith("/"):
        raise InvalidArgument(f"{where}invalid mount path: '{path}' mount path must be absolute")
    clean = posixpath.normpath("/" + check_path(path).lstrip("/"))
    if clean == "/":
        raise InvalidArgument(f"{where}invalid specification: destination can't be '/'")
    return clean


def check_over_proc(destination: str, source: str) -> None:
    """Refuse mounts over /proc: procfs confines the container. Allowed are the host's own /proc, and the files of
    lxcfs. Raises InvalidArgument."""
    if destination == "/proc" and source != "/proc":
        raise InvalidArgument(f'"{source or destination}" cannot be mounted on /proc because it is not of type proc')
    if destination.startswith("/proc/") and destination not in _OF_LXCFS:
        raise InvalidArgument(f'"{destination}" cannot be mounted because it is inside /proc')


def _parse_options(mode: str) -> set[str]:
    if mode and not _is_mode(mode):
        raise InvalidArgument(f"invalid mode: {mode}")
    return set(_split_mode(mode))


def _split_mode(mode: str) -> list[str]:
    """`ro,` is taken for `ro`: earlier releases did so."""
    return [word for word in mode.split(",") if word]


def _is_mode(text: str) -> bool:
    options = _split_mode(text)
    chosen = set(options)
    groups = (_ACCESS, _LABELS, PROPAGATION, _CONSISTENCY, _COPY)
    return (
        len(chosen) == len(options)
        and chosen <= set().union(*groups)
        and all(len(chosen & group) <= 1 for group in groups)
    )


def parse_volumes_from(text: str) -> tuple[str, str]:
    """`name[:options]` -> (container reference, options or ""). Raises InvalidArgument."""
    reference, _, mode = text.partition(":")
    if not text:
        raise InvalidArgument("volumes-from specification cannot be an empty string")
    if not reference:
        raise InvalidArgument(f"invalid volumes-from specification: '{text}'")
    if _parse_options(mode) & (_COPY | PROPAGATION):
        raise InvalidArgument(f"invalid mode: {mode}")
    return reference, mode
