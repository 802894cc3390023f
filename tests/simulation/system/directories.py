"""Services with data that change their node, are restarted, or are removed.

`python -m tests.simulation.system.directories CASE` plays one case, in a process of its own, and prints the violations
that the checkers have found.
"""

import shutil
import sys

from tests.simulation.system import dockercli
from tests.simulation.system.cases import play_troubled_case
from tests.simulation.system.client import Command
from tests.simulation.system.project import EXTERNAL, Project, Service

ROWS_PATH, UPLOADS = "/srv/rows", "/srv/uploads"
NAME = "shop_store"
SEED = 2
"""It gives three managers, and a site without any data."""
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def _deploy(user, *options, status=0, **settings):
    """Deploys the service `store` with these settings, beside the site. Returns the command's output."""
    world, store = user.world, Service("store", **{"role": "db", "dataset": "store"} | settings)
    world.project = Project((world.project.named("web"), store))
    command = await user.deploy("--prune", *options)
    assert command.status == status, command.output
    return command.output


def _copy(world, path, source, target):
    shutil.copytree(world.hosts[source].volume_path(path), world.hosts[target].volume_path(path), dirs_exist_ok=True)


def _upload(world, host):
    (world.hosts[host].volume_path(UPLOADS) / "photo").write_text("photo")


async def _runs_on(world):
    await world.sleep(40)
    return [(container.host.name, container.env["BUILD"]) for container in world.containers(NAME)]


async def _stop_and_copy(user):
    """As the manual advises."""
    world = user.world
    await _deploy(user, volume=ROWS_PATH, node="m1")
    await world.docker("service", "scale", "--detach", f"{NAME}=0")
    await world.sleep(10)
    _copy(world, ROWS_PATH, "m1", "m2")
    user.scaled = True


@case
async def scaled_to_0_and_deployed_with_a_count(user):
    await _stop_and_copy(user)
    await _deploy(user, volume=ROWS_PATH, node="m2", replicas=1)
    assert await _runs_on(user.world) == [("m2", "1")]


async def _gets_existing_volume(user, **settings):
    """The service runs without data on another node than that of the volume."""
    world = user.world
    await _deploy(user, volume="data", node="m1")
    await world.docker("service", "rm", NAME)
    await _deploy(user, "--allow-empty-volumes", role="worker", node="m2")
    await _deploy(user, volume="data", **settings)
    assert await _runs_on(world) == [("m1", "1")]


@case
async def a_service_without_data_gets_a_volume(user):
    await _gets_existing_volume(user)


@case
async def a_service_without_data_gets_a_volume_that_moves(user):
    await _gets_existing_volume(user, moves=True)


@case
async def a_service_without_data_gets_a_volume_and_its_node(user):
    await _gets_existing_volume(user, node="m1")


@case
async def a_service_gets_back_a_volume_that_it_had_dropped(user):
    await _deploy(user, volume="data", node="m1")
    await _deploy(user, "--allow-empty-volumes", role="worker", node="m2")
    await _deploy(user, volume="data")
    assert await _runs_on(user.world) == [("m1", "1")]


@case
async def a_service_at_0_gets_back_a_volume(user):
    await _deploy(user, volume="data", node="m1")
    await _deploy(user, "--allow-empty-volumes", role="worker", node="m2")
    await _deploy(user, role="worker", node="m2", replicas=0)
    await user.world.sleep(60)
    await _deploy(user, volume="data", replicas=1)
    assert await _runs_on(user.world) == [("m1", "1")]


@case
async def a_running_service_and_a_new_one_get_one_volume(user):
    world = user.world
    await _deploy(user, role="worker", replicas=2)
    store = Service("store", "worker", volume="uploads", replicas=2)
    world.project = Project((world.project.named("web"), store, Service("mail", "worker", volume="uploads")))
    assert (await user.deploy()).status == 0
    assert len({container.host.name for container in world.containers() if container.data_volume}) == 1


@case
async def renamed_and_moved(user):
    """The refusal's advice works."""
    await _deploy(user, volume="data", moves=True, node="m1")
    world = user.world
    world.project = world.project.with_changed(world.project.named("store"), name="pg", node="m2")
    assert "deploy it on that node first" in (await user.deploy("--prune")).output
    for node in ("m1", "m2"):
        world.project = world.project.with_changed(world.project.named("pg"), node=node)
        command = await user.deploy("--prune")
        assert command.status == 0, command.output
    await world.sleep(40)
    assert [container.host.name for container in world.containers("shop_pg")] == ["m2"]


@case
async def scaled_to_0_and_scaled_up_by_hand(user):
    world = user.world
    await _stop_and_copy(user)
    world.project = world.project.with_changed(world.project.named("store"), node="m2")
    command = await world.shoal("deploy")
    assert command.status == 0, command.output
    await world.docker("service", "scale", "--detach", f"{NAME}=1")
    assert await _runs_on(world) == [("m2", "1")]


async def _change_node(user, *options, **settings):
    await _deploy(user, role="worker", uploads=UPLOADS, node="m1")
    _upload(user.world, "m1")
    _copy(user.world, UPLOADS, "m1", "m2")
    await _deploy(user, *options, role="worker", uploads=UPLOADS, node="m2", build=2, **settings)


@case
async def bad_build_on_the_new_node(user):
    await _change_node(user, broken=True, status=1)
    assert await _runs_on(user.world) == [("m2", "1")]


@case
async def atomic_bad_build_on_the_new_node(user):
    await _change_node(user, "--atomic", broken=True, status=1)
    assert await _runs_on(user.world) == [("m2", "1")]


@case
async def rollback_stays_on_the_new_node(user):
    await _change_node(user)
    command = await user.rollback()
    assert command.status == 0, command.output
    assert await _runs_on(user.world) == [("m2", "1")]


@case
async def docker_rollback_stays_on_the_new_node(user):
    await _change_node(user)
    await user.world.docker("service", "rollback", "--detach", NAME)
    assert await _runs_on(user.world) == [("m2", "1")]


@case
async def second_replica_waits_for_a_lost_directory(user):
    world, settings = user.world, {"role": "worker", "uploads": UPLOADS, "node": "w9", "replicas": 2}
    await world.add_host("w9")
    await _deploy(user, **settings)
    _upload(world, "w9")
    world.hosts["w9"].power_off()
    user.disturb()
    await world.sleep(40)
    await world.docker("node", "rm", "--force", "w9")
    await world.add_host("w9")
    assert await _runs_on(world) == []
    assert "was on a node that has left" in await _deploy(user, status=1, **settings)
    await _deploy(user, "--allow-empty-volumes", **settings)
    assert await _runs_on(world) == [("w9", "1"), ("w9", "1")]


@case
async def move_without_a_copy_of_the_directory(user):
    settings = {"volume": "data", "uploads": UPLOADS}
    await _deploy(user, node="m1", **settings)
    _upload(user.world, "m1")
    assert "without the files in its directories" in await _deploy(user, node="m2", moves=True, status=1, **settings)
    _copy(user.world, UPLOADS, "m1", "m2")
    await _deploy(user, node="m2", moves=True, **settings)
    assert await _runs_on(user.world) == [("m2", "1")]


@case
async def failover_without_a_copy_of_the_directory(user):
    world = user.world
    await _deploy(user, volume="data", uploads=UPLOADS, moves=True)
    await world.sleep(90)
    [container] = world.containers(NAME)
    _upload(world, container.host.name)
    user.power_off(container.host)
    await world.sleep(40)
    command = await user.return_to_older_data(world.project.named("store"), "failover")
    assert command.status == 1
    assert f"had the directory {UPLOADS}" in command.output


@case
async def constraint_that_no_node_meets(user):
    await _deploy(user, volume="data", node="m1")
    output = await _deploy(user, "--allow-empty-volumes", volume="data", node="m7", status=1)
    assert "no node meets its placement constraints" in output
    assert await _runs_on(user.world) == [("m1", "1")]


async def _is_kept_by_removals(world):
    await world.shoal("rm", "shop", "--volumes", "--yes", "--timeout=60")
    return "shop_data" in world.hosts["m1"].volume_names()


@case
async def removal_keeps_a_volume_that_became_external(user):
    await _deploy(user, volume="data", node="m1")
    await _deploy(user, volume=f"{EXTERNAL}shop_data", node="m1")
    user.deployed = None
    assert await _is_kept_by_removals(user.world)
    await _deploy_site_again(user)


@case
async def removal_keeps_a_volume_of_a_service_that_has_not_started(user):
    world = user.world
    await _deploy(user, volume="data", node="m1")
    container = {"Image": "report", "Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}
    spec = {"Name": "report", "Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {"ContainerSpec": container}}

    def create():
        with dockercli.connect() as client:
            client.request("POST", "/services/create", spec)

    await Command(world.default_manager()).run(world.laptop, create)
    user.deployed = None
    assert await _is_kept_by_removals(world)
    assert (await world.shoal("volume", "rm", "shop_data", "--yes")).status == 1
    await world.docker("service", "rm", "report")
    assert not await _is_kept_by_removals(world)
    await _deploy_site_again(user)


@case
async def restart_ends_when_a_deployment_replaces_it(user):
    world = user.world
    await _deploy(user, volume="data")
    restart = world.user.spawn(world.shoal("restart", NAME))
    await world.sleep(1)
    await _deploy(user, volume="data", build=2)
    assert restart.done()
    assert "another command has changed it" in restart.result().output


async def _deploy_site_again(user):
    """The checkers expect the site to return."""
    user.world.project = Project((user.world.project.named("web"),))
    await user.deploy()


if __name__ == "__main__":
    sys.exit(play_troubled_case(CASES[sys.argv[1]], SEED))
