"""Repeats a step of a move whose connection broke."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from worker.peers.stream import NoConnection
from worker.volumes.replica import Replica

log = logging.getLogger(__name__)

RETRY_S = 2.0
OUTAGE_S = 60.0
"""A copy through a manager breaks when that manager fails. Within this time, the others have a leader again, and the
source has a session with one of them. The service may be stopped meanwhile, so a move does not wait longer."""
OUTAGES_MAX = 3
"""A connection that always breaks before a large file has passed would otherwise keep the move going for ever."""


async def repeat_after_outage(replica: Replica, step: Callable[[], Awaitable[object]]) -> None:
    """`step` of `replica` must be able to go on from where it failed. Raises its other errors at once, and
    NoConnection if the source stays out of reach."""
    clock = asyncio.get_running_loop().time
    outages, deadline = 0, 0.0
    while True:
        connections = replica.connections
        try:
            await step()
            return
        except NoConnection as error:
            if not outages or replica.connections > connections:  # a connection has ended the last outage
                outages, deadline = outages + 1, clock() + OUTAGE_S
                log.warning("a copy has lost its source, and tries again error=%s", error.message)
            if outages > OUTAGES_MAX or clock() > deadline:
                raise
        await asyncio.sleep(RETRY_S)
