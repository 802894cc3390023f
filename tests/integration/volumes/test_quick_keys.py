"""restic derives the key of a local repository once, and still notices whatever keeps the password from opening it."""

import os
import subprocess

import pytest

from api.errors import Upstream
from api.types.volumeorders import Repository
from worker.volumes import programs, quickkeys
from worker.volumes.restic import Restic

pytestmark = pytest.mark.root


@pytest.fixture
def passwords(monkeypatch):
    """The password that each run of restic has got."""
    seen, output = [], programs.output

    async def record(argv, environment, **options):
        seen.append(environment["RESTIC_PASSWORD"])
        return await output(argv, environment, **options)

    monkeypatch.setattr(programs, "output", record)
    return seen


async def test_the_repositorys_own_key_is_read_once_and_after_each_change(tmp_path, passwords, monkeypatch):
    def restic(password="secret"):
        repository = Repository(location=str(location), credentials=f"RESTIC_PASSWORD={password}".encode())
        return Restic(repository, tmp_path / "cache")

    (location := tmp_path / "repository").mkdir()
    identifier = await restic().create()
    keys = list((location / "keys").iterdir())
    passwords.clear()
    assert await restic().find() == identifier
    await restic().check()
    assert len(passwords) == 2
    assert "secret" not in passwords
    assert list((location / "keys").iterdir()) == keys
    assert not list((tmp_path / "cache").glob("keys-*"))
    with pytest.raises(Upstream, match="wrong password"):
        await restic("other").find()

    (tmp_path / "new").write_text("rotated")
    change = ["restic", "--no-cache", "-q", "-r", location, "key", "passwd", "--new-password-file", tmp_path / "new"]
    subprocess.run(change, env=os.environ | {"RESTIC_PASSWORD": "secret"}, check=True)
    with pytest.raises(Upstream, match="wrong password"):
        await restic().find()

    monkeypatch.setattr(quickkeys, "LIFETIME_S", 0)
    passwords.clear()
    for _ in range(2):
        assert await restic("rotated").find() == identifier
    assert passwords.count("rotated") == 2
