"""Autolock: seals a manager's secrets, which are the node's key and the keys of the Raft log.

These secrets are sealed with a key of their own, and this key with the users' unlock key (`SWMKEY-1-…`). So a new
unlock key changes a single small file, and a crash at any moment leaves files for the same unlock key. Without a lock
this file is missing, and all secrets are kept plain.
"""

import os
from base64 import b64decode, b64encode
from binascii import Error as NotBase64
from pathlib import Path

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from api.errors import Internal, Unauthorized
from base import decoding
from base.mirroredfile import MirroredFile

FILE = "swarm-lock.json"
PREFIX = "SWMKEY-1-"
MARK = b"SHOALSEALED1"
"""The beginning of sealed content."""
KEY_BYTES, _NONCE_BYTES = 32, 12
LOST = "{} is missing or damaged: the files that autolock has encrypted cannot be opened without it"
WRONG_KEY = "swarm could not be unlocked: invalid key provided"


class _File(msgspec.Struct, frozen=True, kw_only=True):
    format: int = 1
    key: bytes
    """The sealer's, sealed with the unlock key."""


class KeySealer:
    """Seals the keys in a certificates directory."""

    def __init__(self, directory: Path) -> None:
        self._file = MirroredFile.beside(directory, FILE)
        self._key: bytes | None = None
        self._unlock_key = ""
        self._releasing = False

    @property
    def there(self) -> bool:
        return self._file.there

    @property
    def locked(self) -> bool:
        """Whether the keys have not been unlocked since the start."""
        return self._key is None and self.there

    @property
    def open_now(self) -> bool:
        """Whether new content is sealed."""
        return self._key is not None and not self._releasing

    def open(self, unlock_key: str) -> None:
        """Raises Unauthorized for a wrong key, Internal for a damaged file."""
        for stored in self._file.contents():
            try:
                content = decoding.from_json(stored, _File)
            except msgspec.MsgspecError:
                continue  # the mirror copy serves
            if content.format != 1:
                raise Internal(f"{self._file.first}: format {content.format} is from a newer release")
            self._key, self._unlock_key = _decrypt(content.key, _secret_of(unlock_key)), unlock_key
            self._file.repair(stored)
            return
        raise Internal(LOST.format(self._file.first))

    def lock(self, unlock_key: str) -> bool:
        """Lock with this unlock key from now on; returns whether the key is new. Durable on return."""
        if self._unlock_key == unlock_key and self.there:
            return False
        key = self._key or os.urandom(KEY_BYTES)
        self._file.write(msgspec.json.encode(_File(key=_encrypt(key, _secret_of(unlock_key)))))
        self._key, self._unlock_key, self._releasing = key, unlock_key, False
        return True

    def release(self) -> None:
        """Keep new content plain from now on. Sealed content still opens, until `remove`."""
        self._releasing = True

    def remove(self) -> None:
        """Once nothing is sealed any more."""
        self._file.remove()
        self._key, self._unlock_key, self._releasing = None, "", False

    def seal(self, content: bytes) -> bytes:
        """Content in its stored form: sealed if there is a lock."""
        return _encrypt(content, self._key) if self._key is not None and not self._releasing else content

    def unseal(self, content: bytes) -> bytes:
        """Stored content in its plain form. Raises Unauthorized while the keys are locked."""
        if not content.startswith(MARK):
            return content
        if self._key is None and not self.there:
            raise Internal(LOST.format(self._file.first))
        if self._key is None:
            raise Unauthorized("the swarm's secrets on this node are locked")
        return _decrypt(content, self._key)


def new_unlock_key() -> str:
    """For users to keep."""
    return PREFIX + b64encode(os.urandom(KEY_BYTES)).decode().rstrip("=")


def _secret_of(unlock_key: str) -> bytes:
    text = unlock_key.removeprefix(PREFIX)
    try:
        secret = b64decode(text + "=" * (-len(text) % 4), validate=True)
    except NotBase64, ValueError:
        secret = b""
    if not unlock_key.startswith(PREFIX) or len(secret) != KEY_BYTES:
        raise Unauthorized(WRONG_KEY)
    return secret


def _encrypt(content: bytes, key: bytes) -> bytes:
    nonce = os.urandom(_NONCE_BYTES)
    return MARK + nonce + AESGCM(key).encrypt(nonce, content, MARK)


def _decrypt(sealed: bytes, key: bytes) -> bytes:
    nonce, data = sealed[len(MARK) :][:_NONCE_BYTES], sealed[len(MARK) + _NONCE_BYTES :]
    try:
        return AESGCM(key).decrypt(nonce, data, MARK)
    except InvalidTag, ValueError:
        raise Unauthorized(WRONG_KEY) from None
