"""Backups without a label, beside renames, moves and removals."""

from tests.simulation.system import kernel
from tests.simulation.system.containers import ROWS
from tests.simulation.system.disasters import GUARANTEE, back_up_site, lose_all_hosts
from tests.simulation.system.steps import step

SINCE = 70_000
NIGHT_S = 120
BESIDE = (
    *("rename_service", "rename_volume", "rename_service_and_volume", "move_volume", "toggle_drain"),
    *("add_or_remove_service", "docker_remove", "change_protection_of_data", "rollback", "new_build", "wait"),
    *("check_default_backups",) * 2,
)


def is_drawn(seed):
    return seed >= SINCE and seed % 5 == 1


def draw(rng):
    """Most sequences end with the loss of all hosts."""
    chosen = rng.choices(BESIDE, k=rng.randint(4, 9))
    names = [begin_default_backups.__name__, *chosen, check_default_backups.__name__]
    names += [lose_all_hosts.__name__] if rng.random() < 0.6 else []
    return [(name, rng.randrange(1 << 30)) for name in names]


def shorten_the_day():
    from manager.cron.schedule import parse
    from manager.labels.backuppolicy import DAILY

    kernel._replace_everywhere(DAILY, parse("", f"@every {NIGHT_S}s", "", ""))


@step(2, since=SINCE)
async def begin_default_backups(user, rng):
    shorten_the_day()
    await check_default_backups(user, rng)


@step(2, since=SINCE)
async def check_default_backups(user, rng):
    """After a `shoal site backup` that has succeeded, the repository has a new snapshot with the rows of each
    database."""
    world = user.world
    if not user.is_calm() or not await world.until_quiet():
        await world.sleep(NIGHT_S)
        return
    labels = {found["Spec"]["Name"]: found["Spec"]["Labels"] for found in await world.inspect("/services")}
    databases = [found for found in world.containers() if found.role == "db" and found.slot == "1"]
    earlier = len(world.repository.snapshots)
    async with user.without_side_effects("a backup of the site"):
        has_succeeded = await back_up_site(user, rng)
    user.require(has_succeeded, GUARANTEE, f"the backup has failed without a fault:\n{world.transcript[-1].output}")
    for found in databases:
        if not found.data_volume.startswith("/") and "com.docker.stack.deployed-by" in labels[found.service]:
            rows = [
                made.files.get(found.data_volume, {}).get(ROWS, "") for made in world.repository.snapshots[earlier:]
            ]
            text = f"the site's backup has succeeded, and no snapshot has the rows of {found.service}"
            user.require(any(found.env["DATASET"] in row for row in rows), GUARANTEE, text)


def default_snapshots(world):
    return [snapshot for snapshot in world.repository.snapshots if "default" in snapshot.tags]
