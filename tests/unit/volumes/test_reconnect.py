"""A step of a move is repeated after a broken connection, but not for ever."""

import asyncio

import pytest

from api.errors import Unavailable
from worker.peers.stream import NoConnection
from worker.volumes.reconnect import OUTAGE_S, OUTAGES_MAX, RETRY_S, repeat_after_outage

pytestmark = pytest.mark.virtual_time


async def attempts_until_error(error, takes_s=0.0, failures=float("inf")):
    """Returns the number of attempts, and whether the last one succeeded."""
    attempts = 0

    async def step():
        nonlocal attempts
        attempts += 1
        await asyncio.sleep(takes_s)
        if attempts <= failures:
            raise error

    try:
        await repeat_after_outage(step)
    except Unavailable:
        return attempts, False
    return attempts, True


async def test_a_step_goes_on_when_the_source_is_back():
    assert await attempts_until_error(NoConnection("lost"), failures=10) == (11, True)


async def test_another_error_ends_it_at_once():
    assert await attempts_until_error(Unavailable("not enough disk space")) == (1, False)


async def test_a_source_that_stays_away_ends_it():
    attempts, succeeded = await attempts_until_error(NoConnection("lost"))
    assert not succeeded
    assert attempts == pytest.approx(OUTAGE_S / RETRY_S, abs=2)


async def test_a_connection_that_always_breaks_ends_it():
    assert await attempts_until_error(NoConnection("lost"), takes_s=2 * OUTAGE_S) == (OUTAGES_MAX + 1, False)
