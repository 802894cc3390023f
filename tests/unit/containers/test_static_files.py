"""Which files of the previous image a new container gets, and that no link leads out of either."""

import os
import stat
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from worker.engine.containers.assets import copying
from worker.engine.files.root import Root
from worker.engine.idmap import SAME


def fill(top: Path, *entries: str) -> Path:
    """`a/` is a directory, `a->b` a link, and any other entry a file whose content is the name of `top`."""
    top.mkdir(exist_ok=True)
    for entry in entries:
        name, _, target = entry.partition("->")
        (top / name if name.endswith("/") else (top / name).parent).mkdir(parents=True, exist_ok=True)
        if target:
            (top / name).symlink_to(target)
        elif not name.endswith("/"):
            (top / name).write_text(top.name)
    return top


def add(root: Path, *layers: Path, directories: tuple[str, ...] = ("/www",)) -> int:
    return copying.add_static_files([str(layer) for layer in layers], Root(root), directories, SAME)


def content(top: Path) -> dict[str, str]:
    files = (path for path in top.rglob("*") if path.is_file() and not path.is_symlink())
    return {str(path.relative_to(top)): path.read_text() for path in files}


def test_only_missing_static_files_are_added(tmp_path: Path) -> None:
    unwanted = ("www/manifest.json", "www/old.php", "www/.a.js", "www/.vite/a.js", "www/pages/a.html", "src/a.js")
    lower = fill(
        tmp_path / "lower", "www/a.js", "www/b.js", "www/same.js", "www/taken/a.js", "fonts/a.WOFF2", *unwanted
    )
    upper = fill(tmp_path / "upper", "www/b.js", "www/deep/er/c.css", "only-old/a.js")
    os.mkfifo(upper / "www/pipe.js")
    (lower / "www/a.js").chmod(0o4750)
    os.utime(lower / "www/a.js", (1, 2))
    new = fill(tmp_path / "new", "www/same.js", "www/taken", "fonts/", "src/", "only-new/")
    assert add(new, lower, upper, directories=("/only-old", "/only-new", "/www", "/fonts")) == 4
    assert content(new) == {
        "www/a.js": "lower",
        "www/b.js": "upper",
        "www/deep/er/c.css": "upper",
        "www/same.js": "new",
        "www/taken": "new",
        "fonts/a.WOFF2": "lower",
    }
    assert not (new / "www/pages").exists()
    copied = (new / "www/a.js").stat()
    assert (stat.S_IMODE(copied.st_mode), copied.st_mtime) == (0o750, 2)


def test_links_of_the_previous_image_stay_within_it(tmp_path: Path) -> None:
    outside = fill(tmp_path / "outside", "a.js")
    links = (f"out.js->{outside}/a.js", "up.js->../../../outside/a.js", f"sub->{outside}", "loop.js->loop.js")
    inside = ("absolute.js->/lib/a.js", "relative.js->../../../../lib/a.js", "directory.js->/lib")
    old = fill(tmp_path / "old", "lib/a.js", "www->/srv/www", *(f"srv/www/{link}" for link in (*links, *inside)))
    fill(old, f"other->{outside}")
    new = fill(tmp_path / "new", "www/", "other/")
    add(new, old, directories=("/www", "/other"))
    assert content(new) == {"www/absolute.js": "old", "www/relative.js": "old"}


def test_links_of_the_new_image_stay_within_it(tmp_path: Path) -> None:
    outside = fill(tmp_path / "outside")
    old = fill(tmp_path / "old", "www/a.js", "www/link.js", "www/sub/a.js", "www/code/a.js", "other/a.js")
    links = (f"srv/link.js->{outside}/link.js", f"srv/sub->{outside}", "srv/code->/src", f"other->{outside}")
    new = fill(tmp_path / "new", "www->/srv", "src/", *links)
    add(new, old, directories=("/www", "/other"))
    assert (content(new), content(outside)) == ({"srv/a.js": "old"}, {})


@pytest.mark.parametrize(("limit", "value"), [("BYTES_MAX", 7), ("ENTRIES_MAX", 2)])
def test_the_copy_ends_at_a_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, value: int) -> None:
    monkeypatch.setattr(copying, limit, value)
    old, new = fill(tmp_path / "old", "www/a.js", "www/b.js->a.js", "www/c.js->a.js"), fill(tmp_path / "new", "www/")
    with pytest.raises(InvalidArgument, match=f"more than {value}"):
        add(new, old)
    assert content(new) == {"www/a.js": "old", "www/b.js": "old"}
