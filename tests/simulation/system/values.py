"""Fixed cases with stored values. `valuesteps.py` has their checker."""

import asyncio
import contextlib
import random
import sys
from dataclasses import replace

from tests.simulation.system import disasters, verdicts, visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import deploy, start_with
from tests.simulation.system.project import STACK, Service
from tests.simulation.system.takeovers import after_updates
from tests.simulation.system.user import CALM_S
from tests.simulation.system.valuesteps import (
    GUARANTEE,
    accident_at,
    check,
    move_file,
    roll_back_code,
    set_crashing,
    set_value,
    storing_values,
)
from tests.simulation.system.verdictsteps import await_leader


async def a_client_is_killed_at_each_request(user):
    async with storing_values(user, accident_at("lose response", "/values")):
        for target in ("/values", "/update", "/result"):
            await set_value(user, f"at-{target[1:]}", accident_at("kill client", target))


async def the_leader_judges_a_value_whose_client_is_killed(user):
    world, user.had_trouble = user.world, True
    async with storing_values(user):
        for words, result in (["API_KEY=second"], "succeeded"), (["API_KEY=bad", "CRASH=1"], "reverted"):
            await world.shoal("env", "set", *words, f"--stack={STACK}", accident=after_updates(1))
            revision = await await_leader(world)
            user.require(revision["Result"] == result, GUARANTEE, f"{words} has got {revision}")
            await check(user, "second")


async def a_host_stays_down(user):
    world = user.world
    async with storing_values(user):
        with_data = {container.host for container in world.containers() if container.mounts}
        user.power_off(next(host for host in reversed(world.hosts.values()) if host not in with_data))
        await world.sleep(CALM_S)
        await set_value(user, "second")
        await move_file(user, ".env", "app.env", accident_at("lose response", "/values"))
        await set_crashing(user, "second")
        await roll_back_code(user, "second")


async def all_hosts_are_lost(user):
    async with storing_values(user):
        await set_value(user, "second")
        lost = user.world.default_manager()
        with contextlib.chdir(user.world.directory):  # it has the credentials
            await disasters.lose_all_hosts(user, random.Random(1))
        user.require(user.world.default_manager() is not lost, GUARANTEE, "the hosts were not replaced")
        await check(user, "second")
        await set_value(user, "third")


async def errors_after_a_new_value_count_from_the_end_of_the_watch(user):
    """A deployment of this version would fail, because its errors count from its start."""
    await start_with(user, verdicts.WEB_WITH_DATA)
    await deploy(user, replace(verdicts.WEB_WITH_DATA, fails=visitors.FOR_45_S), options=[verdicts.ALLOW])
    async with storing_values(user):
        await user.world.sleep(60)
        command = await user.world.shoal("env", "set", "API_KEY=second", "UNUSED=1", f"--stack={STACK}")
        assert command.status == 0, command.output
        assert "UNUSED" in "".join(command.output.splitlines()[-3:]), command.output
        assert "gives 500 Internal Server Error" in command.output, command.output
        user.world.project = replace(user.world.project, services=(verdicts.WEB_WITH_DATA,))


async def a_late_crash_does_not_take_a_new_value_back(user):
    """The database may get its new password only while the command runs."""
    world = user.world

    async def crash_once():
        while not (new := [found for found in world.containers("shop_api") if found.env["API_KEY"] == "second"]):
            await asyncio.sleep(0.1)
        await asyncio.sleep(8)
        world.kill(new[0])

    await start_with(user, verdicts.WEB, verdicts.API)
    async with storing_values(user):
        crash = world.user.spawn(crash_once())
        command = await world.shoal("env", "set", "API_KEY=second", f"--stack={STACK}")
        assert crash.done()
        assert command.status == 0, command.output


async def no_value_waits_for_a_failed_job(user):
    world, job = user.world, Service("migrate", "job", restart="no")
    web = replace(verdicts.WEB, depends_on=("migrate",))
    await start_with(user, job, web)
    async with storing_values(user):
        await set_value(user, "second")
        working = world.project
        world.project = working.with_changed(job, build=2, broken=True)
        assert (await world.shoal("deploy")).status == 1
        command = await world.shoal("env", "set", "API_KEY=third", f"--stack={STACK}")
        assert command.status == 1, command.output
        assert "the job shop_migrate, which has failed" in command.output, command.output
        await check(user, "second")
        command = await world.shoal("rollback", STACK)
        assert command.status == 0, command.output
        await set_value(user, "third")
        world.project = working


CASES = {
    case.__name__: case
    for case in (
        a_client_is_killed_at_each_request,
        the_leader_judges_a_value_whose_client_is_killed,
        errors_after_a_new_value_count_from_the_end_of_the_watch,
        a_late_crash_does_not_take_a_new_value_back,
        no_value_waits_for_a_failed_job,
        a_host_stays_down,
        all_hosts_are_lost,
    )
}


def main(case):
    async def play(user):
        await CASES[case](user)
        user.deployed, user.had_trouble = None, True

    return play_case(play)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
