"""Asks managers whether they have a leader. Changes nothing, and works with every release and either role."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import closing

import grpc

from api.errors import NotFound, ShoalError, Unavailable
from api.rpc.client import Exchange
from api.rpc.codes import NotLeader
from api.rpc.errors import NoResponse
from api.rpc.swarm_methods import DISPATCHER_HEARTBEAT
from api.types.dispatch import HeartbeatRequest

PROBE_S = 3.0

Connect = Callable[[str], grpc.aio.Channel]


async def probe_managers(addrs: Iterable[str], connect: Connect) -> dict[str, str]:
    """For each address at which a manager answers: the address of its leader, or "" if it has none."""
    unique = list(dict.fromkeys(addrs))
    leaders = await asyncio.gather(*(_probe_for_leader(addr, connect) for addr in unique))
    return {addr: leader for addr, leader in zip(unique, leaders, strict=True) if leader is not None}


async def _probe_for_leader(addr: str, connect: Connect) -> str | None:
    """A heartbeat without a session: the leader rejects the session, and any other manager names the leader."""
    channel = connect(addr)
    try:
        with closing(Exchange(channel, DISPATCHER_HEARTBEAT)) as heartbeats:
            await heartbeats.call(HeartbeatRequest(session_id=""), timeout=PROBE_S)
    except NotFound:
        pass
    except NotLeader as error:
        return error.leader_addr
    except Unavailable as error:
        return None if isinstance(error, NoResponse) else ""
    except ShoalError, asyncio.InvalidStateError:
        return None
    finally:
        await channel.close(None)
    return addr
