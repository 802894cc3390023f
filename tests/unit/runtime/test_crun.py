"""The runtime's state directory."""

from worker.engine.runtime.crun import Crun


def test_directories_of_crun_itself_are_not_containers(tmp_path):
    for name in (".cache", ".empty-directory", "a1b2"):
        (tmp_path / name).mkdir()
    assert Crun("crun", tmp_path).known_ids() == ["a1b2"]
