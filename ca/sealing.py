"""Data under a user's key: a marker of the format, a salt, a nonce, then AES-256-GCM with a key made by scrypt."""

import os
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

SALT_BYTES: Final = 16
NONCE_BYTES: Final = 12


def seal(marker: bytes, data: bytes, secret: bytes) -> bytes:
    salt, nonce = os.urandom(SALT_BYTES), os.urandom(NONCE_BYTES)
    head = marker + salt + nonce
    return head + AESGCM(derived_key(secret, salt)).encrypt(nonce, data, head)


def unseal(marker: bytes, sealed: bytes, secret: bytes) -> bytes:
    """The data, authenticated as a whole. Raises ValueError for a wrong key and for any damage."""
    head = sealed[: len(marker) + SALT_BYTES + NONCE_BYTES]
    if not head.startswith(marker):
        raise ValueError("the data has another format")
    salt, nonce = head[len(marker) : -NONCE_BYTES], head[-NONCE_BYTES:]
    try:
        return AESGCM(derived_key(secret, salt)).decrypt(nonce, sealed[len(head) :], head)
    except InvalidTag:
        raise ValueError("the key is wrong, or the data is damaged") from None


def derived_key(secret: bytes, salt: bytes) -> bytes:
    return Scrypt(salt=salt, length=32, n=2**15, r=8, p=1).derive(secret)
