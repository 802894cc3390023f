"""Lets a node recognize the content of a secret file without learning it."""

import hashlib
from functools import lru_cache
from typing import Final

from api.types.volumeorders import Fingerprint
from ca import sealing

_SALT: Final = b"a file that no snapshot may have"


@lru_cache(maxsize=1024)  # the leader asks for the credentials of each running backup in every round of orders
def fingerprint_of(content: bytes) -> Fingerprint:
    """White space around the content is ignored, because editors add it. The first call takes a tenth of a second."""
    content = content.strip()
    return Fingerprint(size=len(content), first_byte=_first_byte(content), digest=_derive_digest(content))


def matches(fingerprint: Fingerprint, content: bytes) -> bool:
    """Blocks."""
    content = content.strip()
    is_candidate = (len(content), _first_byte(content)) == (fingerprint.size, fingerprint.first_byte)
    return is_candidate and _derive_digest(content) == fingerprint.digest


def _first_byte(content: bytes) -> int:
    return hashlib.sha256(content).digest()[0]


def _derive_digest(content: bytes) -> bytes:
    return sealing.derived_key(content, _SALT)[:16]
