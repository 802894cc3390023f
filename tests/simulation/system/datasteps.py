"""Steps that change or share data, and the checker for the opposite error: a harmless step is refused, waits, or
raises a fault."""

import contextlib
import json
import re
from dataclasses import replace

from tests.simulation.system.containers import DATA_PATH
from tests.simulation.system.project import ANONYMOUS, EXTERNAL, STACK, Service
from tests.simulation.system.steps import PLAIN_IMAGE, step
from tests.simulation.system.user import TIMEOUT

SINCE = 13000
HARMLESS = "harmless steps pass"
ABOUT_DATA = ("two-writers/", "volume-changed/", "volume-left/", "volume-lost/")


async def problems_about_data(world):
    reports = await world.inspect("/swarm/status") or ()
    problems = [problem for report in reports for problem in report["Problems"]]
    return {problem["Key"]: problem["What"] for problem in problems if problem["Key"].startswith(ABOUT_DATA)}


async def is_sound(user):
    """Whether the file is deployed and all is well, so that nothing else can explain a refusal or a fault."""
    world = user.world
    if user.deployed != world.project or user.drained or user.lost_volumes or not await user.is_steady():
        return False
    reports = await world.inspect("/swarm/status")
    if reports is None or any(service.broken or service.hangs for service in world.project.services):
        return False
    return not any(report["Waiting"] for report in reports) and not await problems_about_data(world)


@contextlib.asynccontextmanager
async def harmless(user, what):
    """Each command succeeds, no task waits afterwards, and no problem about data opens."""
    world, was_sound = user.world, await is_sound(user)
    first = len(world.transcript)
    yield
    if not was_sound or not await world.until_quiet() or not user.is_calm():
        return
    for entry in world.transcript[first:]:
        user.require(not entry.status, HARMLESS, f"{what} has failed:\n{entry.output}")
    for report in await world.inspect("/swarm/status") or ():
        reasons = [task["Reason"] for task in report["Waiting"] if report["Schedule"] is None]
        user.require(not reasons, HARMLESS, f"after {what}, {report['Name']} waits: {reasons}")
    problems = await problems_about_data(world)
    user.require(not problems, HARMLESS, f"{what} has opened a problem: {list(problems.values())}")


def _edit(world, text, *services):
    world.project = replace(world.project, services=services)
    world.note(f"# edit the file: {text}")


async def _running_database(user, rng):
    """One with a named volume of the stack, and one replica. None unless all is well."""
    databases = [found for found in user.world.project.with_role("db") if found.volume != ANONYMOUS]
    databases = [found for found in databases if not found.volume.startswith(EXTERNAL)]
    if not databases or user.has_switched_databases or not await is_sound(user):
        return None
    service = rng.choice(databases)
    stored = await user.world.inspect(f"/services/{service.full_name}")
    return service if stored is not None and stored["Spec"]["Mode"]["Replicated"]["Replicas"] == 1 else None


@step(3, since=SINCE)
async def deploy_unchanged_file(user, rng):
    async with harmless(user, "an unchanged file"):
        await user.deploy()


@step(2, since=SINCE)
async def toggle_time_zone(user, rng):
    world = user.world
    async with harmless(user, "a mount of the time zone"):
        services = [replace(service, has_time_zone=rng.random() < 0.7) for service in world.project.services]
        _edit(world, "some services mount /etc/localtime", *services)
        await user.deploy()


@step(3, since=SINCE)
async def share_uploads(user, rng):
    """Two workers get one new volume or directory, and one of them is scaled."""
    world, number = user.world, rng.randrange(1000)
    volume = rng.choice([f"files{number}", f"/srv/files{number}"])
    pair = [Service(f"{name}{number}", "worker", volume=volume, shares_volumes=True) for name in ("app", "resize")]
    async with harmless(user, "the sharing of uploads"):
        for added in rng.choice([[pair], [pair[:1], pair[1:]]]):
            _edit(
                world,
                f"add {', '.join(service.name for service in added)} on {volume}",
                *world.project.services,
                *added,
            )
            await user.deploy()
        user.scaled = True
        await world.docker("service", "scale", "--detach", f"{rng.choice(pair).full_name}=2")


@step(3, since=SINCE)
async def upgrade_database(user, rng):
    """It changes to a new volume, perhaps under a new name. Then a colleague deploys the older file."""
    world, service, number = user.world, await _running_database(user, rng), rng.randrange(1000)
    if service is None:
        return
    older, volume = world.project, f"data{number}"
    # The rows of the dump are not simulated, so the new volume begins a dataset of its own.
    upgraded = replace(service, name=rng.choice([service.name, f"db{number}"]), volume=volume, dataset=volume)
    async with harmless(user, "a change of volume that the user has named"):
        _edit(world, f"{service.name} becomes {upgraded}", *older.with_changed(service, **vars(upgraded)).services)
        await user.deploy("--prune", f"--allow-empty-volumes={STACK}_{volume}")
    if user.deployed != world.project or not user.is_calm():
        return
    newer, world.project = world.project, older
    world.note("# a colleague has the older file")
    command = await world.shoal("deploy", TIMEOUT, *rng.choice([[], ["--prune"]]))
    user.require(command.status == 1, "data stays", f"the older file was deployed:\n{command.output}")
    world.project = newer


@step(2, since=SINCE)
async def mount_other_volume(user, rng):
    """`docker service update` gives a worker other data, which is a fault until it is undone."""
    world, number = user.world, rng.randrange(1000)
    service = Service(f"cache{number}", "worker", volume=f"cache{number}")
    if not await is_sound(user):
        return
    _edit(world, f"add {service.name}", *world.project.services, service)
    if (await user.deploy()).status != 0:
        return
    user.had_trouble = True
    for volume, is_fault in (("other", True), (f"{STACK}_{service.volume}", False)):
        mount = f"type=volume,src={volume},dst={DATA_PATH}"
        await world.docker("service", "update", "--detach", "--mount-add", mount, service.full_name)
        await world.sleep(20)
        problems = await problems_about_data(world)
        is_reported = any(key.startswith("volume-changed/") for key in problems)
        text = f"with volume {volume}, the problems are {list(problems.values())}"
        user.require(is_reported == is_fault or not user.is_calm(), "data stays" if is_fault else HARMLESS, text)
    user.deployed = None


@step(3, since=SINCE)
async def docker_stack_with_volume(user, rng):
    """Its file shares a volume, which is harmless. A rename leaves the old service, which is a fault."""
    world, stack = user.world, f"plain{rng.randrange(1000)}"
    if not await is_sound(user):
        return
    await world.build(world.default_manager(), Service("api", "worker"), PLAIN_IMAGE)
    labels = rng.choice([{}, {"shoal.volumes": "stay"}, {"shoal.volumes": "move"}])
    placement = {"constraints": [f"node.hostname=={world.default_manager().name}"]}
    entry = {"image": PLAIN_IMAGE, "environment": {"ROLE": "worker"}, "volumes": [f"files:{DATA_PATH}"]}
    entry["deploy"] = {"replicas": 1, "labels": labels, "placement": placement}

    async def deploy(*names):
        config = {"services": dict.fromkeys(names, entry)}
        await world.docker("stack", "deploy", "--detach", "--compose-file", "-", stack, stdin=json.dumps(config))

    async with harmless(user, "sharing in one file of docker stack deploy"):
        await deploy("web")
        await world.sleep(rng.choice([0, 10]))
        await deploy(*rng.sample(["web", "worker"], 2))
    user.had_trouble = True
    await deploy("www", "worker")
    await world.sleep(20)
    problems = await problems_about_data(world)
    is_reported = any(re.match(rf"{stack}_web and {stack}_www both write", what) for what in problems.values())
    user.require(is_reported or not user.is_calm(), "one writer", f"a rename has left only {list(problems.values())}")
    for name in ("web", "www", "worker"):
        await world.docker("service", "rm", f"{stack}_{name}")
