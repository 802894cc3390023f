"""Backups of single files and of paths that no label names, and the files that no snapshot may have."""

import os
import socket
import sqlite3
from contextlib import closing

import pytest

from api.errors import Conflict
from api.types.volumepeers import RestoreOrder
from ca.fingerprints import fingerprint_of
from tests.integration.volumes.copies import describe_tree, mounted, node_in, volume
from tests.integration.volumes.test_backups import location, order, plain_restic, template

__all__ = ["location", "template"]
pytestmark = pytest.mark.root


@pytest.fixture
async def node(tmp_path):
    """The tests' paths are outside its data root."""
    (tmp_path / "root").mkdir()
    async with node_in(tmp_path / "root") as found:
        yield found


async def restore_to(node, location, snapshot, name, path):
    wanted = RestoreOrder(snapshot=snapshot, names={name: ""}, directory=str(path))
    await node.restores.restore_directory(order(location).repository, wanted)


def mount_in_this_process(monkeypatch, node, destination):
    async def list_mounts_of(_):
        return [(os.getpid(), str(destination))]

    monkeypatch.setattr(node.local, "list_mounts_of", list_mounts_of)


async def test_a_path_that_was_replaced_below_its_container_is_lacking(node, location, tmp_path, monkeypatch):
    for name in ("data", "data.old"):
        (tmp_path / name).mkdir()
    mount_in_this_process(monkeypatch, node, tmp_path / "data.old")
    made = await node.backups.run(order(location, volumes=[], binds={"data": str(tmp_path / "data")}))
    assert not made.snapshot, "the newest snapshot has other files than the service"
    assert "was replaced" in made.lacking["data"]


async def test_a_single_file_is_restored_as_a_file(node, location, tmp_path):
    (file := tmp_path / "app.db").write_bytes(os.urandom(20 << 20))
    (tmp_path / "neighbor").write_text("not mounted")
    os.chown(file, 1234, 1234)
    file.chmod(0o640)
    made = await node.backups.run(order(location, volumes=[], paths={"db": str(file)}))
    assert (made.left_out, made.shares_disk) == ([], True)
    assert b"neighbor" not in plain_restic(location, "ls", made.snapshot)
    await restore_to(node, location, made.snapshot, "db", restored := tmp_path / "new/app.db")
    assert restored.read_bytes() == file.read_bytes()
    assert (restored.stat().st_uid, restored.stat().st_mode) == (1234, 0o100640)
    (other := tmp_path / "other.db").write_text("other rows")
    with pytest.raises(Conflict, match="never replaces"):
        await restore_to(node, location, made.snapshot, "db", other)


@pytest.mark.parametrize("mode", ["wal", "delete"])
async def test_a_single_sqlite_file_has_exactly_the_committed_rows(node, location, tmp_path, monkeypatch, mode):
    """This process stands for the container, which has the journals."""
    file = tmp_path / "app.db"

    mount_in_this_process(monkeypatch, node, file)
    with closing(sqlite3.connect(file, autocommit=True)) as database:
        database.executescript(f"PRAGMA journal_mode={mode}; PRAGMA cache_size=1; CREATE TABLE rows (text)")
        database.executemany("INSERT INTO rows VALUES (?)", [("committed" * 400,)] * 50)
        database.executescript("BEGIN; UPDATE rows SET text = 'half-written' || text")  # its pages exceed the cache
        made = await node.backups.run(order(location, volumes=[], paths={"db": str(file)}))
    await restore_to(node, location, made.snapshot, "db", restored := tmp_path / "new/app.db")
    with closing(sqlite3.connect(restored)) as database:
        tables = database.execute("SELECT name FROM sqlite_schema").fetchall()
        assert tables == [("rows",)], "the snapshot lacks the journal's rows"
        assert database.execute("SELECT text FROM rows").fetchall() == [("committed" * 400,)] * 50


async def test_the_node_tells_what_is_no_data_from_what_it_cannot_copy(node, location, tmp_path):
    await volume(node)
    paths = {"socket": tmp_path / "s", "home": tmp_path / "link", "repository": location, "above": tmp_path}
    paths["home"].symlink_to("/root")
    paths["gone"] = tmp_path / "gone"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(paths["socket"]))
        made = await node.backups.run(order(location, paths={name: str(path) for name, path in paths.items()}))
    assert (list(made.origins), made.left_out) == (["data"], sorted(paths))
    assert sorted(made.lacking) == ["above", "gone"]


async def test_a_path_that_does_not_fit_does_not_cost_a_volume_its_backup(location, tmp_path):
    (media := tmp_path / "media").mkdir()
    (media / "film").write_bytes(b"x" * (120 << 20))
    with mounted(tmp_path / "small", "-t", "tmpfs", "-o", "size=100m", "none") as disk:
        async with node_in(disk) as node:
            ((await volume(node)) / "rows").write_text("data")
            made = await node.backups.run(order(location, paths={"media": str(media)}))
    assert (list(made.origins), made.shares_disk) == (["data"], False)
    assert "not enough disk space" in made.lacking["media"]


async def test_no_snapshot_has_the_sites_key(node, location, tmp_path):
    key = b"k" * 64
    (project := tmp_path / "project/config").mkdir(parents=True)
    (project / "checksum").write_bytes(b"c" * 64 + b"\n")
    expected = describe_tree(project).keys()
    (project / "copy of the key").write_bytes(key + b"\r\n")
    binds = {"project": str(project)}
    made = await node.backups.run(order(location, volumes=[], binds=binds, secrets=[fingerprint_of(key)]))
    await restore_to(node, location, made.snapshot, "project", tmp_path / "new")
    assert describe_tree(tmp_path / "new").keys() == expected, "the snapshot has the key"
    assert "'copy of the key'" in made.notice
