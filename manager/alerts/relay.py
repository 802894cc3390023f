"""Has another manager deliver a message when the leader cannot."""

from collections.abc import Awaitable, Callable
from typing import Final

import grpc

from api.errors import ShoalError
from api.rpc.client import call
from api.rpc.server import Peer
from api.rpc.swarm_methods import ALERTS_DELIVER
from api.types.alerts import AlertReceiver, DeliverRequest, DeliverResponse, Message
from api.types.objects import Node, NodeState
from manager.alerts import senders
from manager.alerts.mutations import find_receiver
from manager.alerts.senders import DeliveryError
from manager.store.store import Store
from manager.store.view import View

RESPONSE_S: Final = senders.MAIL_TIMEOUT_S + 10
"""Longer than the other manager waits for the receiver. The channel notices a lost manager much earlier."""


class Relay:
    """The leader's side."""

    def __init__(self, store: Store, node_id: str, channels: Callable[[str], grpc.aio.Channel]) -> None:
        self._store, self._node_id, self._channels = store, node_id, channels
        self._last_senders: dict[str, str] = {}
        """By receiver: the manager that delivered its last message."""

    async def deliver(self, receiver: AlertReceiver, message: Message) -> str:
        """As `senders.deliver`. Managers try one after the other, so that the receiver gets the message once. Each
        failure counts, because a receiver may also refuse one manager's address."""
        names_by_error: dict[str, list[str]] = {}
        for node in self._rank_senders(receiver):
            response = await self._try_delivery_through(node, receiver, message)
            if response is None:
                continue
            if response.delivered:
                self._last_senders[receiver.id] = node.id
                return response.error
            names_by_error.setdefault(response.error, []).append(node.shown_name)
        errors = [f"{error} (tried from {', '.join(names)})" for error, names in names_by_error.items()]
        raise DeliveryError("; ".join(errors))

    def _rank_senders(self, receiver: AlertReceiver) -> list[Node]:
        """The last sender first, so that not every message waits for a manager without a path. Then the leader."""
        view = self._store.view()
        ready = [view.get(Node, self._node_id) or Node(id=self._node_id)]
        for node in view.all(Node):
            if node.id != self._node_id and node.manager_status is not None and node.status.state is NodeState.READY:
                ready.append(node)
        last = self._last_senders.get(receiver.id)
        return sorted(ready, key=lambda node: (node.id != last, node.id != self._node_id, node.shown_name))

    async def _try_delivery_through(
        self, node: Node, receiver: AlertReceiver, message: Message
    ) -> DeliverResponse | None:
        """None if that manager cannot be reached, or its release lacks the method."""
        if node.id == self._node_id or node.manager_status is None:
            return await _deliver_here(receiver, message)
        channel = self._channels(node.manager_status.addr)
        try:
            request = DeliverRequest(receiver=receiver.id, message=message)
            return await call(channel, ALERTS_DELIVER, request, timeout=RESPONSE_S)
        except ShoalError:
            return None
        finally:
            await channel.close()


async def serve(current_view: Callable[[], Awaitable[View]], request: DeliverRequest, peer: Peer) -> DeliverResponse:
    """The other manager's side. It reads the destination from its own store, which must be current: the user may just
    have replaced it."""
    return await _deliver_here(find_receiver(await current_view(), request.receiver), request.message)


async def _deliver_here(receiver: AlertReceiver, message: Message) -> DeliverResponse:
    try:
        return DeliverResponse(delivered=True, error=await senders.deliver(receiver.destination, message))
    except DeliveryError as failure:
        return DeliverResponse(error=str(failure))
