"""Changes while a canary waits. Its failure must take back only its own version."""

from tests.simulation.system.project import SITE
from tests.simulation.system.steps import step

SINCE = 50000


def served_hosts(world, service):
    """The host names under which the first working manager's proxy serves it."""
    routed = (found for found in world.default_manager().networks.routed() if found.name == service.full_name)
    return {host for found in routed for route in found.http.served for host in route.hosts}


def builds_of(world, service):
    return sorted(int(container.env["BUILD"]) for container in world.containers(service.full_name))


async def deploy_change(user, name, **changes):
    """Returns whether the deployment has succeeded."""
    world = user.world
    world.project = world.project.with_changed(world.project.named(name), **changes)
    world.note(f"# edit {name}: {', '.join(f'{key}={value}' for key, value in changes.items())}")
    command = await user.deploy(host=user.built_on if user.built_on in world.working_managers() else None)
    return command.status == 0 and await world.until_quiet()


async def fail_canary(user, service, build):
    """Returns False if no canary runs."""
    world, user.deployed, user.had_trouble = user.world, None, True
    canaries = [found for found in world.containers(service.full_name) if int(found.env["BUILD"]) == build]
    for container in canaries:
        world.kill(container)
    await world.sleep(30)
    return bool(canaries) and await world.until_quiet()


@step(2, since=SINCE)
async def change_during_canary(user, rng):
    world, service = user.world, user.world.project.with_role("web")[0]
    if user.deployed != world.project or service.canary or service.broken or not user.is_calm():
        return
    build, count = rng.randrange(2000, 3000), rng.randint(2, 5)
    host = rng.choice([SITE, f"{SITE},www{rng.randrange(1000)}.example.com"])
    if not await deploy_change(user, service.name, replicas=3, canary=True):
        return
    if not await deploy_change(user, service.name, build=build):
        return
    if not await deploy_change(user, service.name, host=host, replicas=count):
        return
    if await fail_canary(user, service, build) and user.is_calm():
        found = builds_of(world, service), served_hosts(world, service)
        expected = [service.build] * count, set(host.split(","))
        user.require(found == expected, "no side effects", f"a failed canary has left {found}, and not {expected}")
    await deploy_change(user, service.name, build=service.build, host=service.host, canary=False)
