"""Entries of the timeline for alerts, deployments and the moves of volumes. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from api.types.alerts import AlertReceiver, AlertSettings, Mailbox
from api.types.history import ALERT, EVENT, TimelineEntry
from api.types.stacks import Result, StackRevision
from api.types.volumesets import VolumeSet
from base.clock import NS, rfc3339nano
from manager.store.memory import Change
from manager.store.view import View

TABLES: Final = ("alert_receivers", "alert_settings", "stack_revisions", "volumesets")


def entries_of_change(view: View, change: Change, now_ns: int) -> Iterator[TimelineEntry]:
    old, new = change.old, change.new
    if isinstance(new, AlertReceiver):
        yield from entries_of_delivery(new.id, old.mailbox if old is not None else Mailbox(), new.mailbox)
    elif isinstance(new or old, AlertSettings):
        yield from _entries_of_silences(old or AlertSettings(), new or AlertSettings(), now_ns)
    elif isinstance(new, StackRevision) and old is None and new.result is not Result.FOUND:
        yield _entry_of_revision(new)
    elif isinstance(new, VolumeSet) and old is not None and old.node_id != new.node_id:
        yield from _entries_of_move(view, old, new)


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


def _entries_of_move(view: View, old: VolumeSet, new: VolumeSet) -> Iterator[TimelineEntry]:
    for member in dict.fromkeys(member.service for member in new.members):
        if (service := view.service_named(member)) is not None:
            yield TimelineEntry(
                key=f"{service.id}/{new.id}/{new.meta.version}/move",
                time_ns=new.meta.updated_at,
                kind=EVENT,
                type="service",
                id=service.id,
                name=member,
                action="move",
                text=f"has its data on {view.node_name(new.node_id)} instead of {view.node_name(old.node_id)}",
                reason=f"volume {', '.join(new.volumes)}",
                node_id=new.node_id,
            )
