"""What the user does. Each step makes its choices with a random generator of its own, so others can be left out."""

import asyncio
import json
from dataclasses import replace

from tests.simulation.system import accidents
from tests.simulation.system.project import ANONYMOUS, EXTERNAL, STACK, Project, Service
from tests.simulation.system.user import TIMEOUT

PLAIN_IMAGE = "plain:1"
STEPS = {}
"""By name: the function, and its weight in the runs that use it."""
FIRST_SEEDS = {}
"""By name: the first seed that may draw it. A new step gets a high one, so each recorded seed keeps its sequence."""


def step(weight, *, since=0):
    def register(function):
        STEPS[function.__name__] = function, weight
        FIRST_SEEDS[function.__name__] = since
        return function

    return register


def first_project(rng):
    uploads = rng.choice(["", "", "uploads"])
    order, parallelism = rng.choice(["", "", "stop-first"]), rng.choice([None, None, 0, 2])
    replicas = rng.choice([None, 2, 3, 5])
    web = Service("web", "web", replicas=replicas, volume=uploads, order=order, parallelism=parallelism)
    services = [replace(web, has_admin=rng.random() < 0.4)]
    if rng.random() < 0.4:
        services.append(Service("worker", "worker", replicas=rng.choice([None, 4]), volume=uploads, has_secret=True))
    if rng.random() < 0.8:
        services.append(_database(rng, "db"))
    if rng.random() < 0.4:
        services.append(Service("tick", "job", overlap=rng.choice(["", "replace"])))
    return Project(tuple(services))


def _database(rng, name):
    if rng.random() < 0.2:
        return Service(name, "db", volume=ANONYMOUS, dataset=name)
    moves, backed_up, exclusive = rng.random() < 0.6, rng.random() < 0.5, rng.random() < 0.15
    return Service(
        name, "db", volume=f"{name}data", dataset=name, moves=moves, backed_up=backed_up, exclusive=exclusive
    )


def _pick(user, rng, *roles):
    """A service of the file; None if it has no such service."""
    return rng.choice(user.world.project.with_role(*roles) or [None])


def _manager(user, rng):
    return rng.choice(user.world.working_managers() or [None])


# --- edits of the Compose file ----------------------------------------------------------------------------------------


async def _edit(user, rng, service, **changes):
    """Most edits are deployed at once."""
    if service is not None:
        user.world.project = user.world.project.with_changed(service, **changes)
        user.world.note(f"# edit {service.name}: {', '.join(f'{name}={value}' for name, value in changes.items())}")
        await _usually_deploy(user, rng)


async def _usually_deploy(user, rng):
    if rng.random() < 0.85:
        await deploy(user, rng)


@step(4)
async def new_build(user, rng):
    await _edit(user, rng, _pick(user, rng, "web", "worker", "db"), build=rng.randrange(2, 1000), broken=False)


@step(2)
async def bad_build(user, rng):
    user.had_trouble = True
    await _edit(user, rng, _pick(user, rng, "web", "worker", "db", "job"), build=rng.randrange(2, 1000), broken=True)


@step(2, since=3000)
async def change_during_bad_update(user, rng):
    """Another command scales or labels a service while its update to a crashing build is under way."""
    world, service = user.world, _pick(user, rng, "web", "worker")
    if user.deployed != world.project or service.broken or service.canary or not user.is_calm():
        return
    if not await world.until_quiet():
        return
    user.deployed, user.had_trouble, name = None, True, service.full_name
    world.project = world.project.with_changed(service, build=rng.randrange(1000, 2000), broken=True)
    world.note(f"# edit {service.name}: a build that crashes")
    async with asyncio.TaskGroup() as group:
        deployment = group.create_task(world.shoal("deploy", "--detach"))
        while not deployment.done() and not await user.has_broken_build(name):
            await asyncio.sleep(0.1)
        await world.sleep(rng.choice([0, 0.1, 0.2]))
        if rng.random() < 0.5:
            await world.docker("service", "scale", "--detach", f"{name}={rng.randint(2, 6)}")
        else:
            await world.docker("service", "update", "--detach", "--label-add", f"team={rng.randrange(1000)}", name)
    await world.sleep(60)
    text = f"after its failed update, {name} still has the build that crashes"
    user.require(not user.is_calm() or not await user.has_broken_build(name), "no side effects", text)


@step(3)
async def change_variable(user, rng):
    await _edit(user, rng, _pick(user, rng, "web", "worker", "db"), setting=rng.randrange(1, 1000))


@step(2)
async def change_label(user, rng):
    await _edit(user, rng, _pick(user, rng, "web", "worker", "db", "job"), note=rng.randrange(1, 1000))


@step(2)
async def change_replicas(user, rng):
    await _edit(user, rng, _pick(user, rng, "web", "worker"), replicas=rng.choice([None, 1, 2, 4, 5, 7]))


@step(3)
async def rename_service(user, rng):
    if service := _pick(user, rng, "db", "db", "web", "worker"):
        await _edit(user, rng, service, name=f"{service.role}{rng.randrange(1000)}")


@step(1)
async def rename_volume(user, rng):
    service = _pick(user, rng, "db")
    if service is not None and service.volume != ANONYMOUS:
        await _edit(user, rng, service, volume=f"data{rng.randrange(1000)}")


@step(1, since=3000)
async def rename_service_and_volume(user, rng):
    service, number = _pick(user, rng, "db"), rng.randrange(1000)
    if service is not None and service.volume != ANONYMOUS:
        await _edit(user, rng, service, name=f"db{number}", volume=f"data{number}")


@step(2, since=3000)
async def rename_with_anonymous_volume(user, rng):
    """As the refusal advises, the new service mounts the volume as an external one. A rollback often follows."""
    world, name = user.world, f"db{rng.randrange(1000)}"
    anonymous = [service for service in world.project.with_role("db") if service.volume == ANONYMOUS]
    if not anonymous:
        anonymous = [Service(f"old{name}", "db", volume=ANONYMOUS, dataset=f"old{name}")]
        world.project = replace(world.project, services=(*world.project.services, *anonymous))
        world.note(f"# edit the file: add old{name}")
        await user.deploy()
    volumes = [container.data_volume for container in world.containers(anonymous[0].full_name) if container.slot == "1"]
    if volumes:
        world.project = world.project.with_changed(anonymous[0], name=name, volume=EXTERNAL + volumes[0])
        world.note(f"# edit {anonymous[0].name}: name={name}, external volume {volumes[0]}")
        await user.deploy("--prune")
        if rng.random() < 0.7:
            await rollback(user, rng)


@step(3, since=6000)
async def switch_to_second_database(user, rng):
    """A second service on the same volume is deployed without replicas. Then one command stops the first and starts the
    second, and the first leaves the file."""
    world, picked = user.world, _pick(user, rng, "db")
    if picked is None or picked.volume == ANONYMOUS:
        return
    others = tuple(service for service in world.project.services if service is not picked)
    # The names decide the order in which a deployment submits services that do not depend on each other.
    old, new = replace(picked, replicas=1), replace(picked, name=f"{rng.choice('az')}db{rng.randrange(1000)}")
    world.project = replace(world.project, services=(*others, old, replace(new, replicas=0)))
    user.has_switched_databases = True
    world.note(f"# edit the file: add {new.name} with 0 replicas, on the volume of {old.name}")
    if (await user.deploy("--prune")).status != 0:
        world.project = replace(world.project, services=(*others, old))
        world.note(f"# edit the file: remove {new.name}")
        return
    new = replace(new, replicas=1)
    counts = [f"{old.full_name}=0", f"{new.full_name}=1"]
    command = rng.choice(["deploy", "deploy --detach", "shoal scale", "docker service scale"])
    user.deployed, user.had_trouble = None, True
    if command == "shoal scale":
        await world.shoal("scale", *rng.sample(counts, 2), TIMEOUT)
    elif command == "docker service scale":
        if (await world.docker("service", "scale", "--detach", counts[0])).status == 0:
            await world.docker("service", "scale", "--detach", counts[1])
    else:
        world.project = replace(world.project, services=(*others, new, replace(old, replicas=0)))
        world.note(f"# edit the file: 0 replicas of {old.name}, and 1 of {new.name}")
        await world.shoal(*command.split(), TIMEOUT)
    await world.sleep(rng.choice([0, 20]))
    if command == "deploy" and rng.random() < 0.5:
        await rollback(user, rng)
    world.project = replace(world.project, services=(*others, new))
    world.note(f"# edit the file: remove {old.name}")
    await user.deploy("--prune")


@step(2, since=7000)
async def give_volume_to_running_service(user, rng):
    """A service that has run without data takes the place of a database."""
    world, picked = user.world, _pick(user, rng, "db")
    if picked is None or picked.volume == ANONYMOUS:
        return
    before, name = world.project, f"db{rng.randrange(1000)}"
    world.project = replace(before, services=(*before.services, Service(name, "worker")))
    world.note(f"# edit the file: add {name} without data")
    await user.deploy()
    world.project = before.with_changed(picked, name=name)
    world.note(f"# edit the file: remove {picked.name}, and give its volume and settings to {name}")
    await user.deploy("--prune")


@step(2, since=8000)
async def hand_volume_over(user, rng):
    """A database's service goes on without data, in a version that may crash, and a new service gets its volume."""
    world, picked = user.world, _pick(user, rng, "db")
    if picked is None or picked.volume == ANONYMOUS:
        return
    before, name = world.project, f"db{rng.randrange(1000)}"
    order, is_broken = rng.choice(["stop-first", "start-first"]), rng.random() < 0.4
    giver = Service(picked.name, "worker", build=rng.randrange(2, 1000), broken=is_broken, order=order)
    after = before.with_changed(picked, name=name)
    world.project = replace(after, services=(*after.services, giver))
    world.note(f"# edit the file: {name} gets the volume and settings of {picked.name}, which becomes {giver}")
    user.deployed, user.had_trouble = None, True
    await world.shoal("deploy", TIMEOUT, *rng.choice([[], ["--detach"], ["--atomic"]]))
    await world.sleep(20)
    world.project = after
    world.note(f"# edit the file: remove {picked.name}")
    await user.deploy("--prune")


@step(2)
async def change_protection_of_data(user, rng):
    service = _pick(user, rng, "db")
    if service is not None and service.volume != ANONYMOUS:
        await _edit(user, rng, service, moves=rng.random() < 0.6, backed_up=rng.random() < 0.5)


@step(3)
async def toggle_admin_page(user, rng):
    service = _pick(user, rng, "web")
    await _edit(user, rng, service, has_admin=not service.has_admin)


@step(1)
async def toggle_canary(user, rng):
    service = _pick(user, rng, "web")
    await _edit(user, rng, service, canary=not service.canary)


@step(2)
async def toggle_hanging_job(user, rng):
    if service := _pick(user, rng, "job"):
        user.had_trouble = True
        await _edit(user, rng, service, hangs=not service.hangs)
        await user.world.sleep(rng.choice([0, 340]))


@step(2)
async def change_secret(user, rng):
    name = rng.choice(["token", "password"])
    user.world.project = replace(user.world.project, **{name: rng.randrange(2, 1000)})
    user.world.note(f"# edit the {name}")
    await _usually_deploy(user, rng)


@step(2)
async def add_or_remove_service(user, rng):
    """A removed service may come back, as after a `git revert`."""
    project, service = user.world.project, _pick(user, rng, "worker", "db", "job")
    if service is not None and rng.random() < 0.5:
        services, text = tuple(other for other in project.services if other is not service), "remove"
        user.removed.append(service)
    else:
        service = user.removed.pop() if user.removed else _database(rng, f"db{rng.randrange(1000)}")
        services, text = (*project.services, service), "add"
    user.world.project = replace(project, services=services)
    user.world.note(f"# edit the file: {text} {service.name}")
    await _usually_deploy(user, rng)


# --- commands ---------------------------------------------------------------------------------------------------------


@step(3)
async def deploy(user, rng):
    options = [option for option, share in (("--prune", 0.7), ("--atomic", 0.15)) if rng.random() < share]
    host, accident = _manager(user, rng), accidents.draw(user, rng)
    # Mostly through the same manager as before: any other one builds all images anew, and so replaces all tasks.
    if user.built_on in user.world.working_managers() and rng.random() < 0.8:
        host = user.built_on
    await user.deploy(*options, host=host, accident=accident)


@step(4)
async def rollback(user, rng):
    await user.rollback(host=_manager(user, rng), accident=accidents.draw(user, rng))


@step(1)
async def promote(user, rng):
    await user.world.shoal("promote", _pick(user, rng, "web").full_name)


@step(4)
async def docker_scale(user, rng):
    service = _pick(user, rng, "web", "worker", "db")
    count = rng.choice([1, 2]) if service.role == "db" else rng.randint(1, 8)
    writers = {found.service for found in user.world.containers() if found.env.get("DATASET") == service.dataset}
    if writers - {service.full_name} and user.has_switched_databases:
        return  # as in Docker, that would start a second server
    async with user.without_side_effects("docker service scale", resized=service.full_name), user.spreading():
        user.scaled = True
        user.had_trouble |= service.role == "db"
        await user.world.docker(
            "service", "scale", "--detach", f"{service.full_name}={count}", host=_manager(user, rng)
        )
        await user.world.until_quiet()


@step(2, since=5000)
async def shoal_scale(user, rng):
    service, count = _pick(user, rng, "web", "worker"), rng.randint(1, 8)
    async with user.without_side_effects("shoal scale", resized=service.full_name), user.spreading():
        user.scaled = True
        await user.scale(service, count, host=_manager(user, rng))


@step(2, since=5000)
async def shoal_restart(user, rng):
    service = _pick(user, rng, "web", "worker", "db")
    async with user.without_side_effects("shoal restart", replaced=service.full_name), user.spreading():
        await user.restart(service, host=_manager(user, rng))


@step(2)
async def docker_label(user, rng):
    name = _pick(user, rng, "web", "worker", "db").full_name
    async with user.without_side_effects("a new label"):
        label = f"team={rng.randrange(1000)}"
        await user.world.docker("service", "update", "--detach", "--label-add", label, name, host=_manager(user, rng))


@step(2)
async def docker_restart(user, rng):
    name = _pick(user, rng, "web", "worker", "db").full_name
    async with user.without_side_effects("docker service update --force", replaced=name), user.spreading():
        await user.world.docker("service", "update", "--detach", "--force", name, host=_manager(user, rng))
        await user.world.until_quiet()


@step(2)
async def docker_stack_deploy(user, rng):
    world, before = user.world, user.plain_service
    if not user.is_calm():
        return
    service = before or Service("api", "worker", replicas=2)
    if before is None:
        await world.build(world.default_manager(), service, PLAIN_IMAGE)
    change = rng.choice([{}, {"note": rng.randrange(1000)}, {"replicas": rng.randint(1, 7)}, {"setting": rng.random()}])
    service = user.plain_service = replace(service, **change)
    deploy = {"replicas": service.replicas, "labels": service.labels()}
    config = {"services": {"api": {"image": PLAIN_IMAGE, "environment": service.variables(), "deploy": deploy}}}
    replaced = "plain_api" if "setting" in change else ""
    async with (
        user.without_side_effects("docker stack deploy", replaced=replaced, resized="plain_api"),
        user.spreading(),
    ):
        await world.docker("stack", "deploy", "--detach", "--compose-file", "-", "plain", stdin=json.dumps(config))
        await world.until_quiet()


@step(1)
async def docker_rollback(user, rng):
    user.deployed, user.had_trouble = None, True
    await user.world.docker("service", "rollback", "--detach", _pick(user, rng, "web", "worker").full_name)


@step(1)
async def docker_remove(user, rng):
    if service := _pick(user, rng, "worker", "db"):
        user.deployed = None
        await user.world.docker("service", "rm", service.full_name)
        await _usually_deploy(user, rng)


@step(1)
async def prune(user, rng):
    kind = rng.choice(["volume", "image"])
    async with user.without_side_effects(f"docker {kind} prune"), user.removing_unused_volumes():
        for host in list(user.world.hosts.values()):
            await user.world.docker(kind, "prune", "--all", "--force", host=host)


@step(2)
async def toggle_drain(user, rng):
    """At most one node at a time, and mostly one that has a database."""
    databases = [container.host.name for container in user.world.containers() if container.role == "db"]
    name = user.drained or rng.choice([*databases, rng.choice(sorted(user.world.hosts))])
    availability = "active" if user.drained else "drain"
    if (await user.world.docker("node", "update", "--availability", availability, name)).status == 0:
        user.drained = None if user.drained else name
    user.disturb()


async def _database_with(user, rng, **labels):
    """A database with a named volume. If it lacks the labels that a command needs, they are deployed first."""
    service = _pick(user, rng, "db")
    if service is None or service.volume == ANONYMOUS:
        return None
    if service != replace(service, **labels):
        await _edit(user, rng, service, **labels)
        await user.world.sleep(10)
    return replace(service, **labels)


@step(2)
async def move_volume(user, rng):
    if user.is_calm() and (service := await _database_with(user, rng, moves=True)):
        command = await user.world.shoal("volume", "move", service.full_name, host=_manager(user, rng))
        await user.check_runs(command, service, r" to (\w+)")


@step(3)
async def failover(user, rng):
    """Of a database whose host has failed, or else for practice."""
    world, service = user.world, await _database_with(user, rng, moves=True)
    if service is None:
        return
    hosts = [container.host for container in world.containers(service.full_name)]
    if hosts and not user.faults and rng.random() < 0.6:
        user.power_off(hosts[0])
        await world.sleep(rng.choice([5, 30]))
    force = ["--force"] if world.containers(service.full_name) else []
    command = await user.return_to_older_data(service, "failover", *force)
    await user.check_runs(command, service, r" on (\w+)\. ")


@step(2)
async def back_up(user, rng):
    if service := await _database_with(user, rng, backed_up=True):
        await user.back_up(service)


@step(1)
async def restore(user, rng):
    if service := await _database_with(user, rng, backed_up=True):
        if rng.random() < 0.7:
            await user.back_up(service)
        command = await user.return_to_older_data(service, "restore", "--replace")
        await user.check_runs(command, service, r" on (\w+) as ")


@step(1)
async def add_worker(user, rng):
    name = f"w{len(user.world.workers()) + 1}"
    if user.is_calm():
        user.world.note(f"# {name} joins")
        user.replayable = False
        await user.world.add_host(name)


@step(1)
async def replace_worker(user, rng):
    """Its disk is lost, and a new host gets its name."""
    world, name = user.world, rng.choice(user.world.workers() or [None])
    if name is not None and user.is_calm() and user.drained != name:
        user.replayable = False
        world.note(f"script/lab kill --host {name}")
        world.hosts[name].power_off()
        user.lose_disk(world.hosts[name])
        user.disturb()
        await world.sleep(rng.choice([5, 40]))
        await world.docker("node", "rm", "--force", name)
        world.note(f"# a new host joins as {name}")
        await world.add_host(name)
        user.disturb()


@step(1)
async def wireguard(user, rng):
    if user.is_calm():
        user.replayable = False
        await user.world.shoal("wireguard", rng.choice(["on", "on", "off"]))


@step(3)
async def wait(user, rng):
    await user.world.sleep(rng.choice([5, 20, 50, 70, 140]))


async def set_up(user, rng):
    """What the owner of a new swarm does first."""
    world = user.world
    for receiver in world.receivers.all:
        await world.shoal("alerts", "add", receiver.name, receiver.url, f"--type={receiver.type}")
    await world.docker("secret", "create", "backup", "-", stdin="RESTIC_PASSWORD=password")
    world.project = first_project(rng)
    await world.docker("secret", "create", f"{STACK}_admins", "-", stdin=world.project.users())
    command = await user.deploy()
    user.require(command.status == 0, "convergence", f"the first deployment has failed:\n{command.output}")
