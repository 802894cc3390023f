"""What a repository's site snapshots say: which swarm is the site, and which snapshot a restore takes. Pure.

Each take-over begins a term with a higher number, so the order of a site's swarms does not depend on their clocks.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from api.errors import InvalidArgument, NotFound
from api.types.volumepeers import Snapshot
from manager.site.schedule import OVERDUE_NS

LISTS: Final = "shoal site snapshots, with the same --repository, --credentials and --key-file, lists them"
CHOOSE: Final = f"choose a snapshot with --snapshot; {LISTS}"
REMOVED_MAX: Final = 200
"""The store has the latest so many removed services."""


class SiteSnapshot(NamedTuple):
    id: str
    time: int
    owner: str
    """The swarm's ID."""
    key: str
    """The fingerprint of the key that opens its state."""
    ancestors: tuple[str, ...] = ()
    stated_term: int | None = None
    """None, like the next field, for a snapshot of release 0.4.0."""
    services: int | None = None
    failed: bool = False
    """Its backup has failed, so it may not restore. It still shows which swarm is the site."""
    damaged: bool = False
    """It counts as failed, because it needs a file in which a check has found damage."""

    @property
    def term(self) -> int:
        return len(self.ancestors) if self.stated_term is None else self.stated_term


def swarms_of_site(snapshots: Sequence[SiteSnapshot], known: Iterable[str]) -> set[str]:
    """The known swarms, and all that restores connect with them. Other sites may share the repository."""
    lineages = {frozenset((snapshot.owner, *snapshot.ancestors)) for snapshot in snapshots}
    swarms = set(known)
    while more := {swarm for lineage in lineages if lineage & swarms for swarm in lineage} - swarms:
        swarms |= more
    return swarms


def next_term(snapshots: Sequence[SiteSnapshot], own: str, ancestors: Sequence[str]) -> int:
    """For a take-over."""
    return 1 + max((last.term for last in _last_of_each(snapshots, [own, *ancestors]).values()), default=0)


def term_of(snapshots: Sequence[SiteSnapshot], own: str, ancestors: Sequence[str], claimed: int) -> int:
    """For a swarm's next snapshot. `claimed`: `SiteBackup.term`, which a leader of release 0.4.0 does not keep."""
    return max(claimed, len(ancestors), *(snapshot.term for snapshot in snapshots if snapshot.owner == own))


def find_replacing_swarm(
    snapshots: Sequence[SiteSnapshot], own: str, ancestors: Sequence[str], claimed: int = 0
) -> str:
    """The swarm that has taken the site over from this one; empty if there is none."""
    others = _last_of_each(snapshots, [own, *ancestors])
    last = others.pop(own, None)
    if last is None or last.term < claimed:
        # The claim is above all terms that the repository had then, so a swarm with the same term took over later.
        rivals = [other for other in others.values() if other.term >= (claimed or len(ancestors) + 1)]
    else:
        # Release 0.4.0 let a swarm go on after a copy had taken over. A copy that was discarded must not stop it now.
        rivals = [other for other in others.values() if other.stated_term is not None or not _has_outlived(last, other)]
        rivals.append(last)
    # Of two take-overs that did not see each other, the later one counts.
    winner = max(rivals, key=lambda other: (other.term, _start_of_term(snapshots, other)), default=None)
    return winner.owner if winner is not None and winner.owner != own else ""


def _last_of_each(snapshots: Sequence[SiteSnapshot], known: Iterable[str]) -> dict[str, SiteSnapshot]:
    """By swarm of the site, the newest of its highest term. A wrong clock or a 0.4.0 leader must not lower a term."""
    site = swarms_of_site(snapshots, known)
    ordered = sorted(snapshots, key=lambda snapshot: (snapshot.term, snapshot.time))
    return {snapshot.owner: snapshot for snapshot in ordered if snapshot.owner in site}


def _start_of_term(snapshots: Sequence[SiteSnapshot], last: SiteSnapshot) -> int:
    return min(snapshot.time for snapshot in snapshots if (snapshot.owner, snapshot.term) == (last.owner, last.term))


def _has_outlived(one: SiteSnapshot, other: SiteSnapshot) -> bool:
    """A swarm that runs makes a snapshot every day."""
    return one.time - other.time > OVERDUE_NS


def choose_snapshot(snapshots: Sequence[SiteSnapshot], key: str, wanted: str = "") -> SiteSnapshot:
    """The wanted one, or the newest of the site that has this key. `snapshots`: the oldest first.

    That of a failed backup is chosen only if its swarm has no other, and a damaged one never.

    Raises NotFound, and InvalidArgument wherever the choice would be a guess.
    """
    if not snapshots:
        raise NotFound("the repository has no backup of a site. shoal volume restore brings back single volumes")
    if wanted:
        return _find_named(snapshots, key, wanted)
    own = with_key(snapshots, key)
    newest = own[-1]
    site = swarms_of_site(snapshots, [newest.owner])
    if any(snapshot.time > newest.time and snapshot.owner in site for snapshot in snapshots):
        raise InvalidArgument(f"this site has newer backups with another key. Use that key, or {CHOOSE}")
    last = _last_of_each(snapshots, site)[newest.owner]
    began = _start_of_term(snapshots, last)
    for other in own:
        # An old swarm that went on after its copy took over may be the real site.
        has_stopped = other.time < began or _has_outlived(newest, other)
        was_replaced = other.owner in site and other.term < last.term and has_stopped
        if other.owner != newest.owner and not was_replaced:
            raise InvalidArgument(f"the key fits the backups of several swarms: {CHOOSE}")
    # Only among this swarm's: an earlier swarm's state would also bring back that swarm's older data.
    usable = [snapshot for snapshot in own if snapshot.owner == newest.owner and not snapshot.damaged]
    if not usable:
        raise InvalidArgument(f"a check has found damage in all backups of the state. To try one, {CHOOSE}")
    return ([snapshot for snapshot in usable if not snapshot.failed] or usable)[-1]


def describe_skipped(snapshots: Sequence[SiteSnapshot], chosen: SiteSnapshot) -> list[str]:
    """Name the swarm's newest snapshot if it is of a failed backup, because it may still restore."""
    newest = [snapshot for snapshot in snapshots if snapshot.owner == chosen.owner][-1]
    if newest == chosen or not newest.failed:
        return []
    if newest.damaged:
        return ["there is a newer state, but a check has found it damaged"]
    return [f"snapshot {newest.id} has a newer state, but its backup failed. To try it, pass --snapshot {newest.id}"]


def find_irreplaceable(
    of_volumes: Sequence[Snapshot], swarm: str, own: str, restored: Mapping[str, Sequence[str]]
) -> dict[str, list[str]]:
    """The snapshots that stay when `swarm` is forgotten: by ID, the volumes and directories for which they stay.

    Its newest snapshot of each stays, unless this swarm has restored that and has backed it up since. An own snapshot
    of the same name proves nothing by itself: the volume may have started empty.

    Args:
        of_volumes: all in the repository, the oldest first.
        restored: as in `SiteRestore`.
    """
    present = {
        (snapshot.name, volume): snapshot
        for snapshot in of_volumes
        if snapshot.owner == own and not snapshot.failed
        for volume in snapshot.volumes
    }
    backed_up = {
        key for key, candidates in present.items() if candidates.files
    }  # as in the retention, an empty one is no backup
    # As in the retention, a volume that has taken the name of another does not displace that one's snapshots.
    # Nor does a failed backup displace a good one.
    newest = {
        (snapshot.name, volume, snapshot.data, snapshot.failed): snapshot.id
        for snapshot in of_volumes
        if snapshot.owner == swarm
        for volume in snapshot.volumes
    }
    kept: dict[str, list[str]] = {}
    for (name, volume, *_), snapshot in newest.items():
        if volume not in restored.get(snapshot, ()) or (name, volume) not in backed_up:
            kept.setdefault(snapshot, []).append(f"{volume} of {name}")
    return kept


def count_removed(
    of_volumes: Sequence[Snapshot], owners: Collection[str], present: Collection[str]
) -> tuple[tuple[str, int], ...]:
    """The services that no longer exist, each with the number of its default snapshots. No retention removes those.

    Args:
        of_volumes: all in the repository, the oldest first.
        owners: the swarms of the site.
        present: the names of its services.
    """
    own = [snapshot for snapshot in reversed(of_volumes) if snapshot.is_default and snapshot.owner in owners]
    counts = Counter(snapshot.name.rpartition(".")[0][:255] for snapshot in own)
    return tuple((name, count) for name, count in counts.items() if name not in present)[:REMOVED_MAX]


def with_key(snapshots: Sequence[SiteSnapshot], key: str) -> list[SiteSnapshot]:
    """Raises InvalidArgument if all have other keys."""
    own = [snapshot for snapshot in snapshots if snapshot.key == key]
    if snapshots and not own:
        raise InvalidArgument("the repository is open, but the key fits none of its site backups: check --key-file")
    return own


def _find_named(snapshots: Sequence[SiteSnapshot], key: str, wanted: str) -> SiteSnapshot:
    matching = [snapshot for snapshot in snapshots if snapshot.id.startswith(wanted[:8])]
    if not matching:
        raise NotFound(f"the repository has no site backup {wanted}; {LISTS}")
    if len(matching) > 1:
        raise InvalidArgument(f"several snapshots begin with {wanted}")
    if matching[0].key != key:
        raise InvalidArgument(f"the site backup {wanted} was made with another key: check --key-file")
    return matching[0]
