"""Backups without a label. `python -m tests.simulation.system.backupcases CASE` plays one case."""

import contextlib
import random
import re
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_case
from tests.simulation.system.defaultbackups import NIGHT_S, default_snapshots, shorten_the_day
from tests.simulation.system.disasters import back_up_site
from tests.simulation.system.project import STACK, Project, Service
from worker.volumes import headroom

WEB = Service("web", "web", replicas=2, volume="uploads", node="m1")
DATABASE = Service("store", "db", volume="data", dataset="store", replicas=1)


class Disposable(Service):
    def labels(self):
        return super().labels() | {"shoal.disposable": "true"}


def _backed_up(world, earlier=0):
    return sorted(snapshot.hostname for snapshot in default_snapshots(world)[earlier:])


async def _begin(user, *services):
    world = user.world
    for project in (Project((Service("web", "web"),)), Project(services)):
        world.project = project
        await user.deploy("--prune", "--allow-empty-volumes")
    await world.until_quiet()
    assert await back_up_site(user, random.Random(1)), world.transcript[-1].output


async def _succeeds(world, *words):
    command = await world.shoal(*words)
    assert command.status == 0, command.output
    return command.output


async def one_command_backs_up_all_data_and_changes_nothing(user):
    world = user.world
    await _begin(user, WEB, DATABASE)
    assert _backed_up(world) == ["shop_store.1", "shop_web.1"], "replicas that share their volume get one backup"
    assert "NOT RESTORED" not in await _succeeds(world, "site")
    assert "backup" not in str([service["Spec"] for service in await world.inspect("/services")])
    assert "warning" not in (await user.deploy()).output  # its checker finds a container that was replaced

    await _succeeds(world, "site", "backup")
    assert _backed_up(world, 2) == ["shop_store.1", "shop_web.1"]
    await _succeeds(world, "volume", "backup", DATABASE.full_name)
    assert _backed_up(world, 4) == ["shop_store.1"]
    command = await user.return_to_older_data(DATABASE, "restore", "--replace")
    assert command.status == 0, command.output

    await world.until_quiet()
    world.project = Project((Disposable(**vars(WEB)), DATABASE))
    refusal = (await world.shoal_without_terminal("deploy")).output
    assert re.search(r"takes away the backups of /\S+ of shop_web.*pass --yes", refusal), refusal
    world.project = Project((WEB, DATABASE))
    assert "pass --yes" in (await world.shoal_without_terminal("site", "off")).output
    assert "Last backup" in await _succeeds(world, "site")
    assert "no longer backed up" in await _succeeds(world, "site", "off", "--yes")


async def a_removed_stack_keeps_its_snapshots_and_raises_no_alert(user):
    world = user.world
    shorten_the_day()
    await _begin(user, Service("web", "web"), DATABASE)
    await world.sleep(NIGHT_S + 20)
    assert len(_backed_up(world)) > 1
    world.observer.datasets["store"].may_be_gone = world.is_site_removed = True
    await _succeeds(world, "rm", STACK, "--volumes", "--yes")
    count = len(_backed_up(world))
    world.receivers.hook.messages.clear()
    await world.sleep(2 * NIGHT_S)
    assert f"the snapshots of shop_store ({count}) stay" in await _succeeds(world, "site")
    assert "shop_store.1" in await _succeeds(world, "volume", "backups", "shop_store")
    assert not world.receivers.hook.messages
    assert not [problem for problem in await world.inspect("/swarm/troubles") if "backup" in str(problem)]
    world.loop.stop()  # the usual last check expects the project's services


async def data_without_space_is_one_fault_and_fails_the_command(user):
    world, spare = user.world, headroom.spare_bytes
    await _begin(user, WEB)
    world.project = Project((WEB, DATABASE, replace(DATABASE, name="queue", volume="jobs", dataset="queue")))
    assert "warning" not in (await user.deploy()).output
    headroom.spare_bytes = lambda disk: 0
    failed = await world.shoal("site", "backup")
    assert failed.status == 1
    assert "shop_queue.1" in failed.output
    assert "not enough disk space" in failed.output
    assert "free some there" in failed.output
    await world.sleep(20)
    (fault,) = (problem for problem in await world.inspect("/swarm/troubles") if "backup" in str(problem))
    assert "shop_store.1" in str(fault)

    headroom.spare_bytes = spare
    await world.sleep(700)
    assert _backed_up(world) == ["shop_web.1"], "it is not repeated within an hour"
    done = await world.shoal("site", "backup")
    assert done.status == 0, done.output
    assert _backed_up(world, 1) == ["shop_queue.1", "shop_store.1", "shop_web.1"]


async def after_damage_backups_are_made_but_fail_until_a_check_passes(user):
    world = user.world
    await _begin(user, DATABASE)
    world.repository.is_damaged = True
    await _succeeds(world, "volume", "backup", DATABASE.full_name)
    assert (await world.shoal("site", "backup", "--check")).status == 1
    for words, made in ((("volume", "backup", DATABASE.full_name), 1), (("site", "backup"), 2)):
        count = len(world.repository.snapshots)
        failed = await world.shoal(*words)
        assert (failed.status, len(world.repository.snapshots)) == (1, count + made), failed.output
        assert "shoal site set --repository NEW" in failed.output
    world.repository.is_damaged = False
    await _succeeds(world, "site", "backup", "--check")
    await _succeeds(world, "volume", "backup", DATABASE.full_name)


CASES = {
    case.__name__: case
    for case in (
        one_command_backs_up_all_data_and_changes_nothing,
        a_removed_stack_keeps_its_snapshots_and_raises_no_alert,
        data_without_space_is_one_fault_and_fails_the_command,
        after_damage_backups_are_made_but_fail_until_a_check_passes,
    )
}


def main(case):
    async def play(user):
        user.had_trouble = True
        with contextlib.chdir(user.world.directory):  # it has the credentials
            await CASES[case](user)
        user.deployed = None

    return play_case(play)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
