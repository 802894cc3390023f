"""Which of a repository's site snapshots a restore takes. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from api.errors import InvalidArgument, NotFound

_CHOOSE: Final = "choose one with --snapshot; shoal site snapshots lists them"


class SiteSnapshot(NamedTuple):
    id: str
    time: int
    owner: str
    """The swarm's ID."""
    key: str
    """The fingerprint of the key that opens its state."""
    ancestors: tuple[str, ...] = ()


def chosen(snapshots: Sequence[SiteSnapshot], key: str, wanted: str = "") -> SiteSnapshot:
    """The wanted one, or the newest of the site that has this key. `snapshots`: the oldest first.

    Raises NotFound, and InvalidArgument wherever the choice would be a guess.
    """
    if not snapshots:
        raise NotFound("the repository has no backup of a site. shoal volume restore brings back single volumes")
    if wanted:
        return _named(snapshots, key, wanted)
    own = [snapshot for snapshot in snapshots if snapshot.key == key]
    if not own:
        raise InvalidArgument("the repository is open, but the key fits none of its site backups: check --key-file")
    newest = own[-1]
    later = [snapshot for snapshot in snapshots if snapshot.time > newest.time]
    if any(newest.owner in (snapshot.owner, *snapshot.ancestors) for snapshot in later):
        raise InvalidArgument(f"this site has newer backups with another key. Use that key, or {_CHOOSE}")
    first = next(snapshot for snapshot in own if snapshot.owner == newest.owner)
    for other in own:
        # An old swarm that went on after its copy took over may be the real site.
        was_replaced = other.owner in newest.ancestors and other.time < first.time
        if other.owner != newest.owner and not was_replaced:
            raise InvalidArgument(f"the key fits the backups of several swarms: {_CHOOSE}")
    return newest


def _named(snapshots: Sequence[SiteSnapshot], key: str, wanted: str) -> SiteSnapshot:
    matching = [snapshot for snapshot in snapshots if snapshot.id.startswith(wanted[:8])]
    if not matching:
        raise NotFound(f"the repository has no site backup {wanted}; shoal site snapshots lists them")
    if len(matching) > 1:
        raise InvalidArgument(f"several snapshots begin with {wanted}")
    if matching[0].key != key:
        raise InvalidArgument(f"the site backup {wanted} was made with another key: check --key-file")
    return matching[0]
