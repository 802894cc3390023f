"""Paths in the layers of an image, found without a mount."""

import os
import stat
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from worker.engine.containers.rootfs.layered import check_volume_targets, check_working_directory


def layers(root: Path, *contents: str) -> list[Path]:
    """A layer for each text, lowest first. `a/` is a directory, `a@` a link, any other word a file."""
    found = [root / str(number) for number in range(len(contents))]
    for layer, words in zip(found, contents, strict=True):
        layer.mkdir()
        for word in words.split():
            path = layer / word.rstrip("/@")
            (path if word.endswith("/") else path.parent).mkdir(parents=True, exist_ok=True)
            if word.endswith("@"):
                path.symlink_to("/elsewhere")
            elif not word.endswith("/"):
                path.touch()
    return found


@pytest.mark.parametrize(
    ("contents", "file"),
    [
        (["a/b"], "/a/b"),
        (["a"], "/a"),
        (["a/b", "a/other", "other"], "/a/b"),
        (["a/b/", "a/b"], "/a/b"),
    ],
)
def test_a_file_in_the_place_of_a_directory_is_refused(tmp_path: Path, contents: list[str], file: str) -> None:
    image = layers(tmp_path, *contents)
    with pytest.raises(InvalidArgument, match=f"^Cannot mkdir: {file} is not a directory$"):
        check_working_directory(image, "/a/x/../b/")
    with pytest.raises(InvalidArgument, match=f"over existing file, file exists {file}$"):
        check_volume_targets(image, ["/other/../a/b"])


@pytest.mark.parametrize("contents", [[""], ["a/b/"], ["a/b@"], ["a@"], ["a/b", "a/b/"], ["a/b", "a", "a/"]])
def test_directories_links_and_hidden_files_are_no_obstacle(tmp_path: Path, contents: list[str]) -> None:
    image = layers(tmp_path, *contents)
    check_working_directory(image, "/a/b")
    check_volume_targets(image, ["/a/b", "/" + "x" * 300])
    with pytest.raises(InvalidArgument):  # the same look does find a file on top
        check_working_directory([*image, *layers(image[0], "a/b")], "/a/b")


@pytest.mark.root
def test_a_file_that_a_later_layer_has_removed_is_no_obstacle(tmp_path: Path) -> None:
    lower, upper = layers(tmp_path, "a/b c/d/e", "a/ c/d/")
    os.mknod(upper / "a/b", stat.S_IFCHR, 0)
    os.setxattr(upper / "c", "trusted.overlay.opaque", b"y")
    for path in ("/a/b", "/c/d/e"):
        check_working_directory([lower, upper], path)
        check_volume_targets([lower, upper], [path])
        with pytest.raises(InvalidArgument):
            check_working_directory([lower], path)
