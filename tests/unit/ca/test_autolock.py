"""The lock on a manager's secrets: one unlock key opens all of them, whatever was interrupted."""

from pathlib import Path

import pytest

from api import errors
from base.clock import SystemClock
from ca.autolock import PREFIX, KeySealer, new_unlock_key
from ca.identity import KEY, IdentityStore
from manager.cluster.raftkeys import RaftKeys
from tests.unit.ca.swarm import new_cluster, new_identity

IDENTITY = new_identity(new_cluster(), "manager", "node1")


def secrets(directory: Path, sealer: KeySealer) -> tuple[IdentityStore, RaftKeys]:
    return IdentityStore(directory, sealer), RaftKeys(directory, SystemClock(), log_exists=False, sealer=sealer)


@pytest.mark.promise("1.25/swarm.init.body.Spec.EncryptionConfig")
def test_locked_files_open_only_with_their_key(tmp_path: Path) -> None:
    sealer, first, second = KeySealer(tmp_path), new_unlock_key(), new_unlock_key()
    identities, keys = secrets(tmp_path, sealer)
    assert sealer.lock(first)
    assert not sealer.lock(first)
    identities.save(IDENTITY)
    keys.reseal()
    assert b"PRIVATE KEY" not in (tmp_path / KEY).read_bytes()
    assert sealer.lock(second), "another unlock key, and the files stay as they are"

    later = KeySealer(tmp_path)
    assert later.locked
    with pytest.raises(errors.Unauthorized, match="locked"):
        IdentityStore(tmp_path, later).load()
    with pytest.raises(errors.Unauthorized, match="locked"):
        RaftKeys(tmp_path, SystemClock(), log_exists=True, sealer=later)
    for wrong in (first, new_unlock_key(), "", PREFIX, second[:-2], second.removeprefix(PREFIX)):
        with pytest.raises(errors.Unauthorized, match="invalid key provided"):
            later.open(wrong)
    later.open(second)
    assert IdentityStore(tmp_path, later).load() == IDENTITY
    sealed = keys.ring.seal(b"x", b"p")
    assert RaftKeys(tmp_path, SystemClock(), log_exists=True, sealer=later).ring.open(sealed, b"p") == b"x"


def test_a_lock_that_is_taken_away_leaves_plain_files(tmp_path: Path) -> None:
    sealer = KeySealer(tmp_path)
    identities, keys = secrets(tmp_path, sealer)
    sealer.lock(new_unlock_key())
    identities.save(IDENTITY)
    keys.reseal()
    sealer.release()
    keys.reseal()
    assert identities.load() == IDENTITY, "half of it is done, and all opens"
    identities.save(IDENTITY)
    sealer.remove()
    fresh = KeySealer(tmp_path)
    assert not fresh.locked
    assert IdentityStore(tmp_path, fresh).load() == IDENTITY
    assert RaftKeys(tmp_path, SystemClock(), log_exists=True, sealer=fresh)


def test_a_lock_without_encrypted_files_needs_no_unlock(tmp_path: Path) -> None:
    sealer = KeySealer(tmp_path)
    identities, _ = secrets(tmp_path, sealer)
    identities.save(IDENTITY)
    sealer.lock(new_unlock_key())  # and the machine stops
    after = KeySealer(tmp_path)
    assert IdentityStore(tmp_path, after).load() == IDENTITY
    assert after.lock(new_unlock_key()), "the next start locks anew"
