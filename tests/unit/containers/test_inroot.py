"""Looks into containers' roots."""

import os
from pathlib import Path

import pytest

from worker.engine.containers.rootfs.inroot import read_text
from worker.engine.files.root import Root


@pytest.mark.parametrize("kind", ["nothing", "directory", "pipe", "link to a directory", "file"])
def test_reading_text_gives_a_regular_files_content_or_nothing(tmp_path: Path, kind: str) -> None:
    place = tmp_path / "etc/passwd"
    place.parent.mkdir()
    if kind == "directory":
        place.mkdir()
    elif kind == "pipe":
        os.mkfifo(place)
    elif kind == "link to a directory":
        place.symlink_to("/etc")
    elif kind == "file":
        place.write_text("root:x:0:0")
    before = len(os.listdir("/proc/self/fd"))
    assert read_text(Root(tmp_path), "/etc/passwd") == ("root:x:0:0" if kind == "file" else "")
    assert len(os.listdir("/proc/self/fd")) == before
