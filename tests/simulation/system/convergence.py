"""After the last step the faults end, and everything must recover without the user's help."""

import asyncio
import fnmatch
import re

from tests.simulation.system.project import PERIOD_S
from tests.simulation.system.user import IMAGE_ID_LABEL

WITHIN_S = 180.0
POLL_S = 5.0


async def check(user):
    world = user.world
    if not user.had_trouble:
        await world.sleep(60)
        for message in world.receivers.hook.messages:
            user.require(False, "outages are sent", f"ordinary operation has sent: {message.text}")
    for name in list(user.faults):
        await user.end_fault(name)
    if user.drained:
        await _repeat(world, "node", "update", "--availability", "active", user.drained)
        user.drained = None
    await _until_converged(user, "after the faults")
    # A delay that depends on an earlier clock error shows only when something has to wait for it.
    for container in [found for found in world.containers() if found.role == "web"][:1]:
        world.kill(container)
        await _until_converged(user, "after a crash")
    world.note("# the end")


async def _repeat(world, *words):
    for _ in range(20):
        if (await world.docker(*words)).status == 0:
            return
        await world.sleep(POLL_S)


async def _until_converged(user, when):
    world, began_s = user.world, user.world.now_s
    while (missing := await _what_is_missing(user)) and world.now_s - began_s < WITHIN_S:
        await asyncio.sleep(POLL_S)
    world.note(f"sleep {world.now_s - began_s:.0f}")
    user.require(not missing, "convergence", f"{WITHIN_S:g} s {when}, {missing}")


async def _what_is_missing(user):
    """The specs say what the user has asked for. What runs is read from the hosts."""
    services = await user.world.inspect("/services")
    if services is None:
        return "the swarm does not respond"
    return next(filter(None, (_missing_of(user, service) for service in services)), "")


def _missing_of(user, service):
    world, spec = user.world, service["Spec"]
    name, container = spec["Name"], spec["TaskTemplate"]["ContainerSpec"]
    broken = IMAGE_ID_LABEL in container["Labels"] and world.images[container["Labels"][IMAGE_ID_LABEL]].broken
    if broken or "HANG=1" in container["Env"] or has_lost_data(user, container):
        return ""
    if "ROLE=job" in container["Env"]:
        recent = world.now_s - world.observer.job_succeeded_s.get(name, -WITHIN_S) < 1.5 * PERIOD_S
        hangs = any(found.env.get("HANG") for found in world.containers(name))
        return "" if recent or hangs else f"the job {name} does not run"
    waits_for_promotion = "shoal.canary" in spec["Labels"]
    if service.get("UpdateStatus", {}).get("State") in ("updating", "rollback_started") and not waits_for_promotion:
        return f"the update of {name} is still in progress"
    wanted, running = spec["Mode"]["Replicated"]["Replicas"], len(world.containers(name))
    if per_node := spec["TaskTemplate"].get("Placement", {}).get("MaxReplicas"):
        wanted = min(wanted, per_node * len(world.hosts))
    # A further replica of a database may have to wait, because it must not get the volume of the first.
    enough = running == wanted or ("ROLE=db" in container["Env"] and 0 < running < wanted)
    return "" if enough else f"{name} runs {running} of {wanted} tasks"


def has_lost_data(user, container):
    """A task whose data was on a lost disk waits until the user decides what it starts on."""
    for name, dataset in user.world.observer.datasets.items():
        if dataset.may_be_gone and f"DATASET={name}" in container["Env"]:
            return True
    # A volume's name may be a template, such as one with the task's slot.
    patterns = [re.sub("{{.*?}}", "*", mount.get("Source", "")) for mount in container.get("Mounts") or ()]
    return any(fnmatch.filter(user.lost_volumes, pattern) for pattern in patterns)
