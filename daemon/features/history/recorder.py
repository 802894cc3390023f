"""Writes a manager's timeline. Every manager records what it sees in its own copy of the store."""

import asyncio
from typing import TYPE_CHECKING, Final

from api.errors import Unavailable
from api.types.alerts import AlertReceiver, Mailbox
from api.types.event import EventMessage
from api.types.history import EVENT, TimelineEntry
from base.clock import NS
from daemon.features.history import entries, features
from daemon.features.history.problems import ProblemTracker
from daemon.features.history.store import HistoryStore
from manager.events import KINDS, find_missed_changes, objects_of

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from manager.manager import Manager

PROBLEMS_S: Final = 5.0
PAUSE_S: Final = 0.2
"""Changes within this time are handled together."""
PROMOTION_S: Final = 1.0


async def record_timeline(member: SwarmMember, store: HistoryStore) -> None:
    """Until cancelled, whenever the node is a manager."""
    while True:
        if (manager := member.manager) is not None:
            await store.end_problems()
            try:
                await _record_changes(member, manager, store)
            except Unavailable:
                if member.manager is manager:  # otherwise the node was demoted meanwhile, which is no failure
                    raise
        await asyncio.sleep(PROMOTION_S)
        await member.wait_until_manager()


async def _record_changes(member: SwarmMember, manager: Manager, store: HistoryStore) -> None:
    clock, tracker, problem_list = manager.store.clock, ProblemTracker(), manager.problem_list
    judged_ns = clock.now_ns()  # not at once: until it has caught up, a manager sees the problems of the past
    own_mailboxes: dict[str, Mailbox] = {}
    async with manager.store.watch([*KINDS, "tasks", *features.TABLES]) as watch:
        known = objects_of(manager.store.view())
        store.add_entries(entries.entries_of_state(manager.store.view()))
        while member.manager is manager:
            if abs(clock.now_ns() - judged_ns) >= PROBLEMS_S * NS:
                judged_ns = clock.now_ns()
                store.add_entries(tracker.observe(problem_list.latest, judged_ns))
            for receiver in manager.store.view().all(AlertReceiver):  # what is sent without a leader is in no store
                mailbox = manager.quorum_mailboxes.get(receiver)
                store.add_entries(
                    features.entries_of_delivery(receiver.id, own_mailboxes.get(receiver.id, Mailbox()), mailbox)
                )
                own_mailboxes[receiver.id] = mailbox
            await asyncio.sleep(PAUSE_S)
            batch = await watch.next(PROBLEMS_S)
            view = manager.store.view()
            changes = find_missed_changes(known, objects_of(view), view.index) if batch.rescan else batch.changes
            for change in changes:
                if change.new is None:
                    known.pop((change.table, change.id), None)
                elif change.table in KINDS:
                    known[change.table, change.id] = change.new
            store.add_entries(entries.entries_of_changes(view, changes, clock.now_ns()))
            if batch.rescan:
                store.add_entries(entries.entries_of_state(view))


def record_event(node_id: str, store: HistoryStore, event: EventMessage) -> None:
    """For `docker events` after a restart. The store does not show a new leader, so that one records its election."""
    store.add_event(event)
    if event.actor.id == node_id and event.actor.attributes.get("leader.new") == "true":
        elected = TimelineEntry(
            key=f"{node_id}/{event.time_ns}/leader",
            time_ns=event.time_ns,
            kind=EVENT,
            type="node",
            id=node_id,
            name=event.actor.attributes["name"],
            action="leader",
            text="became the leader",
            node_id=node_id,
        )
        store.add_entries([elected])
