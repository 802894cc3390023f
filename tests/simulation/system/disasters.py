"""The site's backup, the loss of all hosts, and the checker of "recoverable". Later steps use the restored swarm."""

import asyncio
import re

from tests.simulation.system import accidents
from tests.simulation.system.containers import ROWS
from tests.simulation.system.project import REPOSITORY
from tests.simulation.system.steps import step
from tests.simulation.system.user import CALM_S, TIMEOUT

GUARANTEE = "recoverable"
SOURCE = (f"--repository={REPOSITORY}", "--credentials=backup.env", "--key-file=site.key", "--yes")
AUTOMATIC_S = 40.0
"""A change is in the site's backup after this time, unless a deployment is still under way or a backup has failed."""
REHEARSAL_S = 70.0
"""Longer than the period of jobs and backups."""


@step(2, since=5000)
async def back_up_site(user, rng):
    """Returns whether the backup has succeeded."""
    world = user.world
    user.replayable = False
    earlier = len(world.repository.snapshots)
    if _has_site_backup(world):
        command = await world.shoal("site", "backup", *rng.choice([(), ("--check",)]))
    else:
        (world.directory / "backup.env").write_text("RESTIC_PASSWORD=password\n")
        command = await world.shoal("site", "set", *SOURCE)
    user.had_trouble |= command.status != 0
    if command.status == 0:
        printed = re.search(r"made snapshot (\w+)", command.output)[1]
        made = [snapshot.id[:8] for snapshot in world.repository.snapshots[earlier:]]
        user.require(printed in made, "success is true", f"the backup succeeded with {printed}, and has made {made}")
    return command.status == 0


def _has_site_backup(world):
    return any("shoal-site" in snapshot.tags for snapshot in world.repository.snapshots)


@step(2, since=5000)
async def lose_all_hosts(user, rng):
    world = user.world
    if not user.is_calm() or user.drained or not await world.until_quiet():
        return
    has_canary = any(service.canary for service in world.project.services)
    relies_on_automatic_backup = user.deployed == world.project and not has_canary and not user.had_trouble
    if _has_site_backup(world) and relies_on_automatic_backup:
        await world.sleep(AUTOMATIC_S)
    elif not await back_up_site(user, rng):
        return
    running, passwords = _running(world), user.accepted_passwords()
    specs = await _specs(world)
    with_backup = _databases_with_backup(world, specs)
    incomplete = _with_a_replica_without_backup(world)

    await replace_hosts(user, rng)
    for container, last_row in with_backup.items():
        dataset = world.observer.datasets[container.env["DATASET"]]
        dataset.last_row, dataset.may_be_stale, dataset.may_be_gone = last_row, False, False
    await _restore(user, rng)
    for container in with_backup:
        text = f"{container.service} has a backup of its data, and does not run after the restore"
        user.require(container.service in incomplete or world.containers(container.service), GUARANTEE, text)

    # Only now does the user give up the data without a backup.
    restored = {container.env["DATASET"] for container in with_backup}
    for name, dataset in world.observer.datasets.items():
        if name not in restored:
            dataset.may_be_gone = dataset.may_be_stale = True
    command = await world.shoal("site", "restore", *SOURCE, TIMEOUT, "--take-over", "--allow-empty-volumes")
    everything_ran = all(name in running for name, spec in specs.items() if "Replicated" in spec["Mode"])
    text = f"every service ran, and the restore has failed:\n{command.output}"
    user.require(command.status == 0 or not everything_ran, GUARANTEE, text)
    world.is_being_restored = False
    user.disturb()
    await world.sleep(CALM_S)
    _compare(user, running, passwords)
    names = sorted(await _specs(world))
    user.require(names == sorted(specs), GUARANTEE, f"the services were {sorted(specs)}, and are now {names}")


async def _specs(world):
    return {service["Spec"]["Name"]: service["Spec"] for service in await world.inspect("/services")}


def _running(world):
    """By service, the build and the setting of each container that works."""
    found = {}
    for container in world.containers():
        if container.role != "job" and not container.env.get("BROKEN"):
            found.setdefault(container.service, []).append((container.env["BUILD"], container.env.get("SETTING", "")))
    return found


def _databases_with_backup(world, specs):
    """For each first replica that is backed up, the last row in the newest snapshot of its volume."""
    labels = {name: spec["Labels"] for name, spec in specs.items()}
    last_rows = {}
    for container in world.containers():
        if container.role == "db" and container.slot == "1":
            has_label = "shoal.backup" in labels[container.service]
            for snapshot in world.repository.snapshots:
                if not has_label and ("default" not in snapshot.tags or snapshot.hostname != f"{container.service}.1"):
                    continue
                if snapshot.hostname.endswith(".1") and container.data_volume in snapshot.files:
                    for row in snapshot.files[container.data_volume].get(ROWS, "").splitlines()[-1:]:
                        last_rows[container] = row
    return last_rows


def _with_a_replica_without_backup(world):
    """The services that were scaled since their last backup. A restore starts them only with the user's consent."""
    saved = {snapshot.hostname for snapshot in world.repository.snapshots}
    further = [container for container in world.containers() if container.slot != "1"]
    return {container.service for container in further if f"{container.service}.{container.slot}" not in saved}


async def replace_hosts(user, rng, workers=None):
    world = user.world
    world.note("# all hosts are lost, and new ones form a swarm")
    world.is_being_restored = user.had_trouble = True
    for host in world.hosts.values():
        host.power_off()
    world.hosts = {}
    await world.form_swarm(workers=rng.choice([0, 1, 2]) if workers is None else workers)
    await asyncio.sleep(5)


async def _restore(user, rng):
    """A restore that was interrupted is finished by the same command."""
    world, is_rehearsal = user.world, rng.random() < 0.4
    words = ["site", "restore", *SOURCE, TIMEOUT, "--rehearsal" if is_rehearsal else "--take-over"]
    before = _effects_outside(world)
    if (accident := accidents.draw(user, rng, ["/site/restore"])) is not None:
        await world.shoal(*words, accident=accident)
        for name in list(user.faults):
            await user.end_fault(name)
        await world.sleep(20)
    command = await world.shoal(*words)
    if needed := re.findall(r"so they need (\d+) nodes", command.output):  # the user does what the message says
        while len(world.hosts) < max(map(int, needed)):
            name = f"w{len(world.workers()) + 1}"
            world.note(f"# {name} joins")
            await world.add_host(name)
        await world.sleep(5)
        command = await world.shoal(*words)
    # It may fail only for single services: their data has no backup, or their build crashes.
    if command.status != 0:
        user.require("these services do not run" in command.output, GUARANTEE, f"the restore failed:\n{command.output}")
    if is_rehearsal:
        await world.sleep(REHEARSAL_S)
        user.require(_effects_outside(world) == before, GUARANTEE, "a rehearsal has made a snapshot or sent a message")
        command = await world.shoal("site", "take-over", "--yes")
        user.require(command.status == 0, GUARANTEE, f"the take-over has failed:\n{command.output}")


def _effects_outside(world):
    return len(world.repository.snapshots), [len(receiver.messages) for receiver in world.receivers.all]


def _compare(user, running, passwords):
    restored = _running(user.world)
    for name, before in running.items():
        after = restored.get(name, [])
        text = f"{name} ran these builds and settings: {sorted(before)}. After the restore it runs {sorted(after)}"
        # Of a canary or an unfinished update, the earlier spec is restored.
        user.require(after and set(after) <= set(before), GUARANTEE, text)
        if len(set(before)) == 1 and user.second_client is None:
            user.require(len(after) == len(before), GUARANTEE, text)
    accepted = user.accepted_passwords()
    user.require(accepted <= passwords, GUARANTEE, "after the restore, the site accepts other passwords")
    # A protection that only a canary or an unfinished update has added goes with that spec.
    has_admin = any(container.env.get("ADMIN") for container in user.world.containers())
    user.require(accepted or not has_admin, GUARANTEE, "after the restore, the protected route is gone")
