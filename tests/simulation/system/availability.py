"""The checker for the time in which a fault lasts: every service that can run without the broken part serves."""

import asyncio

from tests.simulation.system import behaviors
from tests.simulation.system.convergence import has_lost_data
from tests.simulation.system.user import IMAGE_ID_LABEL, container_spec
from tests.simulation.system.world import MANAGERS

GUARANTEE = "a fault stays local"
WITHIN_S = 120.0
POLL_S = 2.0


async def check(user, when):
    """Call it while only lasting faults are open. A program's own recovery adds to the time."""
    world, began_s = user.world, user.world.now_s
    allowed_s = WITHIN_S
    while (missing := await _find_missing(user)) and world.now_s - began_s < allowed_s:
        if any(container.env.get("STARTS") == behaviors.RECOVERS for container in world.containers()):
            allowed_s = WITHIN_S + behaviors.RECOVERY_S
        await asyncio.sleep(POLL_S)
    world.note(f"sleep {world.now_s - began_s:.0f}")
    user.require(not missing, GUARANTEE, f"{allowed_s:g} s {when}, {missing}")


async def _find_missing(user):
    """The specs say what the user has asked for. What serves is read from the hosts."""
    if sum(f"power {name}" in user.lasting_faults for name in MANAGERS) > 1:
        return ""  # `quorumfaults.py` checks what holds without a quorum
    services = await user.world.inspect("/services")
    if services is None:
        return "the swarm does not respond"
    by_name = {service["Spec"]["Name"]: service for service in services}
    for name, service in by_name.items():
        if _can_run(user, service, by_name) and not is_serving(user.world, name):
            return f"no task of {name} serves"
    return ""


def is_serving(world, name):
    return any(container.serving for container in world.containers(name))


def _can_run(user, service, services):
    """Whether its program works, and its data is on a host that may run it."""
    world, spec, container = user.world, service["Spec"], container_spec(service)
    variables = dict(line.split("=", 1) for line in container["Env"])
    if variables["ROLE"] == "job" or not spec["Mode"]["Replicated"]["Replicas"]:
        return False
    build = world.images.get(container["Labels"].get(IMAGE_ID_LABEL))
    if (build is not None and build.broken) or world.crashing_slots.get(spec["Name"]):
        return False
    if has_lost_data(user, container) or _has_data_on_absent_host(user, container):
        return False
    needed = variables.get("NEEDS")
    return needed is None or (needed in services and _can_run(user, services[needed], services))


def _has_data_on_absent_host(user, container):
    """A volume that no host has yet may have been assigned to an absent one."""
    hosts = user.world.hosts.values()
    present = [host for host in hosts if host.powered and not host.cut_off and host.name != user.drained]
    if len(present) == len(hosts):
        return False
    for mount in container.get("Mounts") or ():
        holders = [host for host in hosts if mount["Source"] in host.volume_names()]
        if not holders or any(host not in present for host in holders):
            return True
    return False
