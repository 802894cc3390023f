"""Entries of the timeline for alerts, deployments and the moves and restores of volumes. Pure."""

from collections.abc import Iterator
from typing import Final

from api.types.alerts import AlertReceiver, AlertSettings, Mailbox
from api.types.history import ALERT, EVENT, TimelineEntry
from api.types.stacks import Result, StackRevision
from api.types.volumesets import TransferKind, VolumeSet
from base.clock import NS, rfc3339nano
from manager.store.memory import Change
from manager.store.view import View
from manager.volumes.wayback import replaced_copies

TABLES: Final = ("alert_receivers", "alert_settings", "stack_revisions", "volumesets")


def entries_of_change(view: View, change: Change, now_ns: int) -> Iterator[TimelineEntry]:
    old, new = change.old, change.new
    if isinstance(new, AlertReceiver):
        yield from entries_of_delivery(new.id, old.mailbox if old is not None else Mailbox(), new.mailbox)
    elif isinstance(new or old, AlertSettings):
        yield from _entries_of_silences(old or AlertSettings(), new or AlertSettings(), now_ns)
    elif isinstance(new, StackRevision) and old is None and new.result is not Result.FOUND:
        yield _entry_of_revision(new)
    elif isinstance(new, VolumeSet) and old is not None:
        yield from _entries_of_data(view, old, new)


def entries_of_delivery(receiver: str, old: Mailbox, new: Mailbox) -> Iterator[TimelineEntry]:
    if new.delivered_at != old.delivered_at:
        yield _make_alert_entry(
            f"{receiver}/{new.delivered_at}", new.delivered_at, "sent", f"Sent to {receiver}", new.delivered_title
        )


def _entries_of_silences(old: AlertSettings, new: AlertSettings, now_ns: int) -> Iterator[TimelineEntry]:
    """Without their comments, which only administrators may read."""
    time_ns = new.meta.updated_at or now_ns  # the last silence takes the record with it
    for silence in new.silences:
        if silence not in old.silences:
            text = f"Silenced {silence.target} until {rfc3339nano(silence.until - silence.until % NS)}"
            yield _make_alert_entry(f"{silence.target}/{silence.until}", time_ns, "silence", text)
    targets = {silence.target for silence in new.silences}
    for silence in old.silences:
        if silence.target not in targets and silence.until > time_ns:
            yield _make_alert_entry(
                f"{silence.target}/{silence.until}", time_ns, "unsilence", f"Ended the silence of {silence.target}"
            )


def _make_alert_entry(key: str, time_ns: int, action: str, text: str, reason: str = "") -> TimelineEntry:
    return TimelineEntry(key=f"{action}/{key}", time_ns=time_ns, kind=ALERT, action=action, text=text, reason=reason)


def _entry_of_revision(revision: StackRevision) -> TimelineEntry:
    details = [f"revision {revision.number}"]
    if revision.user:
        details.append(f"by {revision.user}")
    if revision.commit:
        details.append(f"commit {revision.commit}")
    return TimelineEntry(
        key=f"{revision.id}/{revision.meta.created_at}",
        time_ns=revision.meta.created_at,
        kind=EVENT,
        type="stack",
        name=revision.stack,
        action="deploy",
        text=f"began a rollback to revision {revision.rollback_to}" if revision.rollback_to else "began a deployment",
        reason=", ".join(details),
    )


def _entries_of_data(view: View, old: VolumeSet, new: VolumeSet) -> Iterator[TimelineEntry]:
    for action, text, reason in _events_of_data(view, old, new):
        for member in dict.fromkeys(member.service for member in new.members):
            if (service := view.service_named(member)) is None:
                continue
            yield TimelineEntry(
                key=f"{service.id}/{new.id}/{new.meta.version}/{action}",
                time_ns=new.meta.updated_at,
                kind=EVENT,
                type="service",
                id=service.id,
                name=member,
                action=action,
                text=text,
                reason=reason,
                node_id=new.node_id,
            )


def _events_of_data(view: View, old: VolumeSet, new: VolumeSet) -> Iterator[tuple[str, str, str]]:
    """Action, text and reason."""
    source, target, transfer = view.node_name(old.node_id), view.node_name(new.node_id), old.transfer
    if old.node_id != new.node_id:
        yield "move", f"has its data on {target} instead of {source}", f"volume {', '.join(new.volumes)}"
    if transfer is not None and transfer.kind is TransferKind.RESTORE and new.generation == transfer.generation:
        reason = f"volume {', '.join(transfer.restored or new.volumes)} on {target}"
        if copies := replaced_copies(old):
            reason += f"; {source} keeps the replaced data as {', '.join(copies.values())}"
        if transfer.adopts:
            yield "adopt", f"adopted {', '.join(transfer.restored.values()) or 'the data on its node'}", reason
        else:
            yield "restore", "was restored from a backup", reason
