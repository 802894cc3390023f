"""The certificates directory: private, atomic, and whole after a crash at any step."""

import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from api.errors import Unauthorized
from base.clock import NS
from base.mirroredfile import MirroredFile
from ca.autolock import FILE as LOCK
from ca.autolock import KeySealer, new_unlock_key
from ca.identity import CERTIFICATE, KEY, NEXT_KEY, ROOT, Identity, IdentityStore
from tests.unit.ca.swarm import new_cluster, new_identity

CLUSTER = new_cluster()
OLD = new_identity(CLUSTER, "worker", "node1")
NEW = new_identity(CLUSTER, "manager", "node1")
BEFORE = new_identity(new_cluster(), "manager", "node1", ago_ns=3600 * NS)
"""Of another root."""


def test_a_saved_identity_loads_again_and_has_private_files(tmp_path: Path) -> None:
    store = IdentityStore(tmp_path / "certificates")
    assert store.load() is None
    store.save(OLD)
    assert store.load() == OLD
    assert sorted(os.listdir(tmp_path / "certificates")) == sorted([CERTIFICATE, KEY, ROOT])
    for name in (CERTIFICATE, KEY, ROOT):
        assert (tmp_path / "certificates" / name).stat().st_mode & 0o777 == 0o600
    store.remove()
    assert store.load() is None
    assert os.listdir(tmp_path / "certificates") == []


def save_and_crash(store: IdentityStore, renames: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Save NEW, up to the renaming of so many files."""
    rename, left = Path.rename, renames

    class Crash(Exception):
        pass

    def crashing(self: Path, target: Path) -> Path:
        nonlocal left
        if left == 0:
            raise Crash
        left -= 1
        return rename(self, target)

    monkeypatch.setattr(Path, "rename", crashing)
    try:
        store.save(NEW)
    except Crash:
        pass
    monkeypatch.undo()


@pytest.mark.parametrize("renames", range(7))
def test_a_crash_after_any_rename_leaves_a_whole_identity(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renames: int
) -> None:
    store = IdentityStore(tmp_path)
    store.save(OLD)
    save_and_crash(store, renames, monkeypatch)
    committed = renames >= 3
    assert store.load() == (NEW if committed else OLD)
    assert not (tmp_path / NEXT_KEY).exists(), "load finishes what the crash interrupted"
    store.save(NEW)
    assert store.load() == NEW


def test_the_certificate_for_renewal_is_kept_with_the_certificate(tmp_path: Path) -> None:
    store = IdentityStore(tmp_path)
    both = replace(NEW, renewal_pem=OLD.certificate_pem)
    store.save(both)
    assert store.load() == both
    store.save(OLD)
    assert store.load() == OLD


def test_a_key_of_somebody_else_is_an_error(tmp_path: Path) -> None:
    store = IdentityStore(tmp_path)
    store.save(OLD)
    for path in MirroredFile.beside(tmp_path, KEY):
        path.write_bytes(NEW.key_pem)
    with pytest.raises(ValueError, match="no key for the node certificate"):
        store.load()


@pytest.mark.parametrize("second", [False, True])
@pytest.mark.parametrize("name", [CERTIFICATE, KEY, ROOT])
@pytest.mark.parametrize("how", ["removed", "emptied", "cut", "noise", "older"])
def test_a_lost_file_is_back_from_its_other_copy(tmp_path: Path, name: str, how: str, *, second: bool) -> None:
    store = IdentityStore(tmp_path / "certificates")
    store.save(NEW)
    path = MirroredFile.beside(tmp_path / "certificates", name)[second]
    whole = path.read_bytes()
    older = {CERTIFICATE: BEFORE.certificate_pem, KEY: BEFORE.key_pem, ROOT: BEFORE.root_pem}[name]
    path.unlink()
    if how != "removed":
        path.write_bytes(
            {"emptied": b"", "cut": whole[: len(whole) // 2], "noise": b"\x00\xff" * 99, "older": older}[how]
        )
    assert store.load() == NEW
    assert path.read_bytes() == whole
    assert path.stat().st_mode & 0o777 == 0o600
    kept = [sibling.name for sibling in path.parent.iterdir() if ".damaged-" in sibling.name]
    assert bool(kept) == (name != KEY and not second and how not in ("removed", "emptied")), "a key must not lie about"


def test_a_certificate_without_both_copies_of_a_file_is_an_error(tmp_path: Path) -> None:
    store = IdentityStore(tmp_path)
    for name in (CERTIFICATE, ROOT):
        store.save(OLD)
        for path in MirroredFile.beside(tmp_path, name):
            path.write_bytes(b"")
        with pytest.raises(ValueError, match=f"{name} is .*damaged"):
            store.load()


def test_an_identity_of_an_older_release_gets_its_second_copy_when_it_is_loaded(tmp_path: Path) -> None:
    store = IdentityStore(tmp_path / "certificates")
    store.save(OLD)
    shutil.rmtree(tmp_path / "certificates.copy")
    assert store.load() == OLD
    shutil.rmtree(tmp_path / "certificates")
    assert store.load() == OLD


def test_with_autolock_no_copy_has_a_plain_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sealer = KeySealer(tmp_path / "certificates")
    store = IdentityStore(tmp_path / "certificates", sealer)
    store.save(NEW)
    key = new_unlock_key()
    sealer.lock(key)
    store.save(NEW)
    assert not [path for path in tmp_path.rglob("*") if path.is_file() and b"PRIVATE KEY" in path.read_bytes()]
    for renames in range(8):
        IdentityStore(tmp_path / "certificates").save(NEW)  # as without a lock
        save_and_crash(store, renames, monkeypatch)
        first, second = (
            b"PRIVATE KEY" in path.read_bytes() for path in MirroredFile.beside(tmp_path / "certificates", KEY)
        )
        assert first or not second, "what is sealed in one place is plain in none"
    for name in (KEY, LOCK):
        (tmp_path / "certificates" / name).unlink()
    later = KeySealer(tmp_path / "certificates")
    with pytest.raises(Unauthorized, match="locked"):
        IdentityStore(tmp_path / "certificates", later).load()
    later.open(key)
    assert IdentityStore(tmp_path / "certificates", later).load() == NEW
    assert b"PRIVATE KEY" not in (tmp_path / "certificates" / KEY).read_bytes()


def test_the_key_does_not_print() -> None:
    assert "PRIVATE" not in repr(OLD)
    assert Identity.from_pem(OLD.certificate_pem, OLD.key_pem, OLD.root_pem) == OLD
