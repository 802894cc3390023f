"""Steps in which missing or misleading evidence could pass for a success."""

import contextlib
import itertools
from dataclasses import replace
from unittest import mock

from tests.simulation.system import behaviors, visitors
from tests.simulation.system.project import SITE, Service
from tests.simulation.system.steps import step
from tests.simulation.system.verdictsteps import GUARANTEE, deploy_with, find_site

SINCE = 80000


@contextlib.contextmanager
def fail_once(world, number, status):
    """The response with this number, among those that the checks get."""
    counter, unchanged = itertools.count(1), world.glitch
    world.glitch = lambda container, own: status if next(counter) == number else own
    try:
        yield
    finally:
        world.glitch = unchanged


@contextlib.contextmanager
def managers_of_0_10_0():
    """One process runs one release. So these managers only leave out the fields that 0.10.0 does not store or send."""
    from manager.overview import status
    from manager.startup import responses

    def choose_network(view, task, old, choose=responses._choose_network):
        return choose(view, task, old) if "shoal.http.host" in task.labels else None

    with (
        mock.patch.object(status, "_is_old_and_running", return_value=False),
        mock.patch.object(responses, "with_old_status", lambda page, *_: page),
        mock.patch.object(responses, "_choose_network", choose_network),
    ):
        yield


def _draw_managers(rng):
    return managers_of_0_10_0() if rng.random() < 0.3 else contextlib.nullcontext()


def _require_verdict(user, command, *, is_broken, host=SITE):
    if user.is_calm():
        user.require((command.status != 0) == is_broken, GUARANTEE, f"the wrong verdict:\n{command.output}")
        status = visitors.request(user.world, user.world.default_manager(), f"http://{host}")
        user.require(status == 200, GUARANTEE, f"{host} gives {status} after:\n{command.output}")


@step(2, since=SINCE)
async def single_bad_response(user, rng):
    """At any moment, it neither fails a healthy version nor lets a broken one pass."""
    if (web := await find_site(user)) is None:
        return
    user.had_trouble = True
    fails, order = rng.choice(["", visitors.WITH_500]), rng.choice([web.order, "stop-first"])
    with _draw_managers(rng), fail_once(user.world, rng.randint(1, 8), rng.choice([500, 503, visitors.HANGS])):
        command = await deploy_with(user, web, fails=fails, order=order, setting=web.setting + 1)
    _require_verdict(user, command, is_broken=bool(fails))
    await deploy_with(user, web, fails="", order=web.order)


@step(1, since=SINCE)
async def renamed_host(user, rng):
    if (web := await find_site(user)) is None:
        return
    user.had_trouble = True
    fails, host = rng.choice(["", visitors.WITH_500, visitors.FOR_OTHER_HOSTS]), "store.example.com"
    with _draw_managers(rng):
        command = await deploy_with(user, web, "--yes", host=host, fails=fails)
    _require_verdict(user, command, is_broken=bool(fails), host=SITE if fails else host)
    await deploy_with(user, web, "--yes", host=SITE, fails="")


@step(1, since=SINCE)
async def two_failing_services(user, rng):
    """The front end fails before or after its broken backend is live."""
    world = user.world
    if (web := await find_site(user)) is None:
        return
    user.had_trouble, project = True, world.project
    api = Service("api", "web", host="", starts=behaviors.QUICKLY, order=rng.choice(["start-first", "stop-first"]))

    world.project = replace(project, services=(*project.services, api))
    if (await deploy_with(user, web, calls="api")).status == 0:
        starts = rng.sample([behaviors.QUICKLY, behaviors.SETS_UP], 2)
        world.project = world.project.with_changed(api, fails=visitors.WITH_500, starts=starts[0])
        with _draw_managers(rng):
            command = await deploy_with(user, web, starts=starts[1], fails=rng.choice(["", visitors.WITH_500]))
        _require_verdict(user, command, is_broken=True)
    world.project = project
    await deploy_with(user, web, "--prune")
