"""Which paths of a host count as having data."""

from pathlib import Path

from worker.volumes.directories import with_data


async def test_empty_and_missing_paths_have_no_data(tmp_path: Path) -> None:
    for name in ("empty", "new-disk/lost+found", "used/sub", "only/directories"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "used/sub/row").touch()
    (tmp_path / "file").write_text("x")
    (tmp_path / "empty-file").touch()
    names = ("empty", "new-disk", "only", "used", "file", "empty-file", "missing", "file/below")
    found = await with_data([str(tmp_path / name) for name in names])
    assert list(found) == [str(tmp_path / "used"), str(tmp_path / "file")]


async def test_the_placeholders_of_a_checkout_are_no_data(tmp_path: Path) -> None:
    (tmp_path / "uploads").mkdir()
    for name in (".gitkeep", "uploads/.gitignore"):
        (tmp_path / name).write_text("*")
    assert await with_data([str(tmp_path)]) == {}
    (tmp_path / "uploads/photo").touch()
    assert await with_data([str(tmp_path)])


async def test_a_link_is_reported_with_its_real_name(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data/table").touch()
    (tmp_path / "link").symlink_to("data")
    assert await with_data([str(tmp_path / "link")]) == {str(tmp_path / "link"): str(tmp_path / "data")}


async def test_files_with_the_names_of_placeholders_are_data_beyond_a_size(tmp_path: Path) -> None:
    for name in ("first", "second"):
        assert await with_data([str(tmp_path)]) == {}
        (tmp_path / name).mkdir()
        (tmp_path / name / "README.md").write_text("x" * 3000)
    assert await with_data([str(tmp_path)])
