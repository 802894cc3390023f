"""What a case is, and how a seed draws one. Pure."""

import posixpath
import random
from dataclasses import dataclass
from pathlib import PurePosixPath

FILES = ("file", "link to a file", "socket", "pipe", "device")
DIRECTORIES = (
    "directory",
    "link to a directory",
    "missing",
    "tree of mounts",
    "read-only mount",
    "unbindable mount",
    "pinned mount namespace",
    "pinned network namespace",
)
PARENT_OF_DATA_ROOT = "parent of the data root"
"""It contains the container's own root, as `/` does. A lab host's `/` is the machine's, which no case may change."""
MANAGED = ("volume", "anonymous volume", "tmpfs")
OWNERS = ("root", "root", "everyone", "container")
"""Who may write to a source."""

_FOR_FILES = (
    "/image/file",
    "/new/file",
    "/etc/hosts",
    "/etc/mtab",
    "/dev/new",
    "/dev/stdout",
    "/dev/stderr",
    "/dev/core",
    "/dev/fd/1",
    "/dev/ptmx",
    "/dev/random",
    "/dev/console",
    "/dev/shm/file",
    "/proc/uptime",
    "/proc/kcore",
    "/proc/self/mounts",
    "/proc/self/fd/1",
)
_FOR_DIRECTORIES = (
    "/image",
    "/image/directory",
    "/image/users/new",
    "/new",
    "/new/deep/directory",
    "/dev/new",
    "/dev/fd",
    "/dev/stdin",
    "/dev/shm",
    "/dev/mqueue",
    "/proc/fs",
    "/proc/net",
    "/proc/self/attr",
    "/sys/class",
)
_BELOW = (
    "file",
    "directory",
    "directory/new",
    "new",
    "new/deeper",
    "locked/open/new",
    "users/new",
    "group/new",
    "link",
)
"""Paths in a source that is a directory; see `sources.py`."""
_PLACES = tuple(dict.fromkeys((*_FOR_FILES, *_FOR_DIRECTORIES)))


def link_to(place: str, kind: str = "absolute") -> str:
    """The path of the image's link to a place."""
    return f"/links/{kind}{place.replace('/', '-')}"


_LINK_KINDS = ("absolute", "relative", "chained")
_LINKED_PLACES = {link_to(place, kind): place for place in _PLACES for kind in _LINK_KINDS}
LINKS = {
    **{link_to(place): place for place in _PLACES},
    **{link_to(place, "relative"): f"..{place}" for place in _PLACES},
    **{link_to(place, "chained"): posixpath.basename(link_to(place)) for place in _PLACES},
}
"""The image's links, with their texts."""


@dataclass(frozen=True)
class Mount:
    source: str
    destination: str
    options: tuple[str, ...] = ()
    owner: str = "root"

    @property
    def place(self) -> PurePosixPath:
        """Where the destination leads through the image's link."""
        path = PurePosixPath(self.destination)
        link = str(PurePosixPath(*path.parts[:3]))
        return PurePosixPath(_LINKED_PLACES[link], *path.parts[3:]) if link in _LINKED_PLACES else path


@dataclass(frozen=True)
class Case:
    name: str
    mounts: tuple[Mount, ...]
    is_remapped: bool = False
    settings: tuple[str, ...] = ()

    def __str__(self) -> str:
        lines = [" ".join([f"case {self.name}", *self.settings, "userns-remap" if self.is_remapped else ""])]
        for mount in self.mounts:
            lines.append(f"  {mount.source} (of {mount.owner}) at {mount.destination} {','.join(mount.options)}")
        return "\n".join(line.rstrip() for line in lines)


def draw(seed: int) -> Case:
    rng = random.Random(seed)
    mounts: list[Mount] = []
    for _ in range(rng.choice((1, 2, 2, 3))):
        mount = _draw_mount(rng, mounts)
        if not any(_is_order_undefined(mount, other) for other in mounts):
            mounts.append(mount)
    settings = tuple(setting for setting in ("read-only", "tty", "second start") if rng.random() < 0.12)
    return Case(str(seed), tuple(mounts), is_remapped=rng.random() < 0.4, settings=settings)


def _is_order_undefined(one: Mount, other: Mount) -> bool:
    """dockerd makes mounts of the same depth in random order, which matters if one covers the other."""
    overlaps = one.place.is_relative_to(other.place) or other.place.is_relative_to(one.place)
    return overlaps and one.destination.count("/") == other.destination.count("/")


def _draw_mount(rng: random.Random, earlier: list[Mount]) -> Mount:
    source = rng.choice(rng.choice((FILES, (*DIRECTORIES, PARENT_OF_DATA_ROOT), DIRECTORIES, MANAGED)))
    # A mount point below the parent of the data root would stay for the next cases.
    parents = [mount for mount in earlier if mount.source in (*DIRECTORIES, *MANAGED)]
    if parents and rng.random() < 0.7:
        destination = f"{rng.choice(parents).destination}/{rng.choice(_BELOW)}"
    else:
        destination = _draw_destination(rng, source)
    return Mount(source, destination, _draw_options(rng, source), rng.choice(OWNERS))


def _draw_destination(rng: random.Random, source: str) -> str:
    if source == PARENT_OF_DATA_ROOT:
        return "/host"
    fitting = _FOR_FILES if source in FILES else _FOR_DIRECTORIES
    ordinary = [place for place in fitting if not place.startswith(("/dev", "/proc", "/sys"))]
    place = rng.choice(rng.choices((fitting, ordinary, _PLACES), weights=(6, 3, 1))[0])
    if rng.random() < 0.4:
        return link_to(place, rng.choice(_LINK_KINDS))
    return place


def _draw_options(rng: random.Random, source: str) -> tuple[str, ...]:
    if source == "anonymous volume":
        return ()
    options = ["ro"] if rng.random() < 0.3 else []
    if source in MANAGED:
        if rng.random() < 0.3:
            options.append("nocopy" if source == "volume" else rng.choice(("exec", "mode=700", "uid=1000")))
        return tuple(options)
    if rng.random() < 0.3:
        options.append(rng.choice(("private", "slave", "rslave", "shared", "rshared")))
    if rng.random() < 0.15:
        options.append("only the top is read-only" if "ro" in options else "not recursive")
    return tuple(options)


EXAMPLES = (
    Case("log-file", (Mount("file", link_to("/dev/stdout")),)),
    Case("snap", (Mount("pinned mount namespace", "/new", ("ro", "rslave")),)),
    Case("mtab", (Mount("file", "/etc/mtab", ("ro",)),)),
    Case("directory-at-a-device", (Mount("directory", "/dev/random"),)),
    Case("below-a-shared-bind", (Mount("directory", "/new", ("rshared",)), Mount("directory", "/new/directory"))),
    Case("own-root", (Mount(PARENT_OF_DATA_ROOT, "/host", ("ro",)), Mount("tmpfs", "/new/deep/directory"))),
    Case("own-dev", (Mount("tmpfs", "/dev"), Mount("file", link_to("/dev/stdout")))),
    *(
        Case(name, (Mount("directory", "/new"), Mount("anonymous volume", f"/new/{below}")), is_remapped=True)
        for name, below in {
            "in-roots-directory": "new/deeper",
            "in-roots-group": "group/new",
            "behind-a-locked-directory": "locked/open/new",
            "in-a-users-directory": "users/new",
        }.items()
    ),
)
"""Cases that have differed, or that are close to one that has."""
