"""What a restore does with the snapshots of failed backups. Pure."""

from collections.abc import Sequence

from api.types.volumepeers import Snapshot


def without_failed(snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """Leave out the failed snapshots of volumes that also have a good one.

    The others stay, because the alternative is other data or none, and a restore compares checksums. Those that are
    known to be damaged never do.
    """
    snapshots = [snapshot for snapshot in snapshots if not snapshot.damaged]
    good = {_identify_volumes(snapshot) for snapshot in snapshots if not snapshot.failed}
    return [snapshot for snapshot in snapshots if not snapshot.failed or _identify_volumes(snapshot) not in good]


def describe_skipped(snapshots: Sequence[Snapshot], chosen: Snapshot) -> str:
    """Name the newest failed snapshot after the chosen one, which may still restore. Empty if there is none."""
    same = [snapshot for snapshot in snapshots if _identify_volumes(snapshot) == _identify_volumes(chosen)]
    newest = max(same, key=lambda snapshot: snapshot.time, default=chosen)
    if not newest.failed or newest.time <= chosen.time:
        return ""
    if newest.damaged:
        return f"{newest.name} has a newer snapshot, but a check has found it damaged"
    return (
        f"snapshot {newest.id} of {newest.name} is newer, but its backup failed. "
        f"To try it, pass --snapshot {newest.id} to shoal volume restore"
    )


def describe_damaged(snapshots: Sequence[Snapshot], others: Sequence[Snapshot] = ()) -> str:
    """For data that has no usable snapshot: name the newest good one of `others`. Empty if none is damaged."""
    if not any(snapshot.damaged for snapshot in snapshots):
        return ""
    problem = "a check has found damage in its snapshots"
    good = max((one for one in others if not one.failed), key=lambda snapshot: snapshot.time, default=None)
    if good is None:
        return f"{problem}; shoal volume backups lists all that there are"
    return f"{problem}. To restore the newest good one of another swarm or host, pass --snapshot {good.id}"


def _identify_volumes(snapshot: Snapshot) -> tuple[str, str, str]:
    return snapshot.name, snapshot.owner, snapshot.data
