"""Directories that are copied over others: what is made aside ends up as if it had been made in place."""

import os
import stat
import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from worker.engine.builder.steps.copying import copy
from worker.engine.builder.steps.fileattrs import FileAttrs
from worker.engine.builder.steps.sources import Source, find_sources
from worker.engine.builder.steps.staging import Staging

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners need root")]

NAMES = st.sampled_from("abc")
PATHS = st.lists(NAMES, min_size=1, max_size=3).map("/".join)
TREES = st.dictionaries(PATHS, st.sampled_from(["one", "two", "link", "same"]), max_size=8)
Seen = dict[str, tuple[object, ...]]


def plant(root: Path, tree: dict[str, str]) -> None:
    """Files of two contents, symbolic links, and names of one file; what is in the way of a path is left out."""
    root.mkdir()
    first: Path | None = None
    for number, (path, kind) in enumerate(sorted(tree.items(), key=lambda item: (-len(item[0]), item[0]))):
        place = root / path
        place.parent.mkdir(parents=True, exist_ok=True)
        if place.exists():
            continue
        if kind == "link":
            place.symlink_to("/elsewhere")
        elif kind == "same" and first is not None:
            os.link(first, place)
        else:
            place.write_text(kind)
            os.utime(place, ns=(number, number))
            first = place if kind == "same" else first


def seen(root: Path) -> Seen:
    """All that can be told of the tree, but for the time of its top and the numbers of its files."""
    files: dict[int, str] = {}
    found: Seen = {}
    for path in sorted(root.rglob("*")):
        name, info = str(path.relative_to(root)), path.lstat()
        if stat.S_ISDIR(info.st_mode):
            content: object = None
        elif stat.S_ISLNK(info.st_mode):
            content = os.readlink(path)
        else:
            content = (path.read_text(), files.setdefault(info.st_ino, name))
        found[name] = (stat.filemode(info.st_mode), info.st_uid, content)
    return found


def put(home: Path, source: Source, base: dict[str, str], aside: Staging | None) -> Seen:
    plant(home / "root", base)
    root = os.open(home / "root", os.O_RDONLY | os.O_DIRECTORY)
    try:
        copy(source, root, "/", FileAttrs(), aside)
        if aside is not None:
            aside.move_in(home / "root")
    finally:
        os.close(root)
    return seen(home / "root")


@given(TREES, TREES, st.booleans())
def test_staged_and_direct_copies_give_the_same_tree(files: dict[str, str], base: dict[str, str], lent: bool) -> None:
    with tempfile.TemporaryDirectory() as name:
        home = Path(name)
        plant(home / "files", files)
        origin = os.open(home / "files", os.O_RDONLY | os.O_DIRECTORY)
        try:
            (source,) = find_sources(origin, ".", what="COPY", unpack=False, from_context=True)
            for place in ("one", "two", "two/aside"):
                (home / place).mkdir()
            plain = put(home / "one", source, base, None)
            source = Source(origin, "", True, source.digest, "", lent=lent)
            assert put(home / "two", source, base, Staging(home / "two/aside")) == plain
        finally:
            os.close(origin)


def test_a_file_is_shared_with_the_context_only_if_it_needs_no_change(tmp_path: Path) -> None:
    plant(tmp_path / "files", {"a": "one", "b": "two"})
    os.chown(tmp_path / "files/b", 7, 7)
    aside = Staging(tmp_path / "aside")
    aside.directory.mkdir()
    origin = os.open(tmp_path / "files", os.O_RDONLY | os.O_DIRECTORY)
    try:
        put(tmp_path, Source(origin, "", True, "", "", lent=True), {}, aside)
    finally:
        os.close(origin)
    assert aside.lent
    assert (tmp_path / "root/a").samefile(tmp_path / "files/a")
    assert not (tmp_path / "root/b").samefile(tmp_path / "files/b")
    assert (tmp_path / "root/b").stat().st_uid == 0
