"""A step of a move is repeated after a broken connection, but not for ever."""

import asyncio
from types import SimpleNamespace

import pytest

from api.errors import Unavailable
from worker.peers.stream import NoConnection
from worker.volumes.reconnect import OUTAGE_S, OUTAGES_MAX, RETRY_S, repeat_after_outage

pytestmark = pytest.mark.virtual_time

AWAY = None
"""An attempt that does not reach the source. Others are the seconds until their connection breaks."""


async def attempts_until_error(failures, error=None):
    """Returns the number of attempts, and whether the last one succeeded."""
    attempts, replica = 0, SimpleNamespace(connections=0)

    async def step():
        nonlocal attempts
        attempts += 1
        if attempts > len(failures):
            return
        if (lasts_s := failures[attempts - 1]) is not AWAY:
            replica.connections += 1
            await asyncio.sleep(lasts_s)
        raise error or NoConnection("lost")

    try:
        await repeat_after_outage(replica, step)
    except Unavailable:
        return attempts, False
    return attempts, True


async def test_a_step_goes_on_when_the_source_is_back():
    assert await attempts_until_error([AWAY] * 10) == (11, True)


async def test_another_error_ends_it_at_once():
    assert await attempts_until_error([0], Unavailable("not enough disk space")) == (1, False)


async def test_a_source_that_stays_away_ends_it():
    attempts, succeeded = await attempts_until_error([AWAY] * 1000)
    assert not succeeded
    assert attempts == pytest.approx(OUTAGE_S / RETRY_S, abs=2)


async def test_each_break_has_the_whole_time():
    failures = [0, *[AWAY] * 9, 50, *[AWAY] * 25]
    assert await attempts_until_error(failures) == (len(failures) + 1, True)


@pytest.mark.parametrize("lasts_s", [1, 2 * OUTAGE_S])
async def test_a_connection_that_always_breaks_ends_it(lasts_s):
    assert await attempts_until_error([lasts_s] * 1000) == (OUTAGES_MAX + 1, False)
