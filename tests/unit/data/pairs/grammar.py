"""A small grammar of Compose files. Two files are near each other if they differ in few of their parts."""

import itertools
from dataclasses import dataclass, replace

from api.types.labels import ANONYMOUS_LABEL

DATA, ABOVE, ELSEWHERE = "/db/data", "/db", "/files"
"""Paths in the container. The database keeps its rows at the first one, and the second service at the last one."""
DATA_NODE, OTHER_NODE = "w1", "w2"
NAMED, EXTERNAL = "name:", "external:"
"""These precede the full name of a volume. Any other source is a directory, or a volume that is named by its stack."""

LABELS = {
    "none": {},
    "move": {"shoal.volumes": "move"},
    "standby": {"shoal.volumes": "move", "shoal.volumes.standby": "1m"},
    "backup": {"shoal.backup": "@daily"},
}
PARTS = {
    "stack": ("shop", "staging"),
    "name": ("db", "pg"),
    "source": ("data", "other", f"{NAMED}shop_data", f"{EXTERNAL}outside", "/srv/a", "/srv/b", ""),
    "target": (DATA, ABOVE, ELSEWHERE),
    "is_writable": (True, False),
    "subpath": ("", "pg"),
    "has_image_volume": (False, True),
    "second_mount": ("", "logs", "other"),
    "second_service": ("", "uploads", "data", "other"),
    "replicas": (1, 0, 2),
    "node": ("", DATA_NODE, OTHER_NODE),
    "labels": tuple(LABELS),
}


@dataclass(frozen=True)
class Mount:
    source: str
    target: str
    is_writable: bool = True
    is_automatic: bool = False
    """`shoal deploy` has named this volume for the image's `VOLUME`."""
    subpath: str = ""


@dataclass(frozen=True)
class File:
    """A database, and perhaps a second service. The defaults are the file of a beginner."""

    stack: str = "shop"
    name: str = "db"
    source: str = "data"
    """Of the database's first mount; empty for none."""
    target: str = DATA
    is_writable: bool = True
    subpath: str = ""
    has_image_volume: bool = False
    """The image has a `VOLUME` at the data's path."""
    second_mount: str = ""
    """A volume of the database at a path of its own."""
    second_service: str = ""
    """The volume of the service `web`; empty without that service."""
    replicas: int = 1
    node: str = ""
    labels: str = "none"
    declares_sharing: bool = False
    """No part of the grammar: only advice adds the label."""

    def __str__(self):
        parts = [f"{name}={value!r}" for name, value in vars(self).items() if value != getattr(File, name)]
        return f"File({', '.join(parts)})"

    @property
    def has_label(self):
        return self.labels != "none"

    @property
    def moves(self):
        return self.labels in ("move", "standby")

    def is_valid(self):
        """Whether the managers accept its labels. A move needs a volume, and a backup any data."""
        if self.subpath and (not self.source or self.source.startswith("/")):
            return False
        places = [self.place_of(mount) for mount in self.mounts_of(self.name)]
        if self.moves:
            return any(not place.startswith("/") for place in places)
        return bool(places) or not self.has_label

    def services(self):
        return [self.name, "web"] if self.second_service else [self.name]

    def mounts_of(self, service):
        if service == "web":
            return [Mount(self.second_service, ELSEWHERE)]
        mounts = [Mount(self.source, self.target, self.is_writable, subpath=self.subpath)] if self.source else []
        if self.second_mount:
            mounts.append(Mount(self.second_mount, "/logs"))
        if self.has_image_volume and not any(mount.target == DATA for mount in mounts):
            mounts.append(Mount(f"{NAMED}{self.stack}_{self.name}_auto-{{{{.Task.Slot}}}}", DATA, is_automatic=True))
        return mounts

    def place_of(self, mount, slot=1):
        """The name of the volume on a node, or the path of the directory."""
        return self._full_name(mount.source).replace("{{.Task.Slot}}", str(slot))

    def _full_name(self, source):
        if source.startswith(("/", NAMED, EXTERNAL)):
            return source.removeprefix(NAMED).removeprefix(EXTERNAL)
        return f"{self.stack}_{source}"

    def document(self):
        """As `docker compose config` prints it, with the volumes that `shoal deploy` adds for the image."""
        services = {name: self._service_entry(name) for name in self.services()}
        sources = {mount.source for name in self.services() for mount in self.mounts_of(name)}
        volumes = {
            source: {"name": self._full_name(source), "external": source.startswith(EXTERNAL)}
            for source in sources
            if not source.startswith("/")
        }
        return {"services": services, "volumes": volumes}

    def _service_entry(self, service):
        volumes = [_mount_entry(mount) for mount in self.mounts_of(service)]
        if service == "web":
            return {"image": "web", "volumes": volumes, "deploy": {"replicas": 1}}
        labels = dict(LABELS[self.labels])
        if self.labels == "backup" and self.source.startswith("/"):
            labels["shoal.backup.binds"] = self.target
        if self.declares_sharing:
            labels["shoal.share-volumes"] = "true"
        constraints = [f"node.hostname=={self.node}"] if self.node else []
        deploy = {"replicas": self.replicas, "labels": labels, "placement": {"constraints": constraints}}
        return {"image": "postgres", "volumes": volumes, "deploy": deploy}


def _mount_entry(mount):
    entry = {"source": mount.source, "target": mount.target, "read_only": not mount.is_writable}
    if mount.source.startswith("/"):
        return entry | {"type": "bind", "bind": {"create_host_path": True}}
    labels = {ANONYMOUS_LABEL: mount.target} if mount.is_automatic else {}
    return entry | {"type": "volume", "volume": {"labels": labels, "subpath": mount.subpath}}


def near(file, distance):
    """All valid files that differ from this one in at most so many parts, the nearest first."""
    for count in range(distance + 1):
        for names in itertools.combinations(PARTS, count):
            choices = [[value for value in PARTS[name] if value != getattr(file, name)] for name in names]
            for values in itertools.product(*choices):
                other = replace(file, **dict(zip(names, values, strict=True)))
                if other.is_valid():
                    yield other


def first_files(distance):
    """Those near the beginner's file with which one database writes rows on the data's node."""
    for file in near(File(), distance):
        keeps_rows = any(mount.is_writable and mount.target in (DATA, ABOVE) for mount in file.mounts_of(file.name))
        if file.stack == "shop" and file.replicas == 1 and file.node != OTHER_NODE and keeps_rows:
            yield file
