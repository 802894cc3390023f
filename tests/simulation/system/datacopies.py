"""Copies, snapshots and replicas after a change of data, in fixed cases.

`python -m tests.simulation.system.datacopies CASE` plays one case, in a process of its own, and prints the violations
that the checkers have found.
"""

import re
import sys
from dataclasses import dataclass, replace

from tests.simulation.system.cases import play_troubled_case
from tests.simulation.system.containers import ROWS
from tests.simulation.system.datasteps import problems_about_data
from tests.simulation.system.directories import SEED
from tests.simulation.system.project import STACK, Project, Service

CASES = {}


@dataclass(frozen=True)
class Database(Service):
    """Its copies are made only when a case asks for them."""

    def labels(self):
        rare = {"shoal.volumes.standby": "1h", "shoal.backup": "@yearly"}
        return {name: rare.get(name, value) for name, value in super().labels().items()}


DB = Database("db", "db", volume="data", dataset="rows", moves=True, backed_up=True)
UPGRADED = replace(DB, volume="data18", dataset="rows18")


def case(function):
    CASES[function.__name__] = function
    return function


async def _deploy(user, database, *options, status=0):
    user.world.project = Project((Service("web", "web"), database))
    command = await user.deploy("--prune", *options)
    assert command.status == status, command.output
    return command.output


async def _shoal(world, *words, status=0):
    command = await world.shoal(*words)
    assert command.status == status, command.output
    return command.output


def _database(world):
    (container,) = world.containers(DB.full_name)
    return container


async def _row(world, volume):
    rows = (await world.inspect("/swarm/volumes"))["Volumes"]
    return next(row for row in rows if row["Name"] == volume and row["Slots"])


async def _unprotected(world):
    return [row["Name"] for row in (await world.inspect("/swarm/site"))["MissingData"]]


@case
async def a_change_of_volume_refreshes_the_standby_at_once(user):
    world = user.world
    await _deploy(user, DB)
    await world.sleep(30)
    await _deploy(user, UPGRADED, "--allow-empty-volumes=shop_data18")
    await world.sleep(30)
    user.power_off(_database(world).host)
    await world.sleep(40)
    command = await user.return_to_older_data(UPGRADED, "failover")
    assert command.status == 0, command.output
    assert _database(world).data_volume == "shop_data18"


@case
async def a_failover_is_refused_while_the_standby_lacks_the_volume(user):
    world = user.world
    await world.add_host("w8")
    await _deploy(user, replace(DB, node="w8"))
    await _deploy(user, DB)
    await world.sleep(30)
    standby = world.hosts[(await _row(world, "shop_data"))["Standby"]["Node"]]
    user.power_off(standby)
    await world.sleep(40)
    await _deploy(user, UPGRADED, "--allow-empty-volumes=shop_data18")
    user.power_off(world.hosts["w8"])
    await world.sleep(40)
    await user.end_fault(f"power {standby.name}")
    await world.sleep(20)
    for options in ([], ["--dry-run"]):
        output = await _shoal(world, "volume", "failover", DB.full_name, *options, status=1)
        assert "was made before shop_db got its present volume shop_data18" in output
    await _shoal(world, "volume", "failover", DB.full_name, "--dry-run", "--allow-empty-volumes")


@case
async def the_snapshot_of_a_removed_volume_is_no_backup_of_its_successor(user):
    world = user.world
    await _deploy(user, DB)
    await user.back_up(DB)
    assert "volume shop_data" not in await _unprotected(world)
    await _shoal(world, "rm", STACK, "--volumes", "--yes")
    again = replace(DB, dataset="new rows")
    await _deploy(user, again)
    await user.back_up(again)
    world.repository.snapshots.pop()  # only that of the removed volume is left
    refusal = await _shoal(world, "volume", "restore", DB.full_name, "--replace", status=1)
    flag = re.search(r"pass (--snapshot \w+)", refusal)[1].split()
    command = await user.return_to_older_data(again, "restore", "--replace", *flag)
    assert command.status == 0, command.output
    assert (_database(world).host.volume_path("shop_data") / ROWS).read_text().startswith("rows ")
    assert "volume shop_data" in await _unprotected(world), "the last snapshot is of the data that was replaced"
    # The restored volume is the earlier data again, so its snapshot is the default.
    command = await user.return_to_older_data(again, "restore", "--replace")
    assert command.status == 0, command.output


@case
async def a_restore_and_a_move_keep_the_backup(user):
    world = user.world
    await _deploy(user, DB)
    for _ in range(2):
        await user.back_up(DB)
        assert (await user.return_to_older_data(DB, "restore", "--replace")).status == 0
        await _shoal(world, "volume", "move", DB.full_name)
        assert "volume shop_data" not in await _unprotected(world)
        assert (await _row(world, "shop_data"))["Backup"]["Snapshot"]


@case
async def a_restore_needs_no_repository_after_a_rollback_has_dropped_the_labels(user):
    await _deploy(user, replace(DB, backed_up=False))
    await _deploy(user, replace(DB, build=2))
    await user.back_up(DB)
    assert (await user.rollback()).status == 0
    command = await user.return_to_older_data(DB, "restore", "--replace")
    assert command.status == 0, command.output


@case
async def what_a_second_replica_has_written_stays_a_fault(user):
    world = user.world
    await _deploy(user, DB)
    first = _database(world).host
    assert "A database needs one replica" in await _shoal(world, "scale", "shop_db=2", status=1)
    assert _database(world).host is first
    user.scaled = True
    await world.docker("service", "scale", "--detach", "shop_db=2")
    await world.until_quiet()
    (second,) = [container.host for container in world.containers(DB.full_name) if container.host is not first]
    await _shoal(world, "scale", "shop_db=1")
    await world.sleep(90)
    what = f"Replica 2 of shop_db has left data in volume shop_data on {second.name}"
    assert list((await problems_about_data(world)).values()) == [what]
    await second.daemon.spawn(second.engine.volumes.remove("shop_data"))
    await world.sleep(90)
    assert not await problems_about_data(world)


if __name__ == "__main__":
    sys.exit(play_troubled_case(CASES[sys.argv[1]], SEED))
