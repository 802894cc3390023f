"""The loss of the quorum as a fault that no step repairs."""

from tests.simulation.system import behaviors
from tests.simulation.system.availability import GUARANTEE
from tests.simulation.system.datasteps import is_sound
from tests.simulation.system.faults import fault
from tests.simulation.system.world import MANAGERS

SINCE = 23000
RESTART_S = 10
"""From a crash until the container serves again."""


def lose_managers(user, names):
    for name in names:
        user.power_off(user.world.hosts[name])
    user.lasting_faults.update(user.faults)


@fault(1, since=SINCE)
async def lasting_loss_of_quorum(user, rng):
    world = user.world
    if user.faults or user.second_client is not None or not await is_sound(user):
        return
    user.replayable = False
    lose_managers(user, rng.sample(MANAGERS, 2))
    await world.sleep(rng.choice([0, 3, 140]))
    for _ in range(rng.randint(1, 3)):
        service = rng.choice(world.project.with_role("web", "worker", "db"))
        # The file alone does not say whether these serve again soon.
        if service.listens or service.fails or service.restart or service.volume.startswith("/") or service.uploads:
            continue
        containers = [container for container in world.containers(service.full_name) if container.serving]
        for container in containers:
            world.kill(container)
        await world.sleep(RESTART_S + (behaviors.RECOVERY_S if service.starts == behaviors.RECOVERS else 0))
        for container in containers:
            if service.exclusive or service.moves:
                user.require(not container.running, "one writer", f"{container} has restarted without a manager")
            else:
                user.require(container.serving, GUARANTEE, f"{container} has not restarted without a quorum")
