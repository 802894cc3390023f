"""Requests that wait. `python -m tests.simulation.system.waitcases CASE` plays one case."""

import random
import sys

from tests.simulation.system import waitsteps
from tests.simulation.system.cases import play_case
from tests.simulation.system.waitsteps import CHANGES, nothing, play


async def each_change_lets_requests_wait_and_fails_none(user, rng):
    for change in CHANGES:
        responses = await play(user, rng, change, nothing)
        assert any(response.waited_s and response.status == 200 for response in responses), change.__name__
        assert any(not response.waited_s and response.status == 200 for response in responses), change.__name__


async def a_request_that_waits_meets_a_new_access_rule_a_new_leader_and_a_stop(user, rng):
    responses = await play(user, rng, waitsteps.slow_build, waitsteps.new_leader)
    assert any(response.waited_s > 15 for response in responses)
    responses = await play(user, rng, waitsteps.new_access_rule, nothing)
    assert {response.status for response in responses} == {200, 401}
    responses = await play(user, rng, waitsteps.crash, waitsteps.stop)
    assert any(response.waited_s and response.status == 503 for response in responses)


async def without_holds(user, rng):
    """As in release 0.10.0. The checker has to notice."""
    from worker.engine.networks.httpproxy.holds import Holds

    Holds.advance = lambda *_: {}
    await play(user, rng, waitsteps.restart, nothing)


CASES = {
    case.__name__: case
    for case in (
        each_change_lets_requests_wait_and_fails_none,
        a_request_that_waits_meets_a_new_access_rule_a_new_leader_and_a_stop,
    )
}


def main(name):
    async def play_on_site(user):
        rng = random.Random(1)
        await waitsteps.begin_site_with_volume(user, rng)
        await (CASES | {without_holds.__name__: without_holds})[name](user, rng)

    return play_case(play_on_site)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
