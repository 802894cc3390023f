"""The program of a replicated service, its clients, and the checkers of its volumes. They see only hosts and disks.

The program does not vote, and so does not protect itself: a member serves whatever its volume has, and copies from any
member that has more.
"""

import asyncio
import re
from typing import NamedTuple

from api.types.volume import VolumeCreate
from tests.simulation.system.containers import ROWS

OWNER = "owner"
"""A file with the slot that has first run on the volume."""
_MEMBER_VOLUME = re.compile(r"shop_(data|part-\d+)")


class Volume(NamedTuple):
    host: object
    name: str

    @property
    def path(self):
        return self.host.volume_path(self.name)

    @property
    def owner(self):
        return _read(self.path / OWNER)


class Cluster:
    def __init__(self, world, service):
        self.world = world
        self.service = service
        """As in the Compose file."""
        self.sidecar = None
        self.removed_hosts = []
        self.last_row = 0
        """The last acknowledged one; 0 after the user has chosen other data."""
        self._written = 0
        self._copies = set()
        world.observer.start_watchers.append(self._check_start)
        self.copying = world.user.spawn(self._keep_copying())

    def members(self):
        return [container for container in self.world.containers() if container.role == "member"]

    def serving(self):
        return [container for container in self.members() if container.serving]

    def write(self):
        """Any serving member acknowledges a write."""
        serving = self.serving()
        if not serving:
            return
        text = f"only {', '.join(map(str, serving))} serve, and lack row {self.last_row}"
        self._require_last_row(serving, text)
        self.last_row = self._written = self._written + 1
        self.world.note(f"# row {self.last_row} is written to {', '.join(map(str, serving))}")
        for container in serving:
            _store(container, ROWS, self.last_row)

    def check_no_copy_is_deleted(self):
        """A volume that is set aside keeps its files, and so their inodes."""
        paths = [path / OWNER for path in self._volume_paths()]
        copies = {path.stat().st_ino for path in paths if path.exists()}
        self.world.observer.require(self._copies <= copies, "data stays", "the volume of a member was deleted")
        self._copies = copies

    def list_volumes(self, hosts):
        """Without those that were set aside."""
        volumes = [Volume(host, name) for host in hosts for name in sorted(host.volume_names())]
        return [volume for volume in volumes if _MEMBER_VOLUME.fullmatch(volume.name)]

    async def remove_volume(self, volume):
        self.world.note(f"# on {volume.host.name}: docker volume rm {volume.name}")
        inodes = {path.stat().st_ino for path in volume.path.glob(OWNER)}
        await volume.host.daemon.spawn(volume.host.engine.volumes.remove(volume.name))
        self._copies -= inodes

    async def carry_volume(self, volume, host):
        """Returns the copy on that host; None if one of the two volumes has meanwhile gone or appeared."""
        if not volume.owner or self.list_volumes([host]):
            return None
        self.world.note(f"# {volume.name} is copied from {volume.host.name} to {host.name}")
        files = {name: _read(volume.path / name) for name in (OWNER, ROWS)}
        await host.daemon.spawn(host.engine.volumes.create(VolumeCreate(name=volume.name)))
        copy = Volume(host, volume.name)
        for name, value in files.items():
            _write(host, copy.path / name, value)
        return copy

    def _volume_paths(self):
        hosts = [*self.world.hosts.values(), *self.removed_hosts]
        return [host.volume_path(name) for host in hosts for name in host.volume_names()]

    def _check_start(self, container):
        if container.role != "member":
            return
        owner = _load(container, OWNER)
        # A restore may give one member the snapshot of another.
        is_own = owner in (0, int(container.slot)) or not self.last_row
        self.world.observer.require(is_own, "one writer", f"{container} starts on the volume of member {owner}")
        _store(container, OWNER, container.slot)

    def check_serving(self):
        if serving := self.serving():
            text = f"{serving[0]} serves row {_load(serving[0], ROWS)}, and no running member has row {self.last_row}"
            self._require_last_row(self.members(), text)

    def _require_last_row(self, containers, text):
        has_it = any(_load(container, ROWS) >= self.last_row for container in containers)
        self.world.observer.require(has_it, "data stays", text)

    async def _keep_copying(self):
        while True:
            await asyncio.sleep(0.5)
            ready = [container for container in self.members() if container.is_ready]
            newest = max((_load(container, ROWS) for container in ready), default=0)
            for container in ready:
                if _load(container, ROWS) < newest:
                    _store(container, ROWS, newest)
            self.check_serving()


def _load(container, name):
    return _read(container.host.volume_path(container.data_volume) / name)


def _store(container, name, value):
    _write(container.host, container.host.volume_path(container.data_volume) / name, value)


def _read(path):
    return int(path.read_text() or 0) if path.exists() else 0


def _write(host, path, value):
    path.write_text(str(value))
    host.disk.sync_file(path)
