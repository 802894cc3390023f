"""Faults that no step repairs, and what the owner of a site does meanwhile.

The site gets the shape of a production file first: it depends on a cache that it can do without, and its database needs
a recovery after a crash.
"""

from dataclasses import replace
from functools import partial

from tests.simulation.system import availability, behaviors
from tests.simulation.system.availability import GUARANTEE
from tests.simulation.system.datasteps import is_sound
from tests.simulation.system.faults import fault
from tests.simulation.system.project import Service

SINCE = 15000
CACHE = Service("cache", "worker", volume="cachedata")
ALL_SLOTS = tuple(str(slot) for slot in range(1, 10))
NOTICED_S = 30
"""The managers have noticed a lost host after this time."""


@fault(2, since=SINCE)
async def lasting_fault(user, rng):
    if user.lasting_faults or user.second_client is not None or not await _deploy_production_shape(user, rng):
        return
    user.replayable = False
    begin = rng.choice([break_cache, break_cache, lose_host_of_cache, lose_any_host, lose_outside_service, fill_disk])
    begin(user, rng)
    user.lasting_faults.update(user.faults)
    await user.world.sleep(rng.choice([NOTICED_S, 140]))
    for action in rng.sample([crash_service, deploy_fix, drain_host, reboot_host, cut_all_power], rng.randint(2, 3)):
        await action(user, rng)
        await availability.check(user, f"after {action.__name__}")


async def _deploy_production_shape(user, rng):
    """Returns whether all is well."""
    world = user.world
    if not await is_sound(user) or any(service.canary or service.name == CACHE.name for service in _services(user)):
        return False
    databases = tuple(service.name for service in world.project.with_role("db"))
    services = [CACHE]
    for service in _services(user):
        if service.role == "db":
            services.append(replace(service, starts=behaviors.RECOVERS))
        elif service.role == "web" and not service.volume and rng.random() < 0.4:
            services.append(replace(service, depends_on=(CACHE.name,), replicas=len(world.hosts), max_per_node=1))
        else:
            services.append(replace(service, depends_on=(CACHE.name, *databases)))
    world.project = replace(world.project, services=tuple(services))
    world.note("# edit the file: add a cache, depends_on, and health checks of databases")
    await user.deploy("--prune")
    return await is_sound(user)


def _services(user):
    return user.world.project.services


# --- the faults -------------------------------------------------------------------------------------------------------


def break_cache(user, rng=None):
    world, name = user.world, CACHE.full_name
    repair = partial(world.crashing_slots.update, {name: ()})
    user.begin_fault("cache", "# the cache has a corrupt file, and exits at each start", "# it is repaired", repair)
    world.crashing_slots[name] = ALL_SLOTS
    for container in world.containers(name):
        container.host.containers.end(container, 1)


def lose_host_of_cache(user, rng=None):
    user.power_off(user.world.containers(CACHE.full_name)[0].host)


def lose_any_host(user, rng):
    user.power_off(rng.choice(list(user.world.hosts.values())))


def lose_outside_service(user, rng):
    """Both the backup server and a receiver of alerts."""
    repository, receiver = user.world.repository, rng.choice(user.world.receivers.all)
    repair = partial(setattr, repository, "reachable", True)
    user.begin_fault("repository", "# the backup server goes down", "# the backup server is back", repair)
    repair = partial(setattr, receiver, "down", False)
    user.begin_fault("receiver", f"# the receiver {receiver.name} responds with 503", "# it is back", repair)
    repository.reachable = False
    receiver.down = True


def fill_disk(user, rng):
    """Of a host that neither builds nor has data, which could then get no new image."""
    world = user.world
    busy = {user.built_on, *(container.host for container in world.containers() if container.mounts)}
    host = rng.choice([host for host in world.hosts.values() if host not in busy] or [None])
    if host is not None:
        repair = partial(setattr, host, "no_room_for_images", False)
        user.begin_fault("full disk", f"# the disk of {host.name} has no room for images", "# it has room", repair)
        host.no_room_for_images = True


# --- what happens meanwhile -------------------------------------------------------------------------------------------


async def crash_service(user, rng):
    service = rng.choice(user.world.project.with_role("web", "web", "worker", "db"))
    for container in user.world.containers(service.full_name):
        user.world.kill(container)


async def deploy_fix(user, rng):
    """A healthy version of the site deploys, and stays. So does an unchanged file."""
    world, web = user.world, user.world.project.with_role("web")[0]
    if not availability.is_serving(world, web.full_name):
        return  # its data is on the lost host
    world.project = world.project.with_changed(web, setting=rng.randrange(1000, 2000))
    world.note(f"# edit {web.name}: a fix")
    # Another manager would build all images again, and so also change the broken service.
    options = rng.choice([[], ["--atomic"]])
    if user.built_on not in world.working_managers():
        options += ["--no-deps", "--service", web.name]
    host = user.built_on if user.built_on in world.working_managers() else None
    command = await user.deploy(*options, "--timeout=300", host=host)
    user.require(command.status == 0, GUARANTEE, f"a healthy fix has failed:\n{command.output}")
    setting = str(world.project.named(web.name).setting)
    settings = [container.env.get("SETTING") for container in world.containers(web.full_name) if container.serving]
    user.require(setting in settings, GUARANTEE, f"the fix {setting} was deployed, but {settings} serve")
    user.deployed = None  # the broken part is not as the file says


async def drain_host(user, rng):
    host = _host_of_site(user, rng)
    if host is not None and not user.drained:
        user.drained = host.name
        await user.world.docker("node", "update", "--availability", "drain", host.name)
        await user.world.sleep(NOTICED_S)
        await availability.check(user, f"after the drain of {host.name}")
        await user.world.docker("node", "update", "--availability", "active", host.name)
        user.drained = None
        await user.world.sleep(10)


async def reboot_host(user, rng):
    if (host := _host_of_site(user, rng)) is not None:
        user.power_off(host)
        await user.world.sleep(rng.choice([5, 40]))
        await user.end_passing_faults()


async def cut_all_power(user, rng):
    for host in user.world.hosts.values():
        if host.powered:
            user.power_off(host)
    await user.world.sleep(20)
    await user.end_passing_faults()


def _host_of_site(user, rng):
    return rng.choice([container.host for container in user.world.containers() if container.role == "web"] or [None])
