"""Fixed cases in which the user takes an alert literally. `python -m tests.simulation.system.hints CASE` plays
one, in a process of its own."""

import re
import sys
from dataclasses import replace
from datetime import datetime

from tests.simulation.system import degraded, lastingfaults
from tests.simulation.system.cases import play_case
from tests.simulation.system.lastingfaults import CACHE
from tests.simulation.system.outages import SENT_WITHIN_S
from tests.simulation.system.project import Project


async def a_cache_on_a_dead_node_starts_empty_elsewhere(user):
    world = user.world
    await degraded.start_with(user, CACHE)
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(SENT_WITHIN_S)
    messages = degraded.messages(world)
    assert 'give shop_cache the label shoal.volumes: "prefer" in its Compose file, and deploy' in messages, messages
    world.project = Project((replace(CACHE, may_start_empty=True),))
    manager = next(host for host in world.hosts.values() if host.name.startswith("m") and host.powered)
    # The second deployment must not send the cache back to the dead node.
    for _ in range(2):
        deployment = await world.shoal("deploy", host=manager)
        assert deployment.status == 0, deployment.output
        await degraded.time_until_serving(world, CACHE, degraded.RESTART_S)


async def a_message_dates_an_outage_from_the_crash(user):
    """A slow recovery becomes a problem only after 45 s."""
    world = user.world
    await degraded.start_with(user, degraded.DATABASE)
    crashed_s = world.now_s
    degraded.kill(world, degraded.DATABASE)
    await world.sleep(SENT_WITHIN_S)
    message = world.receivers.hook.messages[-1]
    began, reported = map(datetime.fromisoformat, re.findall(r"(?:Began:| at) (\S+ \S+) UTC", message.text))
    began_s = message.time_s - (reported - began).total_seconds()
    assert abs(began_s - crashed_s) < 5, message.text
    await degraded.time_until_serving(world, degraded.DATABASE)


CASES = {
    case.__name__: case
    for case in (a_cache_on_a_dead_node_starts_empty_elsewhere, a_message_dates_an_outage_from_the_crash)
}

if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], degraded.SEED_WITH_A_WORKER))
