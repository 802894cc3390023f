"""The rules about data in fixed cases that need the client, the managers and the nodes together.

`python -m tests.simulation.system.datacases CASE` plays one case, in a process of its own, and prints the violations
that the checkers have found.
"""

import json
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_troubled_case
from tests.simulation.system.containers import DATA_PATH, ROWS
from tests.simulation.system.datasteps import problems_about_data
from tests.simulation.system.directories import SEED
from tests.simulation.system.project import STACK, Project, Service
from tests.simulation.system.steps import PLAIN_IMAGE

WEB = Service("web", "web")
DB = Service("db", "db", volume="data", dataset="rows", moves=True)
UPGRADED = replace(DB, volume="data17", dataset="rows17")
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def _deploy(user, *services, options=(), status=0):
    user.world.project = Project((WEB, *services))
    command = await user.deploy(*options)
    assert command.status == status, command.output
    return command.output


async def _upgrade(user):
    await _deploy(user, DB)
    await user.world.sleep(70)
    assert "pass --allow-empty-volumes=shop_data17" in await _deploy(user, UPGRADED, status=1)
    assert "shop_data -> shop_data17" in await _deploy(user, UPGRADED, options=["--allow-empty-volumes=shop_data17"])


def _volumes(world):
    return [container.data_volume for container in world.containers(DB.full_name)]


async def _all_problems(world):
    return [problem["What"] for report in await world.inspect("/swarm/status") for problem in report["Problems"]]


@case
async def no_command_returns_to_the_volume_that_was_left(user):
    world = user.world
    await _upgrade(user)
    assert "pass --return-to-data=shop_data" in await _deploy(user, DB, status=1)
    assert "lacks what was written since" in (await user.rollback()).output
    assert _volumes(world) == ["shop_data17"]
    await _deploy(user, DB, options=["--allow-empty-volumes=shop_data"])
    assert _volumes(world) == ["shop_data"]


@case
async def docker_rollback_to_that_volume_is_a_fault_until_it_is_adopted(user):
    world = user.world
    await _upgrade(user)
    await world.docker("service", "rollback", "--detach", DB.full_name)
    await world.sleep(30)
    what = "shop_db has volume shop_data at /data, but its data is in volume shop_data17"
    assert list((await problems_about_data(world)).values()) == [what]
    assert (await world.shoal("deploy", "--service=web")).status == 0
    assert list((await problems_about_data(world)).values()) == [what]
    node = world.containers(DB.full_name)[0].host.name
    assert (await world.shoal("volume", "adopt", DB.full_name, node)).status == 0
    assert not await problems_about_data(world)


@case
async def the_volume_that_was_left_stays_behind_and_can_be_removed(user):
    world = user.world
    await _upgrade(user)
    first = world.containers(DB.full_name)[0].host
    await world.sleep(70)
    assert (await world.shoal("volume", "move", DB.full_name)).status == 0
    await world.sleep(70)
    assert [host for host in world.hosts.values() if "shop_data" in host.volume_names()] == [first]
    await world.docker("volume", "prune", "--all", "--force", host=first)
    assert await _all_problems(world) == []
    assert "pass --yes" in (await world.shoal_without_terminal("volume", "rm", "shop_data")).output
    assert "shop_data" in first.volume_names()
    command = await world.shoal("volume", "rm", "shop_data", "--yes")
    assert command.status == 0, command.output
    await world.sleep(70)
    assert await _all_problems(world) == []


@case
async def a_failed_change_of_volume_returns_without_a_fault(user):
    await _deploy(user, DB)
    for options in ([], ["--atomic"]):
        crashing = replace(UPGRADED, build=2, broken=True)
        output = await _deploy(user, crashing, options=["--allow-empty-volumes", *options], status=1)
        await user.world.sleep(30)
        assert _volumes(user.world) == ["shop_data"], output
        problems = await problems_about_data(user.world)
        assert not problems, problems
        assert "lacks what was written since" in await _deploy(user, UPGRADED, status=1)
        await _deploy(user, DB)


@case
async def a_failed_rename_to_a_new_volume_leaves_the_data_with_the_old_service(user):
    crashing = replace(UPGRADED, name="pg", build=2, broken=True)
    for options in (["--atomic"], []):
        await _deploy(user, DB, options=["--prune"])
        await user.world.sleep(70)
        await _deploy(user, crashing, options=["--prune", "--allow-empty-volumes=shop_data17", *options], status=1)
        await user.world.sleep(30)
        assert not await problems_about_data(user.world)
    await _deploy(user, DB, options=["--prune"])
    assert _volumes(user.world) == ["shop_data"]


@case
async def a_new_service_may_take_the_former_name_of_a_renamed_one(user):
    database = replace(DB, moves=False)
    renamed = replace(database, name="pg")
    await _deploy(user, database)
    await _deploy(user, renamed, options=["--prune"])
    await _deploy(user, renamed, replace(database, volume="other", dataset="other"))
    names = {container.service: container.hostname for container in user.world.containers() if container.role == "db"}
    assert names["shop_pg"] == "shop-db-1" != names["shop_db"]


@case
async def consent_ends_with_the_deployment_that_has_failed(user):
    await _upgrade(user)
    await _deploy(user, replace(DB, build=2, broken=True), options=["--allow-empty-volumes=shop_data"], status=1)
    assert "lacks what was written since" in await _deploy(user, DB, status=1)


@case
async def a_restart_of_both_writers_does_not_end_their_fault(user):
    world, worker = user.world, Service("db", "worker", volume="data")
    await world.build(world.default_manager(), worker, PLAIN_IMAGE)
    entry = {"image": PLAIN_IMAGE, "environment": worker.variables(), "volumes": [f"data:{DATA_PATH}"]}
    entry["deploy"] = {"replicas": 1, "labels": {}, "placement": {"constraints": ["node.hostname==m1"]}}
    for name in ("db", "pg"):
        config = json.dumps({"services": {name: entry}})
        await world.docker("stack", "deploy", "--detach", "--compose-file", "-", STACK, stdin=config)
    assert (await world.shoal("restart", "shop_db", "shop_pg")).status == 0
    await world.sleep(30)
    assert any(key.startswith("two-writers/") for key in await problems_about_data(world))


@case
async def a_prune_spares_the_data_of_a_removed_stack(user):
    world = user.world
    await _deploy(user, DB)
    await world.shoal("rm", STACK, "--yes")
    await world.sleep(60)
    for host in world.hosts.values():
        await world.docker("volume", "prune", "--all", "--force", host=host)
    assert not any(host.containers.all for host in world.hosts.values()), "a container would have kept the volume"
    await _deploy(user, DB)
    await world.sleep(30)
    assert (await world.shoal("rm", STACK, "--volumes", "--yes")).status == 0
    await _deploy(user, replace(DB, dataset="new rows"))


async def _new_stack_beside_a_node_that_is_down(user, *services):
    world = user.world
    await world.add_host("w9")
    host = world.hosts["w9"]
    await host.daemon.spawn(host.engine.volumes.ensure("shop_data", "", {}, {}))
    (host.volume_path("shop_data") / ROWS).write_text("an older row\n")
    host.disk.sync_all()
    user.power_off(host)
    await world.sleep(60)
    await _deploy(user, *services)
    assert not await problems_about_data(world)
    await user.end_fault("power w9")
    await world.sleep(60)
    assert any(key.startswith("volume-left/") for key in await problems_about_data(world))


@case
async def a_new_volume_deploys_while_a_node_is_down(user):
    await _new_stack_beside_a_node_that_is_down(user, replace(DB, moves=False))


@case
async def a_new_shared_volume_deploys_while_a_node_is_down(user):
    await _new_stack_beside_a_node_that_is_down(user, *(Service(name, "worker", volume="data") for name in "ab"))


@case
async def a_rename_by_another_client_never_gets_two_writers(user):
    world, database = user.world, replace(DB, exclusive=True, moves=False, node="m1")
    await _deploy(user, database)
    await world.build(world.default_manager(), database, PLAIN_IMAGE)
    placement = {"constraints": ["node.hostname==m1"]}
    entry = {"image": PLAIN_IMAGE, "environment": database.variables(), "volumes": [f"data:{DATA_PATH}"]}
    entry["deploy"] = {"replicas": 1, "labels": database.labels(), "placement": placement}
    config = json.dumps({"services": {"pg": entry}})
    await world.docker("stack", "deploy", "--detach", "--compose-file", "-", STACK, stdin=config)
    await world.sleep(30)
    renamed = replace(database, name="pg")
    assert "shop_db is not in the file, and still writes" in await _deploy(user, renamed, status=1)
    await _deploy(user, renamed, options=["--prune"])
    assert [container.service for container in world.containers() if container.role == "db"] == ["shop_pg"]


async def _stranded_failover(user):
    """Returns the hosts with the data and with the standby copy. The first one is up again."""
    world = user.world
    for name in ("w8", "w9", "w7"):
        await world.add_host(name)
        if name == "w9":
            for manager in ("m1", "m2", "m3"):
                await world.docker("node", "update", "--availability", "drain", manager)
            await _deploy(user, DB)
            await world.sleep(70)
    source = world.containers(DB.full_name)[0].host
    target = world.hosts["w9" if source.name == "w8" else "w8"]
    user.power_off(source)
    await world.sleep(40)
    user.power_off(target)
    failover = world.user.spawn(world.shoal("volume", "failover", DB.full_name))
    await world.sleep(40)
    await user.end_fault(f"power {source.name}")
    await world.sleep(20)
    assert "The failover of shop_data cannot finish" in await _all_problems(world)
    return source, target, failover


async def _supersede(user, *words):
    world = user.world
    source, target, failover = await _stranded_failover(user)
    command = await world.shoal("volume", words[0], DB.full_name, words[1] if len(words) > 1 else source.name)
    assert command.status == 0, command.output
    assert "another command has replaced it" in (await failover).output
    await user.end_fault(f"power {target.name}")
    await world.sleep(90)
    assert [container.host.name for container in world.containers(DB.full_name)] == [[source.name, *words[1:]][-1]]
    assert "shop_data" not in target.volume_names()


@case
async def an_adoption_supersedes_a_failover_whose_target_has_died(user):
    await _supersede(user, "adopt")


@case
async def a_move_supersedes_a_failover_whose_target_has_died(user):
    await _supersede(user, "move", "w7")


async def _lose_node_of_database(user):
    world, database = user.world, replace(DB, moves=False)
    await world.add_host("w9")
    await _deploy(user, replace(database, node="w9"))
    await _deploy(user, database)
    await world.sleep(20)
    world.hosts["w9"].power_off()
    user.lose_disk(world.hosts["w9"])
    user.disturb()
    await world.sleep(40)
    return database


@case
async def a_service_with_a_lost_node_can_stop_but_does_not_return_empty(user):
    world = user.world
    database = await _lose_node_of_database(user)
    user.scaled = True  # a service that was stopped on purpose needs no alert
    command = await world.shoal("scale", "shop_db=0", "--timeout=30")
    assert command.status == 0, command.output
    assert "a node that is down" in command.output
    await world.docker("node", "rm", "--force", "w9")
    await world.sleep(20)
    await world.docker("service", "rm", DB.full_name)
    await world.add_host("w9")
    await world.sleep(70)
    assert "shop_data was on a node that has left the swarm" in await _deploy(user, database, status=1)
    await _deploy(user, database, options=["--allow-empty-volumes=shop_data"])
    assert _volumes(world) == ["shop_data"]


if __name__ == "__main__":
    sys.exit(play_troubled_case(CASES[sys.argv[1]], SEED))
