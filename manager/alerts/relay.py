"""Has another manager deliver a message when the leader cannot reach the receiver."""

from __future__ import annotations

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
from manager.alerts.senders import DeliveryError, Unreachable
from manager.store.store import Store
from manager.store.view import View

RESPONSE_S: Final = senders.MAIL_TIMEOUT_S + 10
"""Longer than the other manager waits for the receiver. The channel notices a lost manager much earlier."""


class Relay:
    """The leader's side."""

    def __init__(self, store: Store, node_id: str, channels: Callable[[str], grpc.aio.Channel]) -> None:
        self._store, self._node_id, self._channels = store, node_id, channels

    async def deliver(self, receiver: AlertReceiver, message: Message) -> str:
        """As `senders.deliver`. Managers try one after the other, so that the receiver gets the message once."""
        try:
            return await senders.deliver(receiver.destination, message)
        except Unreachable as failure:
            error = str(failure)
        view = self._store.view()
        own = view.get(Node, self._node_id)
        tried = [own.shown_name if own is not None else self._node_id]
        for node in view.all(Node):
            if node.manager_status is None or node.id == self._node_id or node.status.state is not NodeState.READY:
                continue
            response = await self._ask(node.manager_status.addr, DeliverRequest(receiver=receiver.id, message=message))
            if response is None:
                continue
            if response.delivered:
                return response.error
            tried.append(node.shown_name)
            if not response.unreachable:  # the receiver would give every manager this response
                error = response.error
                break
        raise DeliveryError(f"{error} (tried from {', '.join(tried)})")

    async def _ask(self, addr: str, request: DeliverRequest) -> DeliverResponse | None:
        """None if that manager cannot be reached, or its release lacks the method."""
        channel = self._channels(addr)
        try:
            return await call(channel, ALERTS_DELIVER, request, timeout=RESPONSE_S)
        except ShoalError:
            return None
        finally:
            await channel.close()


async def serve(current_view: Callable[[], Awaitable[View]], request: DeliverRequest, peer: Peer) -> DeliverResponse:
    """The other manager's side. It reads the destination from its own store, which must be current: the user may just
    have replaced it."""
    receiver = find_receiver(await current_view(), request.receiver)
    try:
        complaint = await senders.deliver(receiver.destination, request.message)
    except DeliveryError as failure:
        return DeliverResponse(error=str(failure), unreachable=isinstance(failure, Unreachable))
    return DeliverResponse(delivered=True, error=complaint)
