"""Fixed cases for the verdict of a deployment, and what they share.
`python -m tests.simulation.system.verdicts.MODULE CASE` plays one, in a process of its own."""

import asyncio
import contextlib
from dataclasses import replace

from tests.simulation.system import behaviors, visitors
from tests.simulation.system.project import SITE, STACK, Service

URL = f"http://{SITE}"
WEB = Service("web", "web", check_interval="30s", setting=1)
WEB_WITH_DATA = replace(WEB, volume="uploads")
PUBLISHED = replace(WEB, host="", port=8080)
API = Service("api", "web", host="", check_interval="", setting=1)
WORKER = Service("worker", "worker", setting=1)
WORKS = "\nthe addresses of shop work\n"
STORE = Service("store", "db", volume="data", dataset="store", starts=behaviors.QUICKLY, setting=1)
CRASHED = "a task of the new version has crashed"
ALLOW = "--allow-broken-addresses"
UNPROBED_500 = visitors.WITH_500_FOR_VISITORS


def request(world, path=""):
    return visitors.request(world, world.hosts["m1"], URL + path)


@contextlib.asynccontextmanager
async def record_failures(world, path="", port=0):
    """Yields a list with the status of each failed request. Visitors send four a second."""
    statuses = []

    async def visit():
        while True:
            status = visitors.request_port(world, world.hosts["m1"], port) if port else request(world, path)
            if status != 200:
                statuses.append(status)
            await asyncio.sleep(0.25)

    visitor = world.user.spawn(visit())
    yield statuses
    visitor.cancel()


async def last_revision(world):
    return (await world.inspect(f"/swarm/stacks/{STACK}/revisions"))["Revisions"][-1]


@contextlib.contextmanager
def took(world, least_s, most_s):
    began_s = world.now_s
    yield
    assert least_s <= world.now_s - began_s <= most_s, world.now_s - began_s
