"""The file of a site backup that holds the managers' state.

Workers get the repository's credentials for their volumes. The state has the root key and all secrets, so it is sealed
with a key that only managers and the user have. That also shows that no worker has written it.
"""

from typing import Final

import msgspec

from api.errors import InvalidArgument, NotSupported
from api.types.base import Record
from api.types.levels import LEVEL, OLDEST_LEVEL
from base import decoding
from base.clock import Clock
from ca import sealing
from manager.controlapi.featurelevel import highest_need
from manager.store.store import Store
from manager.store.view import View

MAGIC: Final = b"SHOALST1"
_FINGERPRINT_SALT: Final = b"the key of a site backup"


class Build(Record, frozen=True, kw_only=True):
    config: bytes
    layers: list[str]
    """The digests of its blobs, lowest first."""


class SiteState(Record, frozen=True, kw_only=True):
    level: int
    """The feature level that its reader needs."""
    taken_at: int
    store: bytes
    """A snapshot of the managers' store, as in the Raft log."""
    builds: dict[str, Build] = {}
    """By image ID."""


def level_of(view: View) -> int:
    """What the data needs, and not the level of this release: during an upgrade or after a downgrade, a manager of the
    last release has to restore the backups that an upgraded leader has made."""
    return max(highest_need(view).level, OLDEST_LEVEL)


def encrypt_state(state: SiteState, key: bytes) -> bytes:
    """Blocks."""
    return sealing.seal(MAGIC, msgspec.msgpack.encode(state), key)


def decrypt_state(content: bytes, key: bytes, clock: Clock) -> tuple[SiteState, View]:
    """Blocks. Raises InvalidArgument for a wrong key or damage, and NotSupported for data of a later release."""
    try:
        state = decoding.from_msgpack(sealing.unseal(MAGIC, content, key), SiteState)
    except ValueError:
        raise InvalidArgument(
            "the key does not open the backup's state: it is wrong, or the state is damaged"
        ) from None
    if state.level > LEVEL:
        raise NotSupported("this backup has data of a later release of Shoal: upgrade all nodes first")
    store = Store(clock)
    store.restore(1, state.store)
    return state, store.view()


def fingerprint_key(key: bytes) -> str:
    """Names the key in a snapshot's tags. A guess costs as much to test against it as against the state. Blocks."""
    return sealing.derived_key(key, _FINGERPRINT_SALT)[:8].hex()
