"""Random sequences for a replicated service. Any command may be refused; `membercluster.py` checks what happens."""

import contextlib
import math
import re
from dataclasses import replace

from api.errors import Conflict
from tests.simulation.system import behaviors
from tests.simulation.system.membercluster import Cluster
from tests.simulation.system.project import PER_SLOT, STACK, Project, Service
from tests.simulation.system.steps import STEPS, step
from tests.simulation.system.world import MANAGERS

SINCE = 30000
VOLUMES_SINCE = 60000
WORKERS = ("w1", "w2", "w3", "w4")
TIMEOUT = "--timeout=30"
SETTLE_S = 45
"""Within this time, the managers notice a lost host, and record that the other members serve without it."""
_WAY_ON = re.compile(r"run shoal (volume adopt \S+ \S+ --slot \d+)")
_CONSENT = re.compile("goes on with the (outdated|adopted) data|Writes that only lost members had")
_first_seeds = {}
"""By the name of a step."""


def is_drawn(seed):
    """These seeds have only the steps of this module, because the others expect a single database."""
    return seed >= SINCE and seed % 5 == 0


def draw(seed, rng):
    names = [name for name, since in _first_seeds.items() if seed >= since]
    chosen = rng.choices(names, [STEPS[name][1] for name in names], k=rng.randint(6, 14))
    return [(name, rng.randrange(1 << 30)) for name in (start_members.__name__, *chosen)]


def member_step(weight, since=SINCE):
    def register(function):
        async def take(user, rng):
            if user.cluster is not None:  # a shortened sequence may lack its first step
                await function(user, user.cluster, rng)
                await _settle(user)

        take.__name__ = function.__name__
        _first_seeds[function.__name__] = since
        step(weight, since=math.inf)(take)
        return function

    return register


@step(0, since=math.inf)
async def start_members(user, rng):
    world = user.world
    await world.shoal("rm", STACK, "--yes", "--volumes")
    user.deployed, user.had_trouble, user.replayable = None, True, False
    for name in WORKERS:
        if name not in world.hosts:
            await world.add_host(name)
    for name in MANAGERS:
        await world.docker("node", "update", "--availability", "pause", name)
    service = Service("db", "member", replicated=True, starts=behaviors.QUICKLY, backed_up=rng.random() < 0.5)
    service = replace(service, replicas=rng.choice([2, 3, 3]), volume=rng.choice(["data", PER_SLOT]), works_alone=True)
    user.cluster = Cluster(world, service)
    command = await _deploy(user.cluster)
    assert command.status == 0, command.output
    await _settle(user)


async def _find_name(world):
    """Of the deployed service, which a refusal or a rollback may have kept from being that of the file."""
    specs = [service["Spec"] for service in await world.inspect("/services") or ()]
    specs.sort(key=lambda spec: -spec["Mode"]["Replicated"]["Replicas"])
    return next((spec["Name"] for spec in specs if spec["Labels"].get("shoal.volumes") == "replicated"), "")


async def _settle(user):
    await user.world.sleep(SETTLE_S)
    user.cluster.write()
    user.cluster.check_no_copy_is_deleted()


async def _deploy(cluster, **changes):
    # The user has removed the stack, and every node with one of its volumes. The swarm then knows nothing of the data.
    if cluster.last_row and not cluster.list_volumes(cluster.world.hosts.values()):
        cluster.last_row = cluster.last_row if await _find_name(cluster.world) else 0
    cluster.service = replace(cluster.service, **changes)
    cluster.world.project = Project(tuple(filter(None, (cluster.service, cluster.sidecar))))
    return await cluster.world.shoal("deploy", "--prune", TIMEOUT, host=cluster.world.hosts["m1"])


async def _run_with_consent(cluster, *words):
    """For a command that may choose older data. That counts only if it says so."""
    last_row, cluster.last_row = cluster.last_row, 0
    command = await cluster.world.shoal(*words)
    if not _CONSENT.search(command.output):
        cluster.last_row = last_row
    return command


# --- commands ---------------------------------------------------------------------------------------------------------


@member_step(5)
async def scale_members(user, cluster, rng):
    name, count = await _find_name(user.world), rng.choice([0, 1, 1, 1, 2, 3])
    if name and rng.random() < 0.5:
        await _run_with_consent(cluster, "scale", f"{name}={count}", TIMEOUT)
    elif name:
        await user.world.docker("service", "scale", "--detach", f"{name}={count}")


@member_step(3)
async def deploy_members(user, cluster, rng):
    await _deploy(cluster, replicas=rng.randint(1, 3), setting=rng.randrange(2))


@member_step(3)
async def rename_members(user, cluster, rng):
    names = [name for name in ("db", "store", "base") if name != cluster.service.name]
    await _deploy(cluster, name=rng.choice(names), replicas=rng.randint(1, 3))


@member_step(3)
async def remove_members(user, cluster, rng):
    await user.world.shoal("rm", STACK, "--yes")
    if rng.random() < 0.7:
        await _deploy(cluster, replicas=rng.randint(1, 3))


@member_step(1)
async def roll_members_back(user, cluster, rng):
    await user.world.shoal("rollback", STACK, TIMEOUT)


@member_step(2)
async def toggle_sidecar(user, cluster, rng):
    cluster.sidecar = None if cluster.sidecar else Service("side", "worker", volume=cluster.service.volume)
    await _deploy(cluster)


@member_step(2)
async def restore_members(user, cluster, rng):
    world, name = user.world, await _find_name(user.world)
    if name and cluster.service.backed_up:
        await world.shoal("scale", f"{name}=0", TIMEOUT)
        if (await world.shoal("volume", "restore", name, "--replace")).status == 0:
            cluster.last_row = 0
        await _run_with_consent(cluster, "scale", f"{name}={rng.randint(1, 3)}", TIMEOUT)


@member_step(3)
async def follow_member_hint(user, cluster, rng):
    """The printed way on must work."""
    world, name = user.world, await _find_name(user.world)
    status = " ".join((await world.shoal("status", name)).output.split()) if name else ""
    if hint := _WAY_ON.search(status):
        command = await _run_with_consent(cluster, *hint[1].split())
        if sidecar := re.search(r"Run docker (service rm \w+)", command.output):
            await world.docker(*sidecar[1].split())
            command = await _run_with_consent(cluster, *hint[1].split())
        is_excused = bool(world.crashing_slots) or f"power {hint[1].split()[3]}" in user.faults
        user.require(command.status == 0 or is_excused, "convergence", f"the advised command fails: {command.output}")


def _list_running_hosts(user):
    return [host for name, host in sorted(user.world.hosts.items()) if f"power {name}" not in user.faults]


async def _stop_members(world, name):
    await world.shoal("scale", f"{name}=0", TIMEOUT)
    await world.sleep(20)


@member_step(3, since=VOLUMES_SINCE)
async def remove_member_volume(user, cluster, rng):
    """One serving member keeps its volume, so no row is lost."""
    world, name = user.world, await _find_name(user.world)
    if not name or not cluster.serving():
        return
    keeper = rng.choice(cluster.serving()).host
    if volumes := cluster.list_volumes(host for host in _list_running_hosts(user) if host is not keeper):
        await _stop_members(world, name)
        with contextlib.suppress(Conflict):  # a sidecar uses it
            await cluster.remove_volume(rng.choice(volumes))
        await world.sleep(20)
        await _run_with_consent(cluster, "scale", f"{name}={rng.randint(1, 3)}", TIMEOUT)


@member_step(4, since=VOLUMES_SINCE)
async def adopt_carried_volume(user, cluster, rng):
    """The user copies a member's volume to a free node, and adopts it there."""
    world, name, hosts = user.world, await _find_name(user.world), _list_running_hosts(user)
    free = [host for host in hosts if host.name in WORKERS and not cluster.list_volumes([host])]
    volumes = [volume for volume in cluster.list_volumes(hosts) if volume.owner]
    if not (name and free and volumes):
        return
    if stops := rng.random() < 0.7:
        await _stop_members(world, name)
    if (copy := await cluster.carry_volume(rng.choice(volumes), rng.choice(free))) is not None:
        command = await _run_with_consent(cluster, "volume", "adopt", name, copy.host.name, f"--slot={copy.owner}")
        if command.status and ", but " not in command.output:  # it was refused, and the next member must not find it
            await cluster.remove_volume(copy)
    if stops:
        await _run_with_consent(cluster, "scale", f"{name}={rng.randint(1, 3)}", TIMEOUT)


# --- faults -----------------------------------------------------------------------------------------------------------


def _choose_member(cluster, rng):
    """Mostly the first one, so that the members with high numbers remain."""
    members = sorted(cluster.members(), key=lambda container: container.slot)
    return rng.choice([*members[:1], *members] or [None])


@member_step(2)
async def crash_member(user, cluster, rng):
    if (container := _choose_member(cluster, rng)) is not None:
        user.world.crashing_slots.setdefault(container.service, set()).add(container.slot)
        user.world.kill(container)


@member_step(4)
async def stop_member_host(user, cluster, rng):
    if (container := _choose_member(cluster, rng)) is not None:
        user.power_off(container.host)


@member_step(3)
async def remove_member_host(user, cluster, rng):
    world = user.world
    if not user.faults:
        await stop_member_host(user, cluster, rng)
        await world.sleep(SETTLE_S)
    if user.faults:
        name = rng.choice(sorted(user.faults)).removeprefix("power ")
        await world.docker("node", "rm", "--force", name)
        del user.faults[f"power {name}"]
        cluster.removed_hosts.append(world.hosts.pop(name))


@member_step(3)
async def rejoin_member_host(user, cluster, rng):
    if cluster.removed_hosts:
        await _rejoin(cluster, rng.choice(cluster.removed_hosts))


async def _rejoin(cluster, host):
    world = cluster.world
    world.note(f"# {host.name} joins again, with its disk")
    cluster.removed_hosts.remove(host)
    world.hosts[host.name] = host
    await host.power_on()
    await world.sleep(10)
    await host.daemon.spawn(host.swarm.leave(force=True))
    await world.join(host)


@member_step(3)
async def repair_member(user, cluster, rng):
    user.world.note("# no member crashes any more")
    user.world.crashing_slots.clear()
    if user.faults:
        await user.end_fault(rng.choice(sorted(user.faults)))


async def finish(user):
    """With all hosts back, three members must serve the last row, without any flag or consent."""
    world, cluster = user.world, user.cluster
    if cluster is None:
        return
    world.crashing_slots.clear()
    await user.end_passing_faults()
    for name in MANAGERS:  # a restore may have chosen one
        await world.docker("node", "update", "--availability", "active", name)
    for host in list(cluster.removed_hosts):
        await _rejoin(cluster, host)
    await world.sleep(SETTLE_S)
    cluster.sidecar = None
    command = await _deploy(cluster, replicas=3)
    for _ in range(10):
        if len(cluster.serving()) < 3:
            await world.sleep(SETTLE_S)
    if len(cluster.serving()) < 3:
        status = await world.shoal("status", STACK)
        user.require(False, "convergence", f"not all members serve:\n{command.output}{status.output}")
    cluster.write()
    cluster.check_no_copy_is_deleted()
    cluster.copying.cancel()
