"""What a restore does with the snapshots of failed backups. Pure."""

from __future__ import annotations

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
    return (
        f"snapshot {newest.id} of {newest.name} is newer, but {_describe_fault(newest)}. "
        f"To try it, pass --snapshot {newest.id} to shoal volume restore"
    )


def describe_damaged(snapshots: Sequence[Snapshot]) -> str:
    """For data that has no usable snapshot: name the newest damaged one. Empty if there is none."""
    newest = max((one for one in snapshots if one.damaged), key=lambda snapshot: snapshot.time, default=None)
    if newest is None:
        return ""
    return (
        f"a check has found damage in its snapshots. To try the newest after a repair, pass --snapshot {newest.id} to "
        "shoal volume restore"
    )


def _describe_fault(snapshot: Snapshot) -> str:
    return "a check has found it damaged" if snapshot.damaged else "its backup failed"


def _identify_volumes(snapshot: Snapshot) -> tuple[str, str, str]:
    return snapshot.name, snapshot.owner, snapshot.data
