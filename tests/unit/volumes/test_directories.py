"""Which paths of a host count as having data."""

from __future__ import annotations

from pathlib import Path

from worker.volumes.directories import with_data


async def test_empty_and_missing_paths_have_no_data(tmp_path: Path) -> None:
    for name in ("empty", "new-disk/lost+found", "used/sub"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "file").write_text("x")
    (tmp_path / "empty-file").touch()
    names = ("empty", "new-disk", "used", "file", "empty-file", "missing", "file/below")
    assert await with_data([str(tmp_path / name) for name in names]) == [str(tmp_path / "used"), str(tmp_path / "file")]
