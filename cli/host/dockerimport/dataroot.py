"""The content of a dockerd's data root, whether dockerd runs or not. Nothing there is changed. Blocking.

An unreadable record is reported and left out. Names and ids for paths are checked first.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec
from msgspec.structs import replace

from api.errors import NotFound, ShoalError
from api.types.base import Api
from api.types.container import TASK_ID_LABEL
from cli.host.dockerimport import containerd, networks, overlay2
from cli.host.dockerimport.boltfile import parse_file
from cli.host.dockerimport.files import each_of, hex_digits, names_in, read_content
from cli.host.dockerimport.layers import Layer
from cli.host.dockerimport.source import Container, Image, MountPoint, Network, Skipped, Source, Volume
from worker.engine.containers.config.names import check_name
from worker.engine.images import documents
from worker.engine.volumes.options import LOCAL
from worker.engine.volumes.options import check_name as check_volume


class _VolumeLabels(Api, kw_only=True):
    driver: str = ""
    labels: dict[str, str] | None = None
    options: dict[str, str] | None = None


class _VolumeMount(Api, kw_only=True):
    """`opts.json` of a volume: the mount from its options."""

    mount_type: str = ""
    mount_opts: str = ""
    mount_device: str = ""


class _State(Api, kw_only=True):
    running: bool = False
    removal_in_progress: bool = False
    dead: bool = False


class _MountPoint(Api, kw_only=True):
    type: str = ""
    name: str = ""
    source: str = ""
    destination: str = ""
    rw: bool = msgspec.field(name="RW", default=False)


class _Networks(Api, kw_only=True):
    networks: dict[str, dict[str, Any] | None] | None = None


class _Container(Api, kw_only=True):
    """`config.v2.json`"""

    name: str = ""
    image: str = ""
    driver: str = overlay2.DRIVER
    config: dict[str, Any]
    state: _State = msgspec.field(default_factory=_State)
    mount_points: dict[str, _MountPoint] | None = None
    network_settings: _Networks = msgspec.field(default_factory=_Networks)


class Store(Protocol):
    """A store of images and writable layers."""

    @property
    def there(self) -> bool: ...

    def images(self, left: list[Skipped]) -> Sequence[Image]:
        """All images; unreadable images go to `left`."""

    def layers(self, image: Image) -> Sequence[Layer]:
        """The layers of an image, lowest first. Raises InvalidArgument, OSError."""

    def upper(self, container: str) -> Path:
        """The directory with a container's own files. Raises as `layers`."""


class DataRoot:
    """The data root of a dockerd. After a change from one store to another, both are read."""

    def __init__(self, root: Path, containerd_root: Path | None = None) -> None:
        """`containerd_root`: the root of dockerd's containerd, if not in the usual location. Raises NotFound."""
        self._root = root
        # dockerd starts a containerd of its own, or uses the system's.
        candidates = (root / "containerd/daemon", containerd_root or root.parent / "containerd")
        known: list[tuple[str, Store]] = [(containerd.DRIVER, containerd.Containerd(path)) for path in candidates]
        known.append((overlay2.DRIVER, overlay2.Overlay2(root)))
        self._stores = {driver: store for driver, store in reversed(known) if store.there}
        """The latest last."""
        if not self._stores and not any((root / name).is_dir() for name in ("image", "volumes")):
            raise NotFound(f"{root} is not the data root of a dockerd")
        self._store_by_image: dict[str, Store] = {}
        """By image."""
        self._ids: dict[str, str] = {}
        """Image ids, by their names in containers' records."""

    def read(self) -> Source:
        """The whole content."""
        left: list[Skipped] = []
        return Source(
            images=self._read_images(left),
            volumes=self._read_volumes(left),
            networks=self._read_networks(left),
            containers=each_of("container", names_in(self._root / "containers"), self._read_container, left),
            left=left,
        )

    def layers(self, image: Image) -> Sequence[Layer]:
        """Lowest first. Raises InvalidArgument, OSError."""
        return self._store_by_image[image.id].layers(image)

    def _read_images(self, left: list[Skipped]) -> Sequence[Image]:
        """Of an image or tag in both stores, containerd's counts: dockerd's newer store."""
        images: list[Image] = []
        tags: set[str] = set()
        for driver in names_in(self._root / "image"):
            if driver != overlay2.DRIVER and names_in(self._root / "image" / driver / "imagedb/content/sha256"):
                why = "this storage driver is not supported: copy them with docker save"
                # Beside a readable store, such images are leftovers from earlier days.
                left.append(Skipped("image", f"of storage driver {driver}", why, damaged=not self._stores))
        for store in reversed(self._stores.values()):
            for image in store.images(left):
                self._ids[image.called or image.id] = image.id
                if image.id not in self._store_by_image:
                    self._store_by_image[image.id] = store
                    images.append(replace(image, tags=[tag for tag in image.tags if tag not in tags]))
                    tags.update(image.tags)
        return images

    # --- volumes -------------------------------------------------------------------------------------------------

    def _read_volumes(self, left: list[Skipped]) -> Sequence[Volume]:
        """With labels and options, kept in a single file for all volumes."""
        known: Mapping[str, bytes] = {}
        try:
            data = read_content(self._root / "volumes/metadata.db")
            records = parse_file(data).at(b"volumes").values()
            known = {key.decode(errors="replace"): value for key, value in records if value}
        except FileNotFoundError:
            pass
        except (ShoalError, OSError) as error:
            left.append(Skipped("volume", "metadata.db", f"failed to read the volume labels: {error}", damaged=True))
        names = sorted({*names_in(self._root / "volumes"), *known})
        return each_of("volume", names, lambda name: self._read_volume(name, known.get(name, b"")), left)

    def _read_volume(self, name: str, record: bytes) -> Volume | Skipped:
        about = documents.decode(record, _VolumeLabels, "metadata.db") if record else _VolumeLabels()
        if about.driver not in ("", LOCAL):
            return Skipped("volume", name, f"it belongs to a volume plugin: {about.driver}")
        check_volume(name)
        path = self._root / "volumes" / name
        options = {key: value for key, value in (about.options or _options_from_mount(path)).items() if value}
        elsewhere = bool(options.get("type") or options.get("device"))
        data = None if elsewhere else path / "_data"
        if data is None:
            return Volume(name, about.labels or {}, options, None, empty=True)
        real = data.resolve()
        linked = str(real) if real != self._root.resolve() / "volumes" / name / "_data" else ""
        return Volume(name, about.labels or {}, options, data, empty=not any(data.iterdir()), linked=linked)

    # --- networks ------------------------------------------------------------------------------------------------

    def _read_networks(self, left: list[Skipped]) -> Sequence[Network]:
        try:
            data = read_content(self._root / "network/files/local-kv.db")
            records = [
                value[networks.INDEX_BYTES :]
                for key, value in parse_file(data).at(b"libnetwork").values()
                if key.startswith(networks.PREFIX)
            ]
        except FileNotFoundError:
            return []
        except (ShoalError, OSError) as error:
            left.append(Skipped("network", "local-kv.db", f"failed to read the networks: {error}", damaged=True))
            return []
        numbered = {f"number {number}": record for number, record in enumerate(records, 1)}
        all_networks = each_of("network", numbered, lambda name: networks.read(numbered[name]), left)
        return [network for network in all_networks if network.name not in networks.PREDEFINED]

    # --- containers ----------------------------------------------------------------------------------------------

    def _read_container(self, name: str) -> Container | Skipped:
        directory = self._root / "containers" / hex_digits(name)
        record = documents.decode(read_content(directory / "config.v2.json"), _Container, "config.v2.json")
        host = documents.decode(read_content(directory / "hostconfig.json"), dict[str, Any], "hostconfig.json")
        called = check_name(record.name)
        if record.state.dead or record.state.removal_in_progress:
            return Skipped("container", called, "it was being removed")
        if host.get("AutoRemove"):
            return Skipped("container", called, "it is removed when it stops (--rm)")
        if TASK_ID_LABEL in (record.config.get("Labels") or {}):
            return Skipped("container", called, "it is a swarm task")
        store = self._stores.get(record.driver)
        if store is None:
            return Skipped("container", called, f"its storage driver {record.driver} is not supported", damaged=True)
        return Container(
            id=name,
            name=called,
            image=self._ids.get(record.image, record.image),
            config=_with_image(record.config, record.image, self._ids),
            host_config=host,
            endpoints={key: value or {} for key, value in (record.network_settings.networks or {}).items()},
            mounts=[
                MountPoint(
                    mount_point.type or ("volume" if mount_point.name else "bind"),
                    path,
                    mount_point.name or mount_point.source,
                    mount_point.rw,
                )
                for path, mount_point in sorted((record.mount_points or {}).items())
            ],
            upper=store.upper(name),
            running=record.state.running,
        )


def _with_image(config: Mapping[str, Any], called: str, ids: Mapping[str, str]) -> dict[str, Any]:
    """Compose names its image in a label: the label gets the image's id here."""
    labels = config.get("Labels")
    if not isinstance(labels, dict) or called not in ids:
        return dict(config)
    return {**config, "Labels": {key: ids[called] if value == called else value for key, value in labels.items()}}


def _options_from_mount(volume: Path) -> dict[str, str]:
    """Options derived from their mount, if dockerd has not kept them otherwise."""
    try:
        stored = documents.decode(read_content(volume / "opts.json"), _VolumeMount, "opts.json")
    except FileNotFoundError:
        return {}
    return {"type": stored.mount_type, "o": stored.mount_opts, "device": stored.mount_device}
