"""What a restore brings back, and hosts that return after it. `python -m tests.simulation.system.restores CASE` plays
one case, in a process of its own. A number as the case draws the services' labels."""

import itertools
import json
import random
import re
import sys
from typing import NamedTuple

from api.errors import InvalidArgument
from tests.simulation.system import dockercli
from tests.simulation.system.cases import play_case
from tests.simulation.system.client import Command
from tests.simulation.system.directories import SEED
from tests.simulation.system.disasters import SOURCE, back_up_site, replace_hosts
from tests.simulation.system.project import Project, Service
from worker.engine.images import reference
from worker.engine.images.model import minimal_config
from worker.engine.images.platforms import HOST

PATH = "/files"
ONE = {"Replicated": {"Replicas": 1}}
TWO = {"Replicated": {"Replicas": 2}}


class Mode(NamedTuple):
    mode: dict
    env: tuple = ("ROLE=worker",)
    restart: str = "any"
    labels: tuple = ()
    scaled_to: int | None = None


MODES = {
    "one": Mode(ONE),
    "two": Mode(TWO),
    "fewer": Mode(TWO, scaled_to=1),
    "none": Mode(ONE, scaled_to=0),
    "global": Mode({"Global": {}}),
    "job": Mode({"ReplicatedJob": {}}, ("ROLE=job",), "none"),
    "failed": Mode({"ReplicatedJob": {}}, ("ROLE=job", "BROKEN=1"), "none"),
    "globaljob": Mode({"GlobalJob": {}}, ("ROLE=job",), "none"),
    "once": Mode(ONE, ("ROLE=job",), "none"),
    "scheduled": Mode(ONE, ("ROLE=job",), "none", (("shoal.schedule", "@yearly"),)),
}


def _driver(**options):
    return {"DriverConfig": {"Name": "local", "Options": options}}


MOUNTS = {
    "volume": {"Type": "volume", "Source": "NAME"},
    "readvolume": {"Type": "volume", "Source": "NAME", "ReadOnly": True},
    "slotvolume": {"Type": "volume", "Source": "NAME-{{.Task.Slot}}"},
    "taskvolume": {"Type": "volume", "Source": "NAME-{{.Task.ID}}"},
    "device": {"Type": "volume", "Source": "NAME", "VolumeOptions": _driver(o="bind", type="none", device="/srv/NAME")},
    "nfs": {"Type": "volume", "Source": "NAME", "VolumeOptions": _driver(o="addr=127.0.0.1", type="nfs", device=":/")},
    "anonymous": {"Type": "volume"},
    "image": None,
    "bind": {"Type": "bind", "Source": "/srv/NAME", "BindOptions": {"CreateMountpoint": True}},
    "readbind": {"Type": "bind", "Source": "/srv/NAME", "BindOptions": {"CreateMountpoint": True}, "ReadOnly": True},
}
BACKUP = {"shoal.backup": "@yearly"}
LABELS = (
    {},
    BACKUP,
    BACKUP | {"shoal.backup.binds": PATH},
    BACKUP | {"shoal.volumes": "move"},
    {"shoal.volumes": "stay"},
    {"shoal.disposable": PATH},
)


async def _post(world, path, body):
    """Returns False if the managers refuse the request as invalid."""

    def send():
        with dockercli.connect() as client:
            client.request("POST", path, body)

    try:
        await Command(world.default_manager()).run(world.laptop, send)
    except InvalidArgument:
        return False
    return True


async def _build_images(world):
    host = world.default_manager()
    for name, more in (("plain", {}), ("declaring", {"Volumes": {PATH: {}}})):
        config = minimal_config({"Env": ["BUILD=1"], **more}, [], "2026-01-01T00:00:00Z", "", HOST)

        async def register(config=config, name=name):
            async with host.engine.store.ingest() as ingestion:
                await ingestion.register(config, [reference.parse(name).tagged()])

        await host.daemon.spawn(register())


async def _create(world, name, mode, mount, labels):
    mounts = [json.loads(json.dumps(mount).replace("NAME", name)) | {"Target": PATH}] if mount else []
    container = {"Image": "plain" if mount else "declaring", "Env": mode.env, "Mounts": mounts}
    template = {"ContainerSpec": container, "RestartPolicy": {"Condition": mode.restart}}
    spec = {"Name": name, "Labels": labels | dict(mode.labels), "Mode": mode.mode, "TaskTemplate": template}
    return await _post(world, "/services/create", spec)


def _write_markers(world, services):
    """A file in each volume or directory that a container of these services has mounted. Returns their services."""
    markers = {}
    for host in world.hosts.values():
        for container in host.containers.all.values():
            for mount in container.mounts if container.service in services else ():
                marker = f"marker-{host.name}-{container.name}"
                (host.volume_path(mount.name or mount.source) / marker).write_text("data")
                markers[marker] = container.service
    assert set(markers.values()) == set(services), f"without a container: {set(services) - set(markers.values())}"
    return markers


def _markers_in(world):
    paths = [host.volume_path(name) for host in world.hosts.values() for name in host.volume_names()]
    return {marker.name for path in paths for marker in path.glob("marker-*")}


async def _report(world):
    return await world.inspect("/swarm/site")


async def every_kind_of_data(user, rng):
    """Each piece of data returns or was named beforehand, and no service is named whose data all returns."""
    world, services = user.world, {}
    await _without_the_project(user)
    await _build_images(world)
    for (mode_name, mode), (mount_name, mount) in itertools.product(MODES.items(), MOUNTS.items()):
        if mode_name in ("global", "globaljob", "job", "failed", "once") and mount_name.startswith("read"):
            continue  # what a global service or a job only reads belongs to its host
        name = f"{mode_name}-{mount_name}"
        for labels in rng.sample(LABELS, len(LABELS)):
            if await _create(world, name, mode, mount, labels):
                services[name] = mode, labels
                break
    await world.sleep(30)
    markers = _write_markers(world, services)
    for name, (mode, labels) in services.items():
        if "shoal.backup" in labels and rng.random() < 0.8:
            command = await world.shoal("volume", "backup", name)
            assert command.status == 0, command.output
        if mode.scaled_to is not None:
            await world.docker("service", "scale", "--detach", f"{name}={mode.scaled_to}")
    await world.sleep(40)  # the backup of the state follows by itself
    rows = (await _report(world))["MissingData"]
    named = {service for row in rows for service in row["Services"]}
    warnings, table = (await world.shoal("status")).output, (await world.shoal("site")).output
    for row in rows:
        assert row["Name"] in table.partition("NOT RESTORED")[2], row
        is_warned = any(row["Name"] in line for line in warnings.splitlines() if "Hint" in line)
        assert is_warned or row["State"] in ("disposable", "external", "scaled away"), row

    present = _markers_in(world)  # an anonymous volume has gone with a task that was scaled away
    await replace_hosts(user, rng, workers=len(world.workers()))
    words = ("site", "restore", *SOURCE, "--take-over", "--timeout=20")
    first = (await world.shoal(*words)).output
    for name, (_, labels) in services.items():
        assert "shoal.disposable" not in labels or f"\n  {name}: " not in first, first
    for fetching in set(re.findall(r"shoal (volume restore .*?) puts its files", first)):
        command = await world.shoal(*fetching.split())
        assert command.status == 0, command.output
    await world.shoal(*words, "--allow-empty-volumes")
    lost = {markers[marker] for marker in present - _markers_in(world)}
    assert not lost - named, f"lost without notice: {sorted(lost - named)}"
    # A replica that was scaled away may have shared its volume. At scale 0, an anonymous volume has no data to lose.
    scaled = {name for name, (mode, _) in services.items() if mode.scaled_to or name == "none-anonymous"}
    assert not named - lost - scaled, f"named, but restored: {sorted(named - lost - scaled)}"
    assert len(services.keys() - named) >= 3, "the draw has too few backups"
    started = {container.service for host in world.hosts.values() for container in host.containers.all.values()}
    assert not [name for name in started if name.startswith(("failed-", "job-", "once-"))], "a job has run again"
    assert "plain:latest" in str(await world.inspect("/images/json")), "a build has its name"


async def _without_the_project(user):
    world = user.world
    for service in await world.inspect("/services"):
        await world.docker("service", "rm", service["Spec"]["Name"])
    world.project, user.deployed = Project(), None
    world.is_being_restored = True  # nobody expects the project's site any more
    assert await back_up_site(user, random.Random(0))


async def own_copies_need_their_nodes(user, rng):
    """The replicas of a `docker` command each have a copy of the volume."""
    world = user.world
    await _without_the_project(user)
    await _build_images(world)
    await world.add_host("w8")
    mode = Mode({"Replicated": {"Replicas": len(world.hosts)}})
    assert await _create(world, "copies", mode, MOUNTS["volume"], BACKUP)
    await world.sleep(30)
    markers = set(_write_markers(world, ["copies"]))
    assert (await world.shoal("volume", "backup", "copies")).status == 0
    await world.sleep(40)
    await replace_hosts(user, rng, workers=0)
    words = ("site", "restore", *SOURCE, "--take-over")
    assert f"so they need {len(markers)} nodes" in (await world.shoal(*words)).output
    while len(world.hosts) < len(markers):
        await world.add_host(f"w{len(world.hosts)}")
    await world.sleep(5)
    command = await world.shoal(*words)
    assert (command.status, _markers_in(world)) == (0, markers), command.output


async def old_hosts_return(user, rng):
    world = user.world
    database = Service("db", "db", volume="data", dataset="rows", backed_up=True)
    await _without_the_project(user)
    world.project = Project((database, Service("tick", "job")))
    assert (await user.deploy()).status == 0
    await world.sleep(100)
    old = world.hosts
    await replace_hosts(user, rng)
    world.observer.datasets["rows"].is_being_replaced = True  # each swarm has its own rows from now on
    assert (await world.shoal("site", "restore", *SOURCE, "--take-over")).status == 0
    await world.sleep(100)
    new = world.hosts

    async def work_in(hosts, seconds):
        """Whether these hosts start scheduled runs, and whether they make snapshots."""
        swarm = hosts["m1"].swarm.manager().store.view().cluster().id
        before, count = _runs(hosts), len(world.repository.snapshots)
        await world.sleep(seconds)
        made = [found for found in world.repository.snapshots[count:] if f"owner={swarm}" in found.tags]
        return bool(_runs(hosts) - before), bool(made)

    (ancestor,) = new["m1"].swarm.manager().store.view().site_backup().ancestors
    plan = (await world.shoal("site", "forget", ancestor, "--dry-run")).output
    assert "remove for good" in plan, plan
    assert "keep snapshot" not in plan, "the volume was restored, and has been backed up since"

    runs, world.hosts = _runs(old), old
    world.receivers.hook.messages.clear()
    for host in old.values():
        await host.power_on()
    await world.sleep(30)
    assert _runs(old) <= runs, "a run that was due has started before the swarm has read the repository"
    assert await work_in(old, 300) == (False, False)
    assert await work_in(new, 70) == (True, True)
    assert world.containers("shop_db"), "it keeps serving"
    (alert,) = world.receivers.hook.messages
    assert "has taken the site over" in alert.text
    assert "claims the site back" in (await world.shoal("volume", "backup", "shop_db")).output

    assert "pass --yes" in (await world.shoal_without_terminal("site", "take-over")).output
    assert (await world.shoal("site", "take-over", "--yes")).status == 0
    assert await work_in(old, 320) == (True, True)
    assert await work_in(new, 130) == (False, False)
    replaced = new["m1"].swarm.manager().store.view().cluster().id
    assert "pass --yes" in (await world.shoal_without_terminal("site", "forget", replaced)).output
    assert replaced in (await world.shoal("site", "snapshots", *SOURCE[:3])).output
    assert "removed" in (await world.shoal("site", "forget", replaced, "--yes")).output


def _runs(hosts):
    containers = [container for host in hosts.values() for container in host.containers.all.values()]
    return {container.id for container in containers if container.role == "job"}


def main(name):
    async def play(user):
        user.had_trouble = True
        await (every_kind_of_data if name.isdigit() else globals()[name])(user, random.Random(name))
        user.world.loop.stop()  # the usual last check expects one swarm, with the project's services

    return play_case(play, SEED)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
