"""Asks the other managers whether they have a leader."""

import asyncio
from collections.abc import Callable
from typing import Final

import grpc
import msgspec

from api.errors import ShoalError
from api.rpc.client import Exchanges
from api.rpc.codes import NodeRemoved, NotLeader
from api.rpc.swarm_methods import CONTROL_CALL
from api.types.dispatch import ForwardRequest
from api.types.objects import Node
from manager import operations as ops
from manager.problems.leaderless import Contacts
from manager.store.store import Store

RESPONSE_S: Final = 3.0


async def ask_managers(store: Store, own: str, channels: Callable[[str], grpc.aio.Channel]) -> Contacts:
    """Managers of every release refuse an operation unless they lead, and say whether another does."""
    request = ForwardRequest(method=ops.WIRE_NAMES[ops.GetMembers], arguments=msgspec.msgpack.encode(ops.GetMembers()))
    unreachable, led, refusing = set(), set(), set()

    async def ask(node_id: str, addr: str) -> None:
        way = Exchanges(channels(addr), CONTROL_CALL)
        try:
            async with asyncio.timeout(RESPONSE_S):
                await way.call(request, timeout=RESPONSE_S)
            led.add(node_id)
        except NodeRemoved:
            refusing.add(node_id)
        except NotLeader as error:
            if error.leader_addr:
                led.add(node_id)
        except ShoalError, TimeoutError:
            unreachable.add(node_id)
        finally:
            await way.close()

    async with asyncio.TaskGroup() as group:
        for node in store.view().all(Node):
            if node.manager_status is not None and node.id != own:
                group.create_task(ask(node.id, node.manager_status.addr))
    return Contacts(own, frozenset(unreachable), frozenset(led), is_removed=bool(refusing))
