"""The keys that seal this manager's Raft log: in the certificates directory, beside the node's own key.

A key is durable before its first use, and stays until a load of the log has shown that no record needs it. The file
records how its keys are wrapped: plain, or sealed while the swarm has autolock (`ca.autolock`).
"""

import os
from contextlib import suppress
from pathlib import Path

import msgspec

from api.errors import Internal, Unauthorized, Unavailable
from base import decoding, mirroredfile
from base.atomicfile import write_durably
from base.clock import NS, Clock
from base.mirroredfile import MirroredFile
from ca.autolock import KeySealer
from manager.cluster.logfiles import CERTIFICATES, LOG_FILE
from raft.storage.encryption import KEY_BYTES, KeyRing

FILE = "swarm-raft.keys"
PLAIN, LOCKED = "plain", "lock"
ROTATE_AGE_NS = 7 * 24 * 3600 * NS
"""A renewed certificate brings a new key along, unless the present key is younger."""


class _Key(msgspec.Struct, frozen=True, kw_only=True):
    number: int
    created: int
    """Nanoseconds since the epoch."""
    key: bytes


class _File(msgspec.Struct, frozen=True, kw_only=True):
    format: int = 1
    wrapped: str = PLAIN
    keys: list[_Key] = []
    sealed: bytes = b""
    """The keys in sealed form, if locked."""


class RaftKeys:
    """A manager's keys; the storage seals with `ring`."""

    def __init__(self, directory: Path, clock: Clock, *, log_exists: bool, sealer: KeySealer | None = None) -> None:
        """Read the keys, or make the first key for a new log. Blocks.

        Raises Unavailable for a log without a key, Internal for an unreadable file, Unauthorized for a locked file.
        """
        self._sealer = sealer or KeySealer(directory)
        self._file = MirroredFile.beside(directory, FILE)
        self._clock = clock
        self._keys = self._read()
        if not self._keys:
            if log_exists:
                raise Unavailable(f"{self._file.first} is missing: the raft log cannot be read without its key")
            self._write([self._generate_key(1)])
        elif len(set(self._file.contents())) > 1 or not all(path.exists() for path in self._file):
            with suppress(OSError):  # a full disk is no obstacle: a good copy exists
                self._write(self._keys)
        self.ring = KeyRing({key.number: key.key for key in self._keys})

    def rotate_if_old(self) -> bool:
        """Replace an old key by a new key for new records. Blocks."""
        newest = self._keys[-1]
        if self._clock.now_ns() - newest.created < ROTATE_AGE_NS:
            return False
        fresh = self._generate_key(newest.number + 1)
        self._write([*self._keys, fresh])
        self.ring.add(fresh.number, fresh.key)
        return True

    def reseal(self) -> None:
        """Store the keys again, sealed or plain by the sealer's current state. Blocks."""
        self._write(self._keys)

    def prune(self) -> None:
        """Forget keys without use in the log, which was just loaded as a whole. Blocks."""
        in_use = [key for key in self._keys[:-1] if key.number in self.ring.opened]
        if len(in_use) + 1 < len(self._keys):
            self._write([*in_use, self._keys[-1]])

    def _generate_key(self, number: int) -> _Key:
        return _Key(number=number, created=self._clock.now_ns(), key=os.urandom(KEY_BYTES))

    def _read(self) -> list[_Key]:
        """The keys of both copies: an older first copy lacks the newest key. If both have a key, the first copy
        counts."""
        keys: dict[int, _Key] = {}
        damage: Exception | None = None
        for stored in self._file.contents():
            try:
                keys = {key.number: key for key in self._unwrap_keys(stored)} | keys
            except msgspec.MsgspecError as error:
                damage = error
            except Unauthorized as error:
                if self._sealer.locked:
                    raise
                damage = error
        if damage is not None and not keys:
            raise Internal(f"{self._file.first}: {damage}")
        return sorted(keys.values(), key=lambda key: key.number)

    def _unwrap_keys(self, stored: bytes) -> list[_Key]:
        content = decoding.from_json(stored, _File)
        if content.wrapped not in (PLAIN, LOCKED) or content.format != 1:
            raise Internal(f"{self._file.first}: keys wrapped by {content.wrapped!r} are not known to this version")
        keys = content.keys
        if content.wrapped == LOCKED:
            keys = decoding.from_json(self._sealer.unseal(content.sealed), list[_Key])
        return keys

    def _write(self, keys: list[_Key]) -> None:
        """Durable on return, whole after a crash."""
        content = _File(keys=keys)
        if self._sealer.open_now:
            content = _File(wrapped=LOCKED, sealed=self._sealer.seal(msgspec.json.encode(keys)))
        for path in reversed(self._file):  # a crash must not leave plain keys beside sealed keys
            write_durably(path, msgspec.json.encode(content))
        self._keys = keys


def reseal_keys(stored: bytes, sealer: KeySealer) -> bytes | None:
    """The content of a file of keys, sealed by an unlocked sealer; None if it is damaged or sealed by another key."""
    try:
        content = decoding.from_json(stored, _File)
        keys = sealer.unseal(content.sealed) if content.wrapped == LOCKED else msgspec.json.encode(content.keys)
    except msgspec.MsgspecError, Unauthorized:
        return None
    return msgspec.json.encode(_File(wrapped=LOCKED, sealed=sealer.seal(keys)))


def set_aside(directory: Path) -> None:
    """Rename unreadable files."""
    for path in MirroredFile.beside(directory, FILE):
        if path.exists():
            mirroredfile.set_aside(path)


def forget(directory: Path) -> None:
    """Remove the keys of a former manager."""
    MirroredFile.beside(directory, FILE).remove()


def raft_keys(state_dir: Path, clock: Clock, sealer: KeySealer | None = None) -> RaftKeys:
    """The keys of the log in a node's state directory. Blocks; raises as `RaftKeys`."""
    return RaftKeys(state_dir / CERTIFICATES, clock, log_exists=(state_dir / LOG_FILE).exists(), sealer=sealer)
