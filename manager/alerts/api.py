"""Serves `/swarm/alerts` on any manager: reads here, and writes at the leader."""

import asyncio
from collections.abc import Awaitable

from api.errors import Conflict
from api.types.alerts import (
    TEST,
    AlertReceiver,
    AlertsReport,
    DeliveryResult,
    Message,
    ReceiverBody,
    ReceiverView,
    SettingsBody,
    SilenceBody,
    SilenceView,
)
from base.clock import NS, rfc3339nano
from manager import operations as ops
from manager.alerts import decide, senders, validate
from manager.alerts.loop import QuorumMailboxes, origin_of
from manager.alerts.mutations import find_receiver
from manager.controlapi.control import Leader
from manager.problems.alertproblems import settings_of
from manager.store.store import Store


class AlertsApi:
    """Satisfies `api.server.routers.alerts.AlertsBackend`."""

    def __init__(self, store: Store, leader: Leader, node_id: str, has_leader: bool, own: QuorumMailboxes) -> None:
        self._own = own
        self._store, self._leader, self._node_id, self._has_leader = store, leader, node_id, has_leader

    async def _catch_up(self) -> None:
        """Without a leader, this manager's copy is the one by which it sends."""
        if self._has_leader:
            await self._leader.read_barrier()

    async def add(self, name: str, body: ReceiverBody) -> None:
        validate.check_name(name)
        await self._leader.execute(
            ops.AddAlertReceiver(name=name, destination=validate.parse_destination(body), replace=body.replace)
        )

    async def remove(self, name: str) -> None:
        await self._leader.execute(ops.RemoveAlertReceiver(name=name))

    async def update(self, body: SettingsBody) -> None:
        await self._leader.execute(ops.UpdateAlertSettings(change=body))

    async def silence(self, body: SilenceBody) -> None:
        await self._leader.execute(ops.AddSilence(silence=body))

    async def unsilence(self, target: str) -> None:
        await self._leader.execute(ops.RemoveSilence(target=target))

    async def report(self) -> AlertsReport:
        await self._catch_up()
        view, now = self._store.view(), self._store.clock.now_ns()
        settings = settings_of(view)
        return AlertsReport(
            name=settings.name,
            delay_seconds=settings.delay_s,
            heartbeat_seconds=settings.heartbeat_s if settings.heartbeat is not None else 0,
            heartbeat_error=settings.heartbeat_error,
            receivers=[self._view_of(receiver) for receiver in view.all(AlertReceiver)],
            silences=[
                SilenceView(target=silence.target, until=_format_time(silence.until), comment=silence.comment)
                for silence in settings.silences
                if silence.until > now
            ],
        )

    def _view_of(self, receiver: AlertReceiver) -> ReceiverView:
        shared, own = receiver.mailbox, self._own.get(receiver)
        return ReceiverView(
            name=receiver.id,
            type=receiver.destination.type,
            open=list(dict.fromkeys(incident.problem.key for incident in shared.open + own.open)),
            queued=len(shared.queue + own.queue),
            last_delivery=_format_time(max(shared.delivered_at, own.delivered_at)),
            error=shared.error or (own.error if own.queue else ""),
        )

    async def test(self, name: str) -> list[DeliveryResult]:
        """From this manager, to one receiver; without a name to all, and to the heartbeat's monitor."""
        await self._catch_up()
        view = self._store.view()
        if view.is_rehearsal:  # its heartbeat would tell the monitor that the site itself is alive
            raise Conflict("this swarm is a rehearsal, so it sends nothing to the site's receivers")
        message = decide.new_message(TEST, [], origin_of(view, self._node_id), self._store.clock.now_ns())
        receivers = [find_receiver(view, name)] if name else view.all(AlertReceiver)
        attempts = [self._send_test_message(receiver, message) for receiver in receivers]
        if not name and view.is_site and (heartbeat := settings_of(view).heartbeat) is not None:
            attempts.append(_try_delivery("heartbeat", senders.send_heartbeat(heartbeat)))
        if not attempts:
            raise Conflict("there is no receiver to test: shoal alerts add creates one")
        return await asyncio.gather(*attempts)

    async def _send_test_message(self, receiver: AlertReceiver, message: Message) -> DeliveryResult:
        result = await _try_delivery(receiver.id, senders.send(receiver.destination, message))
        state = self._view_of(receiver)
        # The test bypasses the queue, and the leader may have another path to the receiver.
        if not result.error and state.queued and state.error:
            error = f"the test arrived, but the queue is stuck with {state.queued} waiting: {state.error}"
            return DeliveryResult(name=receiver.id, error=error)
        return result


async def _try_delivery(name: str, sending: Awaitable[str | None]) -> DeliveryResult:
    try:
        error = await sending
    except senders.DeliveryError as failure:
        error = str(failure)
    return DeliveryResult(name=name, error=error or "")


def _format_time(ns: int) -> str:
    return rfc3339nano(ns - ns % NS) if ns else ""
