"""Sends faults and their resolutions.

The leader keeps each receiver's mailbox in the Raft log. A manager without a leader can write nothing there, so every
manager reports that fault and its consequences by itself, and keeps its mailboxes for them in a file.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from api.errors import Unavailable
from api.types.alerts import AlertReceiver, Mailbox, Message
from base import decoding
from base.atomicfile import write_durably
from base.backoff import backoff_delay
from base.clock import NS, parse_time
from manager.alerts import decide, senders
from manager.alerts.relay import Relay
from manager.alerts.senders import DeliveryError
from manager.problems.alertproblems import settings_of
from manager.problems.problemlist import ProblemList
from manager.spec.checks import check_of, problem_key
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View

log = logging.getLogger(__name__)

QUORUM_ALERTS: Final = "alerts.json"
LOOK_S: Final = 2.0
RETRY_S, RETRY_MAX_S = 2.0, 60.0
EXPIRY_NS: Final = 24 * 3600 * NS
"""A message that has not arrived by then is dropped. Its faults are repeated if they are still open."""

Change = Callable[[Mailbox], Mailbox]


class LeaderMailboxes:
    def __init__(self, store: Store) -> None:
        self._store = store

    def get(self, receiver: AlertReceiver) -> Mailbox:
        return receiver.mailbox

    async def change(self, name: str, change: Change) -> None:
        def put(batch: Batch) -> None:
            if (receiver := batch.view.get(AlertReceiver, name)) is not None:
                batch.put(replace(receiver, mailbox=change(receiver.mailbox)))

        await self._store.update(Component.MANAGER, put)


class QuorumMailboxes:
    def __init__(self, store: Store, path: Path) -> None:
        self._store, self._path = store, path
        self._writing = asyncio.Lock()
        self._mailboxes: dict[str, Mailbox] = {}
        with suppress(OSError, msgspec.DecodeError):  # at worst, one message is repeated or one resolution is missing
            self._mailboxes = decoding.from_json(path.read_bytes(), dict[str, Mailbox])

    def get(self, receiver: AlertReceiver) -> Mailbox:
        return self._mailboxes.get(receiver.id, Mailbox())

    async def change(self, name: str, change: Change) -> None:
        async with self._writing:
            mailboxes = {receiver.id: self.get(receiver) for receiver in self._store.view().all(AlertReceiver)}
            self._mailboxes = mailboxes | {name: change(mailboxes.get(name, Mailbox()))}
            try:
                await asyncio.to_thread(write_durably, self._path, msgspec.json.encode(self._mailboxes))
            except OSError as error:  # which may be why there is no quorum
                log.warning("failed to save sent alerts path=%s reason=%s", self._path, error)


Mailboxes = LeaderMailboxes | QuorumMailboxes


def origin_of(view: View, node_id: str) -> decide.Origin:
    return decide.Origin(settings_of(view).name, view.node_name(node_id))


class Notifier:
    """Each receiver gets its messages in order, and none waits for another receiver."""

    def __init__(
        self, store: Store, node_id: str, problem_list: ProblemList, mailboxes: Mailboxes, relay: Relay | None = None
    ) -> None:
        """`relay`: only for the leader. Without a leader, each manager sends its own message anyway."""
        self._relay = relay
        self._store, self._node_id, self._problem_list, self._mailboxes = store, node_id, problem_list, mailboxes

    async def run(self) -> None:
        deliveries: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                await self._problem_list.wait_for_look()
                if not self._store.view().all(AlertReceiver):
                    continue
                await self._queue_notifications()
                deliveries = {name: task for name, task in deliveries.items() if not task.done()}
                for receiver in self._store.view().all(AlertReceiver):
                    if receiver.id not in deliveries and self._mailboxes.get(receiver).queue:
                        deliveries[receiver.id] = group.create_task(
                            self._deliver_queue(receiver.id), name=f"alerts {receiver.id}"
                        )

    async def _queue_notifications(self) -> None:
        leaderless = isinstance(self._mailboxes, QuorumMailboxes)
        problems = [root for root in self._problem_list.latest if (check_of(root) == "no-leader") == leaderless]
        view, now = self._store.view(), self._store.clock.now_ns()
        settings = settings_of(view)
        faults = decide.select_unsilenced_faults(view, settings.silences, problems, now)
        for receiver in view.all(AlertReceiver):
            plan = partial(
                decide.queue_due_messages,
                view,
                faults=[fault for fault in faults if fault.key != problem_key("alerts", receiver.id)],
                left_to_leader=receiver.mailbox.open if leaderless else (),
                times=self._problem_list.start_times,
                origin=origin_of(view, self._node_id),
                delay_ns=settings.delay_s * NS,
                starts=decide.update_starts(view, faults),
                now=now,
            )
            if plan(mailbox := self._mailboxes.get(receiver)) != mailbox:
                await self._record_delivery(receiver.id, plan)

    async def _deliver_queue(self, name: str) -> None:
        """Until the queue is empty."""
        failures = 0
        while (receiver := self._store.view().get(AlertReceiver, name)) and (
            queue := self._mailboxes.get(receiver).queue
        ):
            message = queue[0]
            try:
                complaint = await self._send(receiver, message)
            except DeliveryError as error:
                await self._handle_failed_delivery(receiver, message, str(error))
                failures += 1
                await self._pause(receiver, backoff_delay(failures, RETRY_S, RETRY_MAX_S))
            else:
                log.info("alert sent receiver=%s status=%s id=%s", name, message.status, message.id)
                now, failures = self._store.clock.now_ns(), 0
                await self._record_delivery(
                    name, partial(decide.record_delivery, message=message, error=complaint, now=now)
                )

    async def _send(self, receiver: AlertReceiver, message: Message) -> str:
        if self._relay is not None:
            return await self._relay.deliver(receiver, message)
        return await senders.deliver(receiver.destination, message)

    async def _handle_failed_delivery(self, receiver: AlertReceiver, message: Message, error: str) -> None:
        if error != self._mailboxes.get(receiver).error:
            log.warning("failed to send an alert receiver=%s reason=%s", receiver.id, error)
            await self._record_delivery(receiver.id, lambda mailbox: replace(mailbox, error=error))
        if self._store.clock.now_ns() - parse_time(message.time) > EXPIRY_NS:
            log.error("dropping an alert receiver=%s id=%s reason=%s", receiver.id, message.id, error)
            await self._record_delivery(receiver.id, partial(decide.without_message, message=message))

    async def _pause(self, receiver: AlertReceiver, seconds: float) -> None:
        """Ends early when the user corrects or removes the receiver."""
        for _ in range(round(seconds / RETRY_S)):
            await asyncio.sleep(RETRY_S)
            present = self._store.view().get(AlertReceiver, receiver.id)
            if present is None or present.destination != receiver.destination:
                return

    async def _record_delivery(self, name: str, change: Change) -> None:
        """Giving up after a delivery would repeat the message. The end of the term cancels this."""
        while True:
            with suppress(Unavailable):
                return await self._mailboxes.change(name, change)
            await asyncio.sleep(RETRY_S)


async def send_heartbeats(store: Store, confirm_quorum: Callable[[], Awaitable[object]]) -> None:
    """On the leader. An outside monitor notices when these stop.

    No other manager sends them for the leader. They are the one signal that does not depend on the relay, and a leader
    that is cut off from the outside needs attention: it cannot renew certificates either. The receivers get the reason,
    as the fault `heartbeat`.
    """
    last, last_s = None, 0.0
    while True:
        await asyncio.sleep(LOOK_S)
        settings, now_s = settings_of(store.view()), store.clock.monotonic()
        period_s = min(settings.heartbeat_s, 5 * RETRY_S) if settings.heartbeat_error else settings.heartbeat_s
        if settings.heartbeat is None or (settings.heartbeat == last and now_s - last_s < period_s - LOOK_S / 2):
            continue
        await confirm_quorum()
        last, last_s, error = settings.heartbeat, now_s, ""
        try:
            await senders.send_heartbeat(last)
        except DeliveryError as failure:
            error = str(failure)
        if error != settings.heartbeat_error:
            log.log(logging.WARNING if error else logging.INFO, "alert heartbeat result=%s", error or "sent")
            await store.update(Component.MANAGER, partial(_record_heartbeat, error))


def _record_heartbeat(error: str, batch: Batch) -> None:
    if (settings := settings_of(batch.view)).heartbeat is not None:
        batch.put(replace(settings, heartbeat_error=error))
