"""Saves restic the derivation of a local repository's key from its password, which takes most of a small backup's time.

Each restic command runs scrypt for half a second, to make guessing the password slow. A random password needs no such
protection. So the master key is read once, and stored under a random password with a trivial scrypt. That key file
takes the place of the repository's own in restic's sandbox. The repository never gets it, and its password is only in
the daemon's memory.
"""

import hashlib
import os
import secrets
import stat
import tempfile
import time
from base64 import b64encode
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

LIFETIME_S: Final = 300.0
"""Then the repository's own key is read again, so that each night's backups show that it still opens."""


class QuickKey(NamedTuple):
    password: str
    file: bytes
    expires_at: float


_keys: dict[Hashable, QuickKey] = {}


def identify(location: str, password: str) -> Hashable | None:
    """Return a value that changes with all that decides whether the password opens the repository. None if it has no
    plain directory of keys. Blocking."""
    directory = Path(location, "keys")
    try:
        if not stat.S_ISDIR(directory.lstat().st_mode):
            return None
        files = {file: file.stat() for file in (Path(location, "config"), *directory.iterdir())}
    except OSError:  # restic says what is wrong
        return None
    return password, frozenset((file, each.st_dev, each.st_ino, each.st_ctime_ns) for file, each in files.items())


def find(identity: Hashable) -> QuickKey | None:
    for expired in [known for known, key in _keys.items() if key.expires_at <= time.monotonic()]:
        del _keys[expired]
    return _keys.get(identity)


def add(identity: Hashable, master_key: bytes) -> QuickKey:
    """`master_key`: as `restic cat masterkey` prints it."""
    password = secrets.token_hex(32)
    key = _keys[identity] = QuickKey(password, make_key_file(master_key, password), time.monotonic() + LIFETIME_S)
    return key


def make_key_file(master_key: bytes, password: str) -> bytes:
    """In restic's format: an IV, AES-256-CTR, and Poly1305-AES."""
    salt, iv, cost = os.urandom(64), os.urandom(16), 16
    derived = hashlib.scrypt(password.encode(), salt=salt, n=cost, r=1, p=1, dklen=64)
    text = Cipher(algorithms.AES(derived[:32]), modes.CTR(iv)).encryptor().update(master_key)
    nonce = Cipher(algorithms.AES(derived[32:48]), modes.ECB()).encryptor().update(iv)
    data = iv + text + Poly1305.generate_tag(derived[48:] + nonce, text)
    fields = {"salt": b64encode(salt).decode(), "data": b64encode(data).decode()}
    return msgspec.json.encode({"kdf": "scrypt", "N": cost, "r": 1, "p": 1} | fields)


@contextmanager
def directory_with(key: QuickKey, parent: Path) -> Iterator[Path]:
    """Yield a directory of keys that has only this one."""
    with tempfile.TemporaryDirectory(prefix="keys-", dir=parent) as name:
        Path(name, hashlib.sha256(key.file).hexdigest()).write_bytes(key.file)
        yield Path(name)
