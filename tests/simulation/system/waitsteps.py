"""Visitors of a site with one replica and a volume, whose requests wait while its task is replaced.

These seeds have only the steps of this module, because the checker needs a site that nothing else breaks.
"""

import asyncio
import contextlib
import itertools
import math
from dataclasses import dataclass, field

from tests.simulation.system import stopsteps
from tests.simulation.system.project import SITE, STACK, Project, Service
from tests.simulation.system.steps import FIRST_SEEDS, STEPS
from tests.simulation.system.user import TIMEOUT

SINCE = 110_000
GUARANTEE = "no failed request"
WEB = Service("web", "web", volume="files", moves=True, replicas=1)
INTERVAL_S = 0.3
AT_ONCE_S = 5.0
"""The time in which all proxies learn of a change."""


def is_drawn(seed):
    return seed >= SINCE and seed % 5 == 2


def draw(rng):
    names = [begin_site_with_volume.__name__, *[visit_during_change.__name__] * rng.randint(3, 6)]
    return [(name, rng.randrange(1 << 30)) for name in names]


def _own_step(function):
    """No other seed draws it."""
    STEPS[function.__name__] = function, 0
    FIRST_SEEDS[function.__name__] = math.inf
    return function


@dataclass
class Stop:
    asked_s: float
    stopped_s: float = math.inf
    started_s: float = math.inf


@dataclass
class Visits:
    responses: list = field(default_factory=list)
    stops: list = field(default_factory=list)
    shunned: set = field(default_factory=set)
    """The hosts without a daemon get no new requests, because their proxies cannot learn of a new task."""


@contextlib.asynccontextmanager
async def visiting(user):
    """Meanwhile, visitors ask each node in turn for the first page and the admin page."""
    world, visits, is_over = user.world, Visits(), asyncio.Event()

    async def visit(host, path):
        sent_s = world.now_s
        response = await host.networks.proxy.request(SITE, path)
        visits.responses.append(response)
        _check_response(user, visits, f"a request for {path} at {host.name}", path, sent_s, response)

    async def send(group):
        hosts = itertools.cycle(world.hosts.values())
        while not is_over.is_set():
            if (host := next(hosts)) not in visits.shunned:
                for path in ("/", "/admin"):
                    group.create_task(visit(host, path))
            await asyncio.sleep(INTERVAL_S)

    async with asyncio.TaskGroup() as group:
        group.create_task(send(group))
        yield visits
        await world.until_quiet()
        is_over.set()


def _check_response(user, visits, request, path, sent_s, response):
    now_s, container = user.world.now_s, response.container
    if path == "/admin" and container is not None:
        user.require(not container.env.get("ADMIN"), "access rules hold", f"{request} has reached {container}")
    text = f"{request} got a {response.status} after {now_s - sent_s:.1f} s"
    stops = [stop for stop in visits.stops if stop.asked_s <= now_s and sent_s <= stop.started_s + AT_ONCE_S]
    expected = {200, *([401] if path == "/admin" else ()), *([503] if stops else ())}
    user.require(response.status in expected, GUARANTEE, text)
    for stop in stops:
        is_late = response.status == 503 and now_s > max(sent_s, stop.stopped_s) + AT_ONCE_S
        user.require(not is_late, "no needless refusal", f"{text}, although the site was stopped")


# --- what replaces the task -------------------------------------------------------------------------------------------


async def _deploy(user, **changes):
    world = user.world
    world.project = world.project.with_changed(world.project.named(WEB.name), **changes)
    world.note(f"# edit {WEB.name}: {changes}")
    await world.shoal("deploy", TIMEOUT)


async def new_build(user, rng):
    await _deploy(user, build=rng.randrange(2, 1000), listens="")


async def slow_build(user, rng):
    """Its later restarts and moves are slow too."""
    await _deploy(user, build=rng.randrange(2, 1000), listens="late")


async def build_that_exits(user, rng):
    before = user.world.project
    await _deploy(user, build=rng.randrange(1000, 2000), broken=True)
    user.world.project = before


async def new_access_rule(user, rng):
    """The version with an admin page comes or goes together with its password."""
    await _deploy(user, has_admin=not user.world.project.named(WEB.name).has_admin)


async def restart(user, rng):
    await user.world.shoal("restart", WEB.full_name, TIMEOUT)


async def move(user, rng):
    await user.world.shoal("volume", "move", WEB.full_name)


async def crash(user, rng):
    for container in user.world.containers(WEB.full_name):
        user.world.kill(container)


# --- what happens while requests wait ---------------------------------------------------------------------------------


async def nothing(user, rng, visits):
    """The harmless case."""


async def new_leader(user, rng, visits):
    await _restart_daemon(user, rng, visits, user.world.leader())


async def restart_daemon(user, rng, visits):
    await _restart_daemon(user, rng, visits, rng.choice(list(user.world.hosts.values())))


async def _restart_daemon(user, rng, visits, host):
    visits.shunned.add(host)
    user.begin_fault("daemon", f"script/lab kill {host.name}", f"script/lab start {host.name}", host.start_daemon)
    host.kill_daemon()
    await user.world.sleep(rng.choice([1, 10]))
    await user.end_fault("daemon")


async def stop(user, rng, visits):
    world = user.world
    visits.stops.append(record := Stop(world.now_s))
    if await stopsteps.stop(user, STACK):
        record.stopped_s = world.now_s
    await world.sleep(rng.choice([2, 20]))
    await stopsteps.start(user, STACK)
    await _until(world, lambda: any(found.serving for found in world.containers(WEB.full_name)))
    world.observer.stopping, record.started_s = set(), world.now_s


async def _until(world, condition):
    deadline_s = world.now_s + 60
    while not condition() and world.now_s < deadline_s:
        await asyncio.sleep(0.05)


CHANGES = (new_build, slow_build, build_that_exits, new_access_rule, restart, move, crash)
BESIDE = (nothing, new_leader, restart_daemon, stop)


async def play(user, rng, change, beside):
    """`beside` begins once the task has ended, and the proxies have had time to learn of it. Returns the responses."""
    world = user.world
    user.deployed, user.had_trouble, user.replayable = None, True, False
    before = set(world.containers(WEB.full_name))
    async with visiting(user) as visits, asyncio.TaskGroup() as group:
        await asyncio.sleep(1)
        group.create_task(change(user, rng))
        await _until(world, lambda: before.isdisjoint(world.containers(WEB.full_name)))
        await asyncio.sleep(rng.choice([0.3, 0.6, 1]))
        await beside(user, rng, visits)
    await world.sleep(AT_ONCE_S)
    return visits.responses


@_own_step
async def begin_site_with_volume(user, rng):
    user.world.project = Project((WEB,))
    command = await user.deploy("--prune", "--allow-empty-volumes")
    user.require(command.status == 0, "convergence", f"the site's deployment has failed:\n{command.output}")
    await user.world.until_quiet()


@_own_step
async def visit_during_change(user, rng):
    await play(user, rng, rng.choice(CHANGES), rng.choice(BESIDE))
