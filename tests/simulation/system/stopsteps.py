"""`shoal stop` and `shoal start`, with other commands and faults between them."""

from tests.simulation.system import faults, steps
from tests.simulation.system.project import STACK
from tests.simulation.system.steps import step
from tests.simulation.system.user import CALM_S, TIMEOUT

SINCE = 90_000
GUARANTEE = "success is true"


async def stop(user, *names):
    """Returns the services that are stopped now. From here on, the observer refuses any container of them."""
    world = user.world
    was_calm, user.deployed = user.is_calm(), None
    existing = {service["Spec"]["Name"] for service in await world.inspect("/services") or ()}
    affected = {name for name in existing if name in names or name.partition("_")[0] in names}
    world.observer.stopping |= affected
    command = await world.shoal("stop", *names, TIMEOUT, "--yes")
    user.had_trouble |= command.status != 0
    if command.status != 0:
        return set()
    if was_calm and user.is_calm():
        for name in affected:
            user.require(not world.containers(name), GUARANTEE, f"{name} was stopped, and still runs")
        world.observer.stopped |= affected
    return affected


async def start(user, *names):
    world = user.world
    world.observer.stopped -= {name for name in world.observer.stopped if name in names or STACK in names}
    command = await world.shoal("start", *names, TIMEOUT)
    user.had_trouble |= command.status != 0
    return command


async def _deploy_new_build(user, rng):
    world = user.world
    service = rng.choice(world.project.services)
    world.project = world.project.with_changed(service, build=rng.randrange(2, 1000), broken=False)
    world.note(f"# edit {service.name}: a new build")
    await world.shoal("deploy", TIMEOUT)


async def _roll_back(user, rng):
    await user.world.shoal("rollback", STACK, TIMEOUT)


async def _update_with_docker(user, rng):
    name = rng.choice(user.world.project.with_role("web", "worker")).full_name
    words = rng.choice([("scale", "--detach", f"{name}={rng.randint(1, 4)}"), ("update", "--detach", "--force", name)])
    user.scaled = True
    await user.world.docker("service", *words)


async def _lose_leader(user, rng):
    if (leader := user.world.leader()) is not None and not user.faults:
        user.power_off(leader)
        await user.world.sleep(rng.choice([10, 40]))


async def _reboot_all(user, rng):
    await user.end_passing_faults()
    for host in [host for host in user.world.hosts.values() if host.powered]:
        user.power_off(host)
    await user.world.sleep(5)
    await user.end_passing_faults()
    await user.world.sleep(CALM_S)


BETWEEN = (
    *(_deploy_new_build, _deploy_new_build, _roll_back, _update_with_docker, _lose_leader, _reboot_all),
    *(steps.toggle_drain, steps.prune, steps.wait, faults.repair),
)


@step(12, since=SINCE)
async def stop_and_start(user, rng):
    world = user.world
    if user.lasting_faults or not user.is_calm():
        return
    if rng.random() < 0.3 and not any(service.broken for service in world.project.services):
        web = world.project.with_role("web")[0]
        world.project = world.project.with_changed(web, setting=rng.randrange(1, 1000))
        world.note(f"# edit {web.name}, so that the stop meets its update")
        await world.shoal("deploy", "--detach")
    some = [service.full_name for service in world.project.services if rng.random() < 0.5]
    await stop(user, *(some if some and rng.random() < 0.6 else [STACK]))
    for action in rng.choices(BETWEEN, k=rng.randint(1, 4)):
        await action(user, rng)
    await user.end_passing_faults()
    await world.sleep(CALM_S)
    command = await start(user, STACK)
    world.observer.stopping = set()
    services = await world.inspect("/services") or ()
    user.require(not any("StoppedAt" in service for service in services), GUARANTEE, "a service is still stopped")
    for spec in [service["Spec"] for service in services] if command.status == 0 else ():
        wanted = spec["Mode"].get("Replicated", {}).get("Replicas", 0)
        running = len(world.containers(spec["Name"]))
        is_own = spec["Name"].startswith(STACK) and "shoal.canary" not in spec["Labels"]
        text = f"{spec['Name']} was started, and runs {running} of {wanted} tasks"
        user.require(running >= wanted or not is_own, GUARANTEE, text)
