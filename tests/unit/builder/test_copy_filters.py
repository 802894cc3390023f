"""`COPY --parents` and `--exclude`: which files arrive, with which attributes, and what the cache can tell apart."""

import os
import stat
import struct
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from worker.engine.builder.steps import copying, sources
from worker.engine.builder.steps.fileattrs import FileAttrs
from worker.engine.files.descriptors import directory_fd

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and capabilities need root")]

FILES = ["config/app.yml", "config/master.key", "src/main.c", "src/tests/one.c", "docs/a.md", "docs/b.md", "docs/x/c"]


@pytest.fixture
def context(tmp_path):
    for name in FILES:
        path = tmp_path / "context" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(name)
    return tmp_path / "context"


@pytest.fixture
def image(tmp_path):
    (tmp_path / "image").mkdir()
    return tmp_path / "image"


def find(root, text, **options):
    return sources.find_sources(root, text, what="COPY", unpack=False, from_context=False, owned=True, **options)


def copy(context, image, text, **options):
    with directory_fd(context) as origin, directory_fd(image) as target:
        for source in find(origin, text, **options):
            copying.copy(source, target, "/", FileAttrs(owner=None, replaces=False))


def digest(context, text, **options):
    with directory_fd(context) as origin:
        return sources.combined_digest(find(origin, text, **options))


def leaves(image):
    """The files and the empty directories."""
    paths = [path for path in image.rglob("*") if not path.is_dir() or not any(path.iterdir())]
    return sorted(str(path.relative_to(image)) for path in paths)


def attributes(path: Path):
    info = path.lstat()
    return f"{stat.S_IMODE(info.st_mode):o} {info.st_uid}:{info.st_gid}"


@pytest.mark.parametrize(
    ("text", "exclude", "expected"),
    [
        ("config", ["config/master.key"], ["config/app.yml"]),
        ("config/*", ["**/*.key"], ["config/app.yml"]),
        ("config/master.key", ["config"], []),
        ("src", ["tests"], ["src/main.c", "src/tests/one.c"]),
        ("src", ["src/tests"], ["src/main.c"]),
        ("src/./*", ["tests"], ["main.c"]),
        ("./src/./tests/*.c", [], ["tests/one.c"]),
        ("./src/tests", [], ["src/tests/one.c"]),
        ("docs", ["docs", "!docs/x/c"], ["docs/x/c"]),
        ("docs", ["docs", "!docs/absent"], []),
        (".", ["*", "!**/a.md"], ["docs/a.md"]),
    ],
)
def test_with_parents_patterns_see_the_path_of_the_copy(context, image, text, exclude, expected):
    copy(context, image, text, parents=True, exclude=exclude)
    assert leaves(image) == expected


@pytest.mark.parametrize(
    ("text", "exclude", "expected"),
    [
        ("docs", ["docs"], ["a.md", "b.md", "x/c"]),
        ("docs", ["*.md", "!a.md"], ["a.md", "x/c"]),
        ("docs", ["*", "!x/c"], ["x/c"]),
        ("docs", ["x", "!x/absent"], ["a.md", "b.md"]),
        ("config/*", ["*.key"], ["app.yml"]),
    ],
)
def test_without_parents_patterns_see_the_path_within_the_source(context, image, text, exclude, expected):
    copy(context, image, text, exclude=exclude)
    assert leaves(image) == expected


def test_parents_keep_their_owners_and_modes(context, image):
    os.chown(context / "src", 1000, 1001)
    (context / "src").chmod(0o750)
    os.chown(context / "src/tests", 7, 8)
    (context / "src/tests").chmod(0o2770)
    copy(context, image, "/src/tests/one.c", parents=True)
    assert attributes(image / "src") == "750 1000:1001"
    assert attributes(image / "src/tests") == "2770 7:8"


def test_an_existing_parent_stays_and_a_copied_directory_changes(context, image):
    (image / "src/tests").mkdir(parents=True)
    (image / "src").chmod(0o1777)
    os.chown(context / "src/tests", 7, 8)
    (context / "src/tests").chmod(0o700)
    copy(context, image, "src/tests", parents=True)
    assert attributes(image / "src") == "1777 0:0"
    assert attributes(image / "src/tests") == "700 7:8"


def test_a_link_at_the_destination_leads_to_its_directory_within_the_image(context, image):
    (image / "usr").mkdir(0o711)
    (image / "src").symlink_to("/usr")
    copy(context, image, "src", parents=True)
    assert (image / "usr/main.c").read_text() == "src/main.c"
    assert attributes(image / "usr") == "711 0:0"


@pytest.mark.parametrize("target", ["main.c", "tests", "/nowhere"])
def test_with_parents_a_link_stays_a_link(context, image, target):
    (context / "src/link").symlink_to(target)
    copy(context, image, "src/l*", parents=True)
    assert os.readlink(image / "src/link") == target


def test_a_missing_path_is_an_error(context, image):
    with pytest.raises(InvalidArgument, match="stat src/absent: file does not exist"):
        copy(context, image, "src/absent", parents=True)


def test_the_digest_has_the_parents(context):
    before = digest(context, "src/tests/one.c", parents=True)
    assert digest(context, "src/./tests/one.c", parents=True) != before
    (context / "src/main.c").write_text("not copied")
    assert digest(context, "src/tests/one.c", parents=True) == before
    os.chown(context / "src", 7, 8)
    assert digest(context, "src/tests/one.c", parents=True) != before


@pytest.mark.parametrize("text", ["src", "src/main.c"])
def test_the_digest_has_the_capabilities(context, text):
    digests = [digest(context, text)]
    for permitted in (0x400, 0x2000):
        os.setxattr(context / "src/main.c", "security.capability", struct.pack("<5I", 0x2000001, permitted, 0, 0, 0))
        digests.append(digest(context, text))
    assert len(set(digests)) == 3
    os.removexattr(context / "src/main.c", "security.capability")
    assert digest(context, text) == digests[0]
