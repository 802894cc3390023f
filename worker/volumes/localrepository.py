"""Finds the parts of a restic repository in a local directory, for restic's sandbox and before a backup. Blocking.

An administrator may have moved a part to another disk, and left a symbolic link. But others can write to a repository
too, so a link must not add any directory of the host to the sandbox. Its target has to look like that part,
and to belong to whoever made the link, unless that is root.
"""

import os
import re
import stat
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from api.errors import InvalidArgument
from worker.engine.files.descriptors import open_descriptor
from worker.engine.files.root import Root

_DIRECTORIES: Final = ("data", "index", "keys", "locks", "snapshots")
_FILE: Final = re.compile(r"[0-9a-f]{64}(-tmp-\w+)?")
_COMPLETE_FILE: Final = re.compile(r"[0-9a-f]{64}")
_DATA_SUBDIRECTORY: Final = re.compile(r"[0-9a-f]{2}")
_OF_FILE_SYSTEM: Final = re.compile(r"lost\+found|\.nfs[0-9a-f]+|\.snapshots?|\.zfs|\.DS_Store|@eaDir")
"""What file systems and file servers add to a directory."""
_MISSING_DATA_HINT: Final = "Mount its disk. If that disk is lost, back up to a new repository in an empty directory"


def find_parts(location: str, *, with_data_files: bool = False) -> dict[str, Path]:
    """Return the repository and the targets of its links, by their paths in the sandbox.

    `with_data_files`: also look for links among the files below `data`, which takes long in a large repository.

    Raises InvalidArgument for a link to anything else than a part of a repository.
    """
    parts = {location: Path(location)}
    _add_part(parts, Path(location, "config"), location)
    places = {Path(location, name): _add_part(parts, Path(location, name), location) for name in _DIRECTORIES}
    data = Path(location, "data")
    for entry in _list_data_subdirectories(data):
        places[entry] = _add_part(parts, entry, places[data])
    links = [directory for directory in places if directory.is_symlink()]
    for directory, place in places.items():
        if with_data_files or not directory.is_relative_to(data):
            file_links = _list_file_links(directory)
            _add_linked_files(parts, file_links, place)
            links += file_links
    _check_targets_are_in_parts(links, parts)
    return parts


def check_data_is_present(location: str) -> None:
    """Raise InvalidArgument if the disk with the repository's data files seems to be away.

    restic trusts its index, and does not store content again. So a backup would succeed without being restorable.
    """
    data, snapshots = Path(location, "data"), Path(location, "snapshots")
    directories = [data, *_list_data_subdirectories(data)]
    for directory in directories:
        # No index names a temporary file.
        links = [link for link in _list_file_links(directory) if _COMPLETE_FILE.fullmatch(link.name)]
        for entry in (directory, *links):
            if entry.is_symlink() and not entry.exists():
                raise InvalidArgument(
                    f"{entry} is a symbolic link to {entry.readlink()}, which does not exist. {_MISSING_DATA_HINT}"
                )
    # A mount point need not be empty: it may still have the directories that `restic init` has made.
    if _has_complete_file(snapshots) and not any(map(_has_complete_file, directories)):
        raise InvalidArgument(f"{data} has no data files, although the repository has snapshots. {_MISSING_DATA_HINT}")


@contextmanager
def hide_snapshots(location: str, parent: Path) -> Iterator[Path]:
    """Yield a directory in `parent` that is the same repository without any snapshots. It does not touch `location`."""
    with tempfile.TemporaryDirectory(prefix="index-check-", dir=parent) as name:
        view = Path(name)
        for part in ("config", *_DIRECTORIES):
            if part == "snapshots":
                (view / part).mkdir()
            else:
                (view / part).symlink_to(Path(location, part))
        yield view


def show_sizes_of_linked_files(location: str, view: Path) -> bool:
    """Give each linked data file the size of its target in a view of `hide_snapshots`. Return whether there are any.

    restic takes the size of a link for that of its data file, although such a file restores. A check without snapshots
    reads no data file, so sparse files can take their place.
    """
    directories = _list_data_subdirectories(Path(location, "data"))
    with_links = set(filter(_list_file_links, directories))
    if not with_links:
        return False
    (view / "data").unlink()
    (view / "data").mkdir()
    for directory in directories:
        place = view / "data" / directory.name
        if directory not in with_links:
            place.symlink_to(directory)
            continue
        place.mkdir()
        for file in directory.iterdir():
            with suppress(FileNotFoundError):  # restic reports the file if its index needs it
                status = file.stat()
                if stat.S_ISREG(status.st_mode):
                    (place / file.name).touch()
                    os.truncate(place / file.name, status.st_size)
    return True


def _has_complete_file(directory: Path) -> bool:
    return directory.is_dir() and any(_COMPLETE_FILE.fullmatch(entry.name) for entry in directory.iterdir())


def _list_data_subdirectories(data: Path) -> list[Path]:
    if not data.is_dir():
        return []
    return [entry for entry in data.iterdir() if _DATA_SUBDIRECTORY.fullmatch(entry.name)]


def _list_file_links(directory: Path) -> list[Path]:
    if not directory.is_dir():
        return []
    # The directory itself may be a link to another disk, so that link is followed. Only names are read.
    with open_descriptor(directory, os.O_PATH | os.O_DIRECTORY) as top, closing(Root(top).walk()) as walk:
        names = [entry.name for entry in next(walk).entries() if not entry.is_file]
    return [directory / name for name in names if _FILE.fullmatch(name) and (directory / name).is_symlink()]


def _check_targets_are_in_parts(links: list[Path], parts: dict[str, Path]) -> None:
    """A link whose text stays within a part can still leave it through another link. Raises InvalidArgument."""
    real_parts = {part.resolve() for part in parts.values()}
    for link in filter(Path.exists, links):
        target = link.resolve()
        if real_parts.isdisjoint([target, *target.parents]):
            raise InvalidArgument(
                f"{link} is a symbolic link that leaves the repository through another link. "
                f"Point it at {target} directly, or use a bind mount instead of the other link"
            )


def _add_part(parts: dict[str, Path], entry: Path, parent_in_sandbox: str) -> str:
    """Add the target of an entry if it is a link out of the known parts. Return the entry's path in the sandbox."""
    if not entry.is_symlink() or not entry.exists():
        return os.path.join(parent_in_sandbox, entry.name)
    text = entry.readlink()
    place = os.path.normpath(os.path.join(parent_in_sandbox, text))
    if not _is_within(parts, place):
        parts[place] = _resolve_and_check(entry, text)
    return place


def _add_linked_files(parts: dict[str, Path], links: list[Path], directory_in_sandbox: str) -> None:
    """A link to a single file counts as a link to its directory, because a mount for each file would be too many."""
    by_target_directory = {link.readlink().parent: link for link in links if link.is_file()}
    for text, link in by_target_directory.items():
        place = os.path.normpath(os.path.join(directory_in_sandbox, text))
        if not _is_within(parts, place):
            target = _resolve_and_check(link, text)
            is_new = target not in parts.values()  # links can lead back to a directory under ever new paths
            parts[place] = target
            if is_new:
                _add_linked_files(parts, _list_file_links(target), place)


def _is_within(parts: dict[str, Path], place: str) -> bool:
    return any(Path(place).is_relative_to(known) for known in parts)


def _resolve_and_check(link: Path, text: Path) -> Path:
    """Return what a link adds to the sandbox. `text`: its path as the link has it. Raises InvalidArgument."""
    target = (link.parent / text).resolve()
    # A link must not give its owner more than that user has.
    if link.lstat().st_uid not in (0, target.stat().st_uid):
        raise InvalidArgument(
            f"{link} is a symbolic link to {target}, which belongs to another user. If that is intended, "
            "give the link to root (chown -h), or use a bind mount instead"
        )
    # After another link, ".." leads elsewhere than the text says. The target could then cover any path of the sandbox.
    if Path(os.path.normpath(link.parent.resolve() / text)).resolve() != target:
        raise InvalidArgument(
            f'{link} is a symbolic link with ".." after another link. Point it at {link.resolve()} directly'
        )
    if problem := _find_content_problem(link.name, target):
        raise InvalidArgument(f"{link} is a symbolic link to {target}, which {problem}")
    return target


def _find_content_problem(name: str, target: Path) -> str:
    """Return why the target does not look like the repository's part of this name, and what to do. Empty if it does."""
    if name == "config":
        if target.name == name and target.is_file() and target.with_name("keys").is_dir():
            return ""
        return "is not in a backup repository. If it is this repository's configuration, replace the link with a copy"
    if not target.is_dir():
        return "is not a directory"
    for entry in target.iterdir():
        if name == "data":
            is_expected = bool(_DATA_SUBDIRECTORY.fullmatch(entry.name))
        else:
            is_expected = bool(_FILE.fullmatch(entry.name)) and not entry.is_dir()
        if not is_expected and not _OF_FILE_SYSTEM.fullmatch(entry.name):
            return (
                f"has other content than a backup repository's, such as {entry.name!r}. "
                "Move that content away, or use a bind mount instead of the link"
            )
    return ""
