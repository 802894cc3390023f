"""The timeline's task on a node whose manager ends."""

import asyncio
from types import SimpleNamespace

import pytest

from api.errors import Unavailable
from base.clock import SystemClock
from daemon.features.history.recorder import PROMOTION_S, record_timeline

pytestmark = pytest.mark.virtual_time


class StoppedManager:
    store = SimpleNamespace(clock=SystemClock())

    @property
    def problem_list(self):
        raise Unavailable("this manager is starting or stopping")


@pytest.mark.parametrize(("demoted", "ending"), [(True, TimeoutError), (False, Unavailable)])
async def test_only_a_demotion_excuses_a_stopped_manager(demoted, ending):
    member = SimpleNamespace(manager=StoppedManager(), wait_until_manager=asyncio.Event().wait)

    async def end_problems():
        if demoted:
            member.manager = None

    with pytest.raises(ending):
        async with asyncio.timeout(3 * PROMOTION_S):
            await record_timeline(member, SimpleNamespace(end_problems=end_problems))
