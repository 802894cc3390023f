"""One run: a seed gives a sequence of steps, and the steps give a result."""

import asyncio
import logging
import random
import sys
import traceback
from dataclasses import dataclass

from tests.simulation.system import (  # noqa: F401 - they add steps
    availability,
    canarysteps,
    convergence,
    datasteps,
    defaultbackups,
    disasters,
    evidencesteps,
    kernel,
    lastingfaults,
    membersearch,
    movesteps,
    portsteps,
    quorumfaults,
    stopsteps,
    valuesteps,
    verdictsteps,
    waitsteps,
)
from tests.simulation.system.faults import FAULTS
from tests.simulation.system.observer import INTERNAL_ERROR
from tests.simulation.system.outages import Monitor
from tests.simulation.system.steps import FIRST_SEEDS, STEPS, set_up
from tests.simulation.system.user import User
from tests.simulation.system.world import World

STEPS_MAX = 14
STEP_S = 1800.0
"""A command that takes longer hangs."""


@dataclass
class Result:
    violations: dict
    """Texts by guarantee, in their order."""
    transcript: list
    virtual_s: float
    replayable: bool
    """A lab can repeat all of its faults."""


def draw(seed):
    """Pairs of a step's name and its own seed. Each run leaves out many kinds of steps, so that the others meet often
    enough to reach deep states."""
    rng = random.Random(f"steps {seed}")
    if membersearch.is_drawn(seed):
        return membersearch.draw(seed, rng)
    if defaultbackups.is_drawn(seed):
        return defaultbackups.draw(rng)
    if waitsteps.is_drawn(seed):
        return waitsteps.draw(rng)
    share, with_faults = rng.choice([0.2, 0.35, 0.6]), rng.random() < 0.65
    known = [name for name in STEPS if seed >= FIRST_SEEDS[name]]
    names = [name for name in known if rng.random() < share and (with_faults or name not in FAULTS)] or ["deploy"]
    chosen = rng.choices(names, [STEPS[name][1] for name in names], k=rng.randint(4, STEPS_MAX))
    if seed >= lastingfaults.SINCE and with_faults and rng.random() < 0.6:
        # Early, so that the ordinary steps meet it.
        chosen.insert(rng.randrange(3), lastingfaults.lasting_fault.__name__)
    return [(name, rng.randrange(1 << 30)) for name in chosen]


def run(seed, steps, directory, *, until=None, verbose=False):
    """Changes this process for good (`kernel.py`).

    `until`: the guarantees whose violation ends the run; by default all.
    """
    world = World(seed, directory)
    user = User(world)
    world.observer.ends_run = lambda guarantee: until is None or guarantee in until
    _set_up_logging(world, verbose)
    kernel.install(world)
    playing = world.loop.create_task(_play(user, seed, steps), context=world.user.context)
    playing.add_done_callback(lambda _: world.loop.stop())
    world.user.context.copy().run(world.loop.run_forever)
    violations = world.observer.violations
    if playing.done() and playing.exception() is not None:
        violations[INTERNAL_ERROR] = "".join(traceback.format_exception(playing.exception()))
    return Result(violations, world.transcript, world.now_s, user.replayable)


async def _play(user, seed, steps):
    world, rng = user.world, random.Random(f"setup {seed}")
    await world.form_swarm(workers=rng.choice([0, 1, 2]))
    await set_up(user, rng)
    user.accident_share = rng.choice([0, 0, 0.3, 0.8])
    async with asyncio.TaskGroup() as group:
        monitor = group.create_task(Monitor(world, user).run())
        for name, step_seed in steps:
            await _take_step(user, name, random.Random(step_seed))
        await membersearch.finish(user)
        if user.lasting_faults:
            await user.end_passing_faults()
            await availability.check(user, "after the last step")
        await convergence.check(user)
        monitor.cancel()


async def _take_step(user, name, rng):
    try:
        async with asyncio.timeout(STEP_S):
            await STEPS[name][0](user, rng)
            if user.second_client is not None:
                await user.second_client
                user.second_client, user.scaled = None, True
    except TimeoutError:
        # A command may wait for a host that is down. Its user gives up.
        user.require(user.faults, "convergence", f"the step {name} hangs without any fault")
        user.world.note("# the user gives up")
        user.deployed, user.replayable = None, False


def _set_up_logging(world, verbose):
    def add_origin(record):
        record.origin = f"{world.now_s:8.2f} {kernel.current_process().computer.name:6}"
        return True

    root = logging.getLogger()
    root.handlers = [world.observer]
    root.setLevel(logging.INFO if verbose else logging.ERROR)
    if verbose:
        printer = logging.StreamHandler(sys.__stderr__)
        printer.addFilter(add_origin)
        printer.setFormatter(logging.Formatter("%(origin)s %(message)s"))
        root.addHandler(printer)
