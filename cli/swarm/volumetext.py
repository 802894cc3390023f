"""The output of `shoal volume`. Pure."""

from collections.abc import Sequence

from api.types.volumeviews import (
    BackupView,
    CopyProgress,
    RestorePlan,
    SnapshotView,
    StandbyView,
    SwarmVolume,
    TransferView,
)
from base.text import human_size
from cli.output import format_table, format_time, make_printable
from cli.swarm.common.times import format_age


def volume_table(volumes: Sequence[SwarmVolume], now: int) -> str:
    rows = [
        (
            volume.path if volume.driver == "bind" and volume.path else volume.name,
            volume.node,
            human_size(volume.size) if volume.size >= 0 else "",
            ",".join(volume.slots or volume.named_by),
            _format_backup(volume, now),
            _format_standby(volume.standby, now),
            _format_status(volume),
        )
        for volume in volumes
    ]
    return format_table([("VOLUME", "NODE", "SIZE", "SERVICE", "LAST BACKUP", "STANDBY", "STATUS"), *rows])


def _format_backup(volume: SwarmVolume, now: int) -> str:
    if volume.backup is None:
        return ""
    if volume.backup.time:
        return f"{format_age(volume.backup.time, now)} ago"
    # A removed service takes the status of its backups along, while its snapshots stay.
    return "none since rename" if set(volume.owners) - set(volume.slots) else "none yet"


def _format_standby(standby: StandbyView | None, now: int) -> str:
    return (
        ""
        if standby is None
        else f"{standby.node}, {format_age(standby.time, now)} old"
        if standby.time
        else "none yet"
    )


def _format_status(volume: SwarmVolume) -> str:
    notes = [volume.status, transfer(volume.transfer) if volume.transfer is not None else ""]
    if (backup := volume.backup) is not None:
        notes.append(running_backup(backup) if backup.running else backup.error and f"backup failed: {backup.error}")
        if backup.checking:
            notes.append("checking the backups")
        if backup.check_error:
            notes.append(f"check failed: {backup.check_error}")
    if (standby := volume.standby) is not None:
        copying = f"refreshing the standby{_format_progress(standby.progress)}" if standby.progress is not None else ""
        notes.append(f"standby failed: {standby.error}" if standby.error else copying)
    return "; ".join(filter(None, notes))


def _format_progress(progress: CopyProgress | None) -> str:
    return "" if progress is None else f", {human_size(progress.copied_bytes)} of {human_size(progress.total_bytes)}"


def running_backup(backup: BackupView) -> str:
    progress = backup.progress
    if backup.waiting:
        return f"backing up, waiting: {backup.waiting}"
    if progress is not None and progress.copied_bytes >= progress.total_bytes:
        return f"backing up, writing {human_size(progress.total_bytes)} to the repository"
    return f"backing up{_format_progress(progress)}"


def transfer(view: TransferView) -> str:
    steps = {"copying": f"copying{_format_progress(view.progress)}", "stopping": "stopping the task"}
    if view.kind == "failover":  # nothing can stop a task on a node that is unreachable
        steps["stopping"] = "giving up the old task"
    return f"{view.kind} to {view.target}: {steps.get(view.state, view.state)}" + (
        f" ({view.message})" if view.message else ""
    )


def describe_loss(view: TransferView, now: int) -> str:
    return (
        f"The standby copy is from {format_time(view.lost_since)}: writes of the last "
        f"{format_age(view.lost_since, now)} are lost."
    ) + (f" Warning: {view.warning}." if view.warning else "")


def describe_owner(snapshot: SnapshotView) -> str:
    return f"{snapshot.owner} on {snapshot.node}" if snapshot.owner == "manual" and snapshot.node else snapshot.owner


def describe_snapshot(view: SnapshotView) -> str:
    facts = [describe_owner(view), *([f"{view.files} files", human_size(view.size)] if view.size >= 0 else [])]
    return make_printable(f"snapshot {view.id} of {format_time(view.time)} ({', '.join(filter(None, facts))})")


def restore_plan(name: str, plan: RestorePlan, now: int) -> list[str]:
    steps = [f"restore {_describe_with_age(plan.snapshot, now)} on {plan.node}"]
    steps += [f"pass over the newer {_describe_with_age(snapshot, now)}" for snapshot in plan.newer]
    if plan.replaced:
        steps.append(_describe_replacement(f"volume {', '.join(plan.replaced)} of {name}"))
    return [*steps, *(f"create volume {volume}" for volume in plan.created)]


def _describe_with_age(snapshot: SnapshotView, now: int) -> str:
    facts = [f"{format_age(snapshot.time, now)} old", f"{snapshot.name}: {', '.join(snapshot.volumes)}"]
    facts += [describe_owner(snapshot), "its backup failed" if snapshot.failed else ""]
    return f"snapshot {snapshot.id} of {format_time(snapshot.time)} ({'; '.join(filter(None, facts))})"


def _describe_replacement(volumes: str) -> str:
    return f"replace {volumes}, which then lacks all writes since that snapshot. The present data is set aside"


def describe_passed_over(newer: Sequence[SnapshotView]) -> str:
    """Another warning names the snapshots of failed backups."""
    names = [f"{snapshot.id} of {format_time(snapshot.time)}" for snapshot in newer if not snapshot.failed]
    return f"skipped newer snapshots, which --snapshot restores: {', '.join(names)}" if names else ""


def any_data_is_kept() -> str:
    return "Any replaced data is kept; shoal volume ls lists it"


def way_back_without_service(set_aside: Sequence[str]) -> str:
    if not set_aside:
        return "No volume was replaced, so there is nothing to return to"
    return f"To return, stop the containers, and copy the files back from {', '.join(set_aside)}"


def describe_interruption(view: TransferView, service: str, data: str) -> str:
    return (
        f"interrupted, but the change goes on: {service} switches to {data}. shoal volume ls shows when "
        f"that is done\n{view.way_back}"
    )


def snapshot_table(snapshots: Sequence[SnapshotView]) -> str:
    rows = [
        (
            *(
                f"{snapshot.id} (failed)" if snapshot.failed else snapshot.id,
                format_time(snapshot.time),
                snapshot.name,
                ",".join(snapshot.volumes),
                describe_owner(snapshot),
            ),
            *((human_size(snapshot.size), str(snapshot.files)) if snapshot.size >= 0 else ("", "")),
        )
        for snapshot in snapshots
    ]
    return format_table([("SNAPSHOT", "TIME", "NAME", "VOLUMES", "OWNER", "SIZE", "FILES"), *rows])
