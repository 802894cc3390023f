"""Applies an import plan. Blocking.

Invariant: after any interruption, the next import takes no half-made object for whole. Data is copied beside its place
and moved there at once; a container has another name until all its files are there.
"""

import contextlib
import fcntl
import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from api.errors import Conflict, NotFound, ShoalError
from cli.host.dockerimport.containers import create_request
from cli.host.dockerimport.layers import Layer, image_archive
from cli.host.dockerimport.owners import Owner, make_owner_mapper
from cli.host.dockerimport.plan import Existing, Plan
from cli.host.dockerimport.report import Reporter
from cli.host.dockerimport.source import Container, Image, Kind, Network, Skipped, Source, Volume
from cli.host.dockerimport.target import Engine
from worker.engine.files.openat2 import sync_filesystem
from worker.engine.files.tree import Copying, copy_tree, remove_tree
from worker.engine.images.model import BUILT_IN

HALF_MADE = "shoal-import-"
"""Prefix of the names of incomplete containers."""
_BESIDE = ".importing"
LayersOf = Callable[[Image], Sequence[Layer]]
"""The layers of an image, lowest first."""


@contextlib.contextmanager
def hold_import_lock(engine: Engine) -> Iterator[None]:
    """A single import at a time: a second import would take the first one's half-made objects for leftovers. Raises
    Conflict."""
    descriptor = os.open(str(engine.get("/info")["DockerRootDir"]), os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    except BlockingIOError:
        raise Conflict("another import is in progress") from None
    finally:
        os.close(descriptor)


def list_existing(engine: Engine) -> Existing:
    """The engine's objects, without half-made ones of an earlier import."""
    images = [engine.get(f"/images/{image['Id']}/json") for image in engine.get("/images/json")]
    volumes = engine.get("/volumes")["Volumes"] or []
    return Existing(
        images={image["Id"] for image in images},
        # No user has chosen the built-in image: it gives its name away.
        tags={tag: image["Id"] for image in images if image["Comment"] != BUILT_IN for tag in image["RepoTags"] or []},
        layers={layer for image in images for layer in image["RootFS"]["Layers"] or []},
        volumes={volume["Name"] for volume in volumes},
        empty={volume["Name"] for volume in volumes if _is_empty(volume)},
        networks={network["Name"] for network in engine.get("/networks")},
        containers={
            name.strip("/")
            for container in engine.get("/containers/json", local=1, all=1)
            for name in container["Names"]
        },
    )


def _is_empty(volume: Mapping[str, object]) -> bool:
    """Whether the volume has an empty directory of its own. A volume with options has its data elsewhere."""
    path = volume.get("Mountpoint")
    if volume.get("Driver") != "local" or volume.get("Options") or not path:
        return False
    with contextlib.suppress(OSError):
        return not os.listdir(str(path))
    return False


class Importer:
    """Takes the steps one after the other; a failure is reported, and the rest goes on."""

    def __init__(
        self,
        engine: Engine,
        source: Source,
        there: Existing,
        layers: LayersOf,
        reporter: Reporter,
        interfaces: Callable[[], Collection[str]] = lambda: os.listdir("/sys/class/net"),
        roots: tuple[Owner, Owner] = ((0, 0), (0, 0)),
    ) -> None:
        """`interfaces`: names of the host's. `roots`: the root users of the source's containers and of ours."""
        self._engine = engine
        self._layers = layers
        self._known = set(there.layers)
        self._before = there.volumes
        self._reporter = reporter
        self._roots = roots
        self._interfaces = interfaces
        self._names = {network.id: network.name for network in source.networks}
        self._names |= {container.id: container.name for container in source.containers}
        self._used = {
            mount.source for container in source.containers if container.running for mount in container.mounts
        }
        self.done: list[tuple[Kind, str]] = []
        self.failed: list[Skipped] = []
        self._missing: set[str] = set()
        """Volumes without their data."""

    def import_all(self, plan: Plan) -> None:
        """Everything of the plan."""
        self._remove_leftovers()
        self._missing = {skipped.name for skipped in plan.left if skipped.kind == "volume" and skipped.damaged}
        for image, tags in plan.images:
            self._import_object("image", image.name, partial(self._import_image, image, tags))
        for volume in plan.volumes:
            self._import_object("volume", volume.name, partial(self._import_volume, volume))
        for network in plan.networks:
            self._import_object("network", network.name, partial(self._import_network, network))
        for container in plan.containers:
            self._import_object("container", container.name, partial(self._import_container, container))

    def _import_object(self, kind: Kind, name: str, carry: Callable[[], None]) -> None:
        self._reporter.begin_object(kind, name)
        try:
            carry()
        except (ShoalError, OSError, RecursionError) as error:
            self.failed.append(Skipped(kind, name, str(error), damaged=True))
            self._reporter.report_failure(str(error))
            if kind == "volume":
                self._missing.add(name)
        else:
            self.done.append((kind, name))

    def _remove_leftovers(self) -> None:
        """Take away the leftovers of a killed import."""
        for container in self._engine.get("/containers/json", local=1, all=1, filters={"status": ["created"]}):
            if any(name.strip("/").startswith(HALF_MADE) for name in container["Names"]):
                self._engine.delete(f"/containers/{container['Id']}", force=1)

    # --- the kinds -----------------------------------------------------------------------------------------------

    def _import_image(self, image: Image, tags: Sequence[str]) -> None:
        try:
            self._engine.get(f"/images/{image.id}/json")
        except NotFound:
            pieces = image_archive(image, self._layers(image), tags, self._known)
            self._engine.load(self._reporter.count_bytes(pieces))
            self._known.update(image.diff_ids)
            return
        for tag in tags:
            repository, _, word = tag.rpartition(":")
            self._engine.post(f"/images/{image.id}/tag", repo=repository, tag=word)

    def _import_volume(self, volume: Volume) -> None:
        body = {"Name": volume.name, "Driver": "local", "DriverOpts": volume.options, "Labels": volume.labels}
        created = self._engine.post("/volumes/create", body)
        if volume.data is None:
            self._reporter.note("its driver options point to its data, so nothing was copied")
            return
        if volume.linked:
            self._reporter.note(f"its data is behind a symlink: {volume.linked}")
        if self._engine.get("/containers/json", local=1, filters={"volume": [volume.name]}):
            raise Conflict("it already exists and is empty, but a running container uses it")
        if volume.name in self._used:
            self._reporter.note("a running dockerd container uses it, so the copy may be inconsistent")
        try:
            self._fill_directory(
                volume.data,
                Path(created["Mountpoint"]),
                Copying(live=True, owner=make_owner_mapper(*self._roots), on_progress=self._reporter.count),
            )
        except BaseException:
            if volume.name not in self._before:  # or a program would begin again in an empty volume
                with contextlib.suppress(ShoalError):
                    self._engine.delete(f"/volumes/{volume.name}")
            raise

    def _import_network(self, network: Network) -> None:
        body = dict(network.create_body)
        if network.bridge in self._interfaces():
            # With the same subnet on two bridges, the host would send the other bridge's packets to the older bridge.
            if not network.free_subnet:
                raise Conflict(
                    f"dockerd's interface {network.bridge} still has its subnet: when dockerd is stopped, "
                    f"`ip link delete {network.bridge}` removes it, and dockerd recreates it when it starts"
                )
            body["IPAM"] = {**body["IPAM"], "Config": []}
            self._reporter.note(f"it got a different subnet, because dockerd's interface {network.bridge} is still up")
        self._engine.post("/networks/create", body)

    def _import_container(self, container: Container) -> None:
        if missing := sorted(self._missing & {mount.source for mount in container.mounts}):
            raise NotFound(f"its volume {missing[0]} has not been imported")
        image = self._image_name(container)
        passing = HALF_MADE + container.id[:12]
        created = self._engine.post("/containers/create", create_request(container, image, self._names), name=passing)
        try:
            data = self._engine.get(f"/containers/{created['Id']}/json")["GraphDriver"]["Data"]
            how = Copying(
                live=True, overlay=True, owner=make_owner_mapper(self._roots[0]), on_progress=self._reporter.count
            )
            self._fill_directory(container.upper, Path(data["UpperDir"]), how)
            self._engine.post(f"/containers/{created['Id']}/rename", name=container.name)
        except BaseException:
            with contextlib.suppress(ShoalError):
                self._engine.delete(f"/containers/{created['Id']}", force=1)
            raise
        if container.running:
            self._reporter.note("it is running in dockerd, and was imported as stopped")

    def _image_name(self, container: Container) -> str:
        """The name for the container's image: the user's, if that name means the same image here. Raises NotFound."""
        called = str(container.config.get("Image") or "")
        with contextlib.suppress(ShoalError):
            if called and self._engine.get(f"/images/{called}/json")["Id"] == container.image:
                return called
        try:
            self._engine.get(f"/images/{container.image}/json")
        except NotFound:
            raise NotFound(f"its image {called or container.image} has not been imported") from None
        return container.image

    def _fill_directory(self, source: Path, target: Path, how: Copying) -> None:
        """Put the content of `source` into the empty directory `target`, all at once."""
        beside = target.with_name(target.name + _BESIDE)
        remove_tree(beside)
        beside.mkdir(mode=0o700)
        try:
            with _open_directory(source) as there, _open_directory(beside) as here:
                copy_tree(there, here, how)
                sync_filesystem(here)
            beside.rename(target)
        finally:
            remove_tree(beside)


@contextlib.contextmanager
def _open_directory(directory: Path) -> Iterator[int]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
