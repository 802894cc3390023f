"""What goes wrong. A fault lasts until the step `repair`, or until the end of the run. `lastingfaults.py` has
those that no step repairs."""

from dataclasses import replace
from functools import partial

from tests.simulation.system.networks import HANGS
from tests.simulation.system.outages import SENT_WITHIN_S
from tests.simulation.system.project import Service
from tests.simulation.system.steps import new_build, step, toggle_admin_page
from tests.simulation.system.world import MANAGERS

FAULTS = []
QUEUE = Service("queue", "worker", replicas=2)


def fault(weight, *, since=0):
    def register(function):
        FAULTS.append(function.__name__)
        return step(weight, since=since)(function)

    return register


def _host(user, rng):
    """Mostly one that matters: the leader, or one with a database or the site."""
    world = user.world
    busy = [container.host for container in world.containers() if container.role in ("db", "web")]
    databases = [container.host for container in world.containers() if container.role == "db"]
    kinds = [[world.leader()], busy, databases, list(world.hosts.values())]
    host = rng.choice(rng.choice(kinds) or [None])
    return host if host is not None and host.daemon_runs else None


@fault(4)
async def power_loss(user, rng):
    host = _host(user, rng)
    if host is not None and sum(not other.powered for other in user.world.hosts.values()) < 3:
        user.power_off(host)
        await user.world.sleep(rng.choice([0, 5, 30, 140]))


@fault(1)
async def lose_quorum(user, rng):
    for name in rng.sample(MANAGERS, 2):
        if (host := user.world.hosts[name]).daemon_runs:
            user.power_off(host)
    await user.world.sleep(rng.choice([30, 140]))
    await repair(user, rng)


@fault(2)
async def kill_daemon(user, rng):
    host = _host(user, rng)
    if host is not None and "daemon" not in user.faults:
        user.begin_fault("daemon", f"script/lab kill {host.name}", f"script/lab start {host.name}", host.start_daemon)
        host.kill_daemon()
        await user.world.sleep(rng.choice([1, 10, 40]))
        await user.end_fault("daemon")


@fault(2)
async def partition(user, rng):
    def set_cut_off(value):
        host.cut_off = value
        user.world.network.changed()

    host = _host(user, rng)
    if host is not None and "partition" not in user.faults:
        line = f"script/lab partition {host.name} / {','.join(name for name in user.world.hosts if name != host.name)}"
        user.begin_fault("partition", line, "script/lab heal", lambda: set_cut_off(False))
        set_cut_off(True)
        await user.world.sleep(rng.choice([0, 3, 30]))


@fault(2)
async def slow_host(user, rng):
    host = _host(user, rng)
    if host is not None and "slow host" not in user.faults:
        name, normal, slow = rng.choice([("disk_s", host.disk_s, 0.3), ("latency_s", host.latency_s, 0.15)])
        part = "each write" if name == "disk_s" else "each packet"
        line = f"# {part} of {host.name} takes {slow} s"
        user.begin_fault("slow host", line, f"# {host.name} is fast again", lambda: setattr(host, name, normal))
        setattr(host, name, slow)
        user.replayable = False


@fault(2)
async def clock_step(user, rng):
    """Brief, and within the hour that certificates allow."""
    host, error_s = _host(user, rng), rng.choice([-1800, -90, 90, 1800, 1800])
    if host is not None:
        line = f"# the clock of {host.name} is set by {error_s:+} s"
        user.begin_fault("clock", line, "# the clock is corrected", lambda: setattr(host, "clock_error_s", 0))
        host.clock_error_s, user.replayable = error_s, False
        await user.world.sleep(rng.choice([3, 20, 70]))
        # Any change stores the leader's time.
        await user.world.docker("node", "update", "--availability", "drain" if user.drained == "m3" else "active", "m3")
        await user.end_fault("clock")


@fault(2)
async def crash(user, rng):
    container = rng.choice([found for found in user.world.containers() if found.role != "job"] or [None])
    if container is not None:
        user.world.kill(container)
        user.disturb()


@fault(1)
async def hang_site(user, rng):
    """Its program accepts requests and never responds, although its health check passes."""
    world = user.world
    if not world.site_hangs:
        user.begin_fault(
            "hang",
            "# the site's program hangs",
            "# it responds again",
            lambda: setattr(world, "site_hangs", False),
        )
        world.site_hangs, user.replayable = True, False
        await world.sleep(rng.choice([20, 140]))


@fault(2)
async def crash_loop(user, rng):
    """Every build of the site crashes, as after a migration that has broken its database."""
    world = user.world
    if not world.site_crashes:
        line = "# from now on the site's program crashes"
        user.begin_fault("crashes", line, "# it works again", lambda: setattr(world, "site_crashes", False))
        world.site_crashes, user.replayable = True, False
        for container in world.containers():
            if container.role == "web":
                container.host.containers.end(container, 1)
        await world.sleep(rng.choice([20, 140]))


def _course(rng, mild, *total):
    """The states of a fault that worsens, improves and returns. None: it is gone."""
    states = [mild, rng.choice(total), rng.choice([mild, None]), rng.choice(total)]
    return [(state, rng.choice([20, SENT_WITHIN_S + 10, SENT_WITHIN_S + 10])) for state in states[rng.randrange(2) :]]


@fault(1, since=11_000)
async def failing_route(user, rng):
    world, route = user.world, rng.choice(["", "admin"])
    if route and not any(service.has_admin for service in world.project.services):
        await toggle_admin_page(user, rng)
    if (name := f"{route or 'main'} route") not in user.faults:
        repair = partial(world.failing_routes.update, {route: 0})
        user.begin_fault(name, f"# the {name} begins to fail", "# it works again", repair)
        user.replayable = False
        for state, seconds in _course(rng, 0.25, 1, HANGS):
            world.note(f"# its share of errors: {state or 0}")
            world.failing_routes[route] = state or 0
            await world.sleep(seconds)


@fault(1, since=11_000)
async def failing_replicas(user, rng):
    """Of a service without a route."""
    world, name = user.world, QUEUE.full_name
    if all(service.name != QUEUE.name for service in world.project.services):
        world.project = replace(world.project, services=(*world.project.services, QUEUE))
        await user.deploy()
    if "replicas" not in user.faults:
        user.begin_fault("replicas", f"# {name} begins to crash", "# it works again", world.crashing_slots.clear)
        user.replayable = False
        for slots, seconds in _course(rng, ("1",), ("1", "2")):
            world.note(f"# its crashing slots: {slots}")
            world.crashing_slots[name] = slots or ()
            for container in world.containers(name):
                if container.slot in (slots or ()):
                    container.host.containers.end(container, 1)
            await world.sleep(seconds)


@fault(2)
async def full_disk(user, rng):
    """Records still fit, and images do not."""
    host = _host(user, rng)
    if host is not None and "full disk" not in user.faults:
        line = f"# the disk of {host.name} has no room for images"
        user.begin_fault("full disk", line, "# it has room again", lambda: setattr(host, "no_room_for_images", False))
        host.no_room_for_images, user.replayable = True, False
        if rng.random() < 0.6:  # otherwise nothing may need an image before the repair
            await new_build(user, rng)


@fault(2)
async def repository_down(user, rng):
    repository = user.world.repository
    if repository.reachable:
        line = "# the backup server goes down"
        user.begin_fault(
            "repository", line, "# the backup server is back", lambda: setattr(repository, "reachable", True)
        )
        repository.reachable, user.replayable = False, False


@fault(1)
async def receiver_down(user, rng):
    receiver = rng.choice(user.world.receivers.all)
    if "receiver" not in user.faults:
        line = f"# the receiver {receiver.name} responds with 503"
        user.begin_fault("receiver", line, "# the receiver is back", lambda: setattr(receiver, "down", False))
        receiver.down = True


@fault(4)
async def repair(user, rng):
    await user.end_passing_faults()
    await user.world.sleep(rng.choice([0, 10, 50]))
