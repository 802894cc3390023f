"""Records of the image store, and their view in memory: images, layers, references, holds. No I/O.

Invariant: every reference and every hold names an existing image; every image's chains have existing layers. A name may
stand for several platforms: then one of the images is the name's own, and the others are its companions.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Any

import msgspec

from api.errors import InvalidArgument, NotFound
from api.types.base import Record
from base import decoding
from base.ids import with_prefix
from worker.engine.files import limits
from worker.engine.images import config as image_config
from worker.engine.images import documents
from worker.engine.images import reference as references
from worker.engine.images.platforms import HOST, Platform
from worker.engine.images.reference import Reference

IMAGES, LAYERS, REFERENCES, HOLDS = "images", "image_layers", "image_references", "image_holds"
BUILT_IN = "Shoal's built-in busybox"
"""The comment in the built-in image's configuration."""


class ImageRecord(Record, kw_only=True, frozen=True, omit_defaults=True):
    """An image. Its id is the digest of its configuration, kept as a blob, byte for byte."""

    id: str
    chains: tuple[str, ...] = ()
    """Chain ids of the layers, lowest first."""
    parent: str = ""
    """The image below, for images built or committed on this host; "" for pulled, loaded and imported images."""
    tagged_ns: int = 0
    removed: bool = False
    """Removed by force while a container held the image: gone from every list, kept until the last holder lets go."""
    built: bool = False
    """Made by a build step on this host. Later builds may reuse the image for the same step."""
    cache_only: bool = False
    """A build step that was never a build's result, nor had a name: `builder.gc` may remove it."""
    brought_ns: int = 0
    """When a user last loaded or pulled the image."""
    for_tasks: bool = False
    """Only tasks of a swarm have asked for the image, so garbage collection may remove it. A user's pull, load, build
    or tag clears this."""
    unused_since_ns: int = 0
    """Since when no service or container has needed a managed image; 0 while one does."""
    manifest: bytes = b""
    """Of an image that a task pulled without an index. Other nodes verify the image's digest with it."""
    pinned_as: tuple[str, ...] = ()
    """The names under which this node has pinned services to the image."""
    classic: bool = False
    """A step of the classic builder. dockerd has an image for such a step too, unlike for a step of BuildKit."""
    for_deployment: bool = False
    """`shoal deploy` has built the image. An ordinary update of a deployed service does not take such a build."""
    named_by_hand: dict[str, int] = {}
    """When a user's own build, load or tag last gave the image each name. A cached build has an earlier one's ID."""
    own_builds: int = 0
    """How many builds other than deployments' have had the image as their result, also without giving it a name."""
    is_spare: bool = False
    """The copy of another node's pulled image, which no task here has asked for. It is removed from a short disk."""

    @property
    def is_managed(self) -> bool:
        """Whether only tasks or deployments have asked for the image, so that garbage collection may remove it."""
        belongs_to_user = self.named_by_hand or self.own_builds or self.brought_ns
        return self.for_tasks or (self.for_deployment and not belongs_to_user)


class LayerRecord(Record, kw_only=True, frozen=True, omit_defaults=True):
    """A layer on top of a chain, and its blob."""

    chain: str
    diff_id: str
    blob: str
    blob_size: int
    size: int = 0
    """Bytes in the layer's files."""
    tar_size: int = 0
    """Bytes of the uncompressed archive."""


class StatementRecord(Record, kw_only=True, frozen=True, omit_defaults=True):
    """See `api.types.build.Attestation`."""

    kind: str
    predicate: str
    """The digest of its blob."""
    file: str = ""


class ReferenceRecord(Record, kw_only=True, frozen=True, omit_defaults=True):
    """The image behind a name."""

    image: str
    platforms: dict[str, str] = {}
    """With several platforms, the image of each, in the order of the index; `image` is the one that suits this host
    best."""
    statements: dict[str, tuple[StatementRecord, ...]] = {}
    """Attestations, by image. They go along when the name is pushed."""
    documents: tuple[str, ...] = ()
    """The blobs of the documents that the images came with, the index first; see `origins`."""
    displaced: tuple[str, ...] = ()
    """The images that a tag stood for before a task's pull moved it. Builds still get these, while they exist."""

    @property
    def blobs(self) -> set[str]:
        """What the name needs beside its images."""
        return {*self.documents, *(statement.predicate for some in self.statements.values() for statement in some)}


class HoldRecord(Record, kw_only=True, frozen=True, omit_defaults=True):
    """A container's use of an image."""

    image: str
    holder: str

    @property
    def key(self) -> str:
        return f"{self.image} {self.holder}"


class RootFS(msgspec.Struct, kw_only=True):
    type: str = "layers"
    diff_ids: list[str] = []


class HistoryEntry(msgspec.Struct, kw_only=True):
    created: str = ""
    created_by: str = ""
    author: str = ""
    comment: str = ""
    empty_layer: bool = False
    step_key: str = msgspec.field(default="", name="shoal.step")
    """What `--cache-from` compares, if that is not `created_by`. An instruction does not say what its files contain."""


class ImageConfig(msgspec.Struct, kw_only=True):
    """The parts of the image configuration JSON we read (OCI image spec, "Image Configuration")."""

    created: str | None = None
    author: str = ""
    comment: str = ""
    architecture: str = ""
    os: str = ""
    os_version: str = msgspec.field(name="os.version", default="")
    variant: str = ""
    docker_version: str = ""
    container: str = ""
    config: dict[str, Any] | None = None
    container_config: dict[str, Any] | None = None
    rootfs: RootFS = msgspec.field(default_factory=RootFS)
    history: list[HistoryEntry] | None = None


def parse_config(raw: bytes) -> ImageConfig:
    """The configuration of an incoming image. Raises InvalidArgument naming the wrong field."""
    what = "image configuration"
    if len(raw) > limits.CONFIG_MAX:
        raise InvalidArgument(f"{what} is larger than {limits.CONFIG_MAX} bytes")
    config = documents.decode(raw, ImageConfig, what)
    for part in ("config", "container_config"):
        value = getattr(config, part)
        if value is not None:
            setattr(config, part, image_config.parse_settings(value, f"{what}: {part}"))
    _check_layers(config)
    return config


def _check_layers(config: ImageConfig) -> None:
    if len(config.rootfs.diff_ids) > limits.LAYERS_MAX:
        raise InvalidArgument(f"image has more than {limits.LAYERS_MAX} layers")
    for diff_id in config.rootfs.diff_ids:
        references.check_digest(diff_id)


def stored_config(raw: bytes) -> tuple[ImageConfig, list[str]]:
    """The configuration of a stored image, and the names of unusable fields, which are left out. Raises InvalidArgument
    only for a document of another kind."""
    try:
        return parse_config(raw), []
    except InvalidArgument:
        pass
    try:
        config = decoding.from_json(raw, ImageConfig)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"invalid image configuration: {error}") from error
    _check_layers(config)
    config.config, dropped = image_config.readable_settings(config.config or {})
    config.container_config = None  # the field is shown to users, and tells the steps of builds apart
    return config, dropped


class Index:
    """The store's view in memory. Changed only after the records are written."""

    def __init__(self) -> None:
        self.images: dict[str, ImageRecord] = {}
        self.configs: dict[str, ImageConfig] = {}
        self.layers: dict[str, LayerRecord] = {}
        self.idle: set[str] = set()
        """Layers without an image."""
        # A host may have thousands of images, and each step of a build asks these:
        self._children: dict[str, dict[str, None]] = {}
        """By parent; "" for images without a parent."""
        self._images_of: Counter[str] = Counter()
        """How many have a layer."""
        self._layers_of: Counter[str] = Counter()
        """Number of layers with their content in a blob."""
        self.references: dict[str, str] = {}
        self.platforms: dict[str, Mapping[str, str]] = {}
        """By name, for names with several platforms: the image of each."""
        self.statements: dict[str, Mapping[str, tuple[StatementRecord, ...]]] = {}
        """By name, for names whose images have attestations; see `ReferenceRecord`."""
        self.documents: dict[str, tuple[str, ...]] = {}
        """By name, for names that came with an index; see `ReferenceRecord`."""
        self.displaced: dict[str, tuple[str, ...]] = {}
        """By name, for tags that a task's pull has moved; see `ReferenceRecord`."""
        self._names_of: Counter[str] = Counter()
        """How many names need a blob beside their images."""
        self.holds: dict[str, set[str]] = {}

    def put_image(self, record: ImageRecord, config: ImageConfig) -> None:
        """Add an image, or replace the record of an image made again."""
        if self.is_cycle(record.id, record.parent):  # release 0.4.0 could store one
            record = msgspec.structs.replace(record, parent="")
        if record.id in self.images:
            self._remove_from_counts(self.images[record.id])
        self.images[record.id] = record
        self.configs[record.id] = config
        self._children.setdefault(record.parent, {})[record.id] = None
        self._images_of.update(record.chains)
        self.idle.difference_update(record.chains)

    def change_image(self, record: ImageRecord) -> None:
        """Replace an image's record. Its configuration never changes."""
        self.put_image(record, self.configs[record.id])

    def drop_image(self, image_id: str) -> None:
        del self.configs[image_id]
        self._remove_from_counts(self.images.pop(image_id))

    def _remove_from_counts(self, record: ImageRecord) -> None:
        """Take an image out of all counts."""
        del self._children[record.parent][record.id]
        if not self._children[record.parent]:
            del self._children[record.parent]
        for chain in record.chains:
            self._images_of[chain] -= 1
            if not self._images_of[chain]:
                del self._images_of[chain]
                if chain in self.layers:
                    self.idle.add(chain)

    def put_layer(self, layer: LayerRecord) -> None:
        """Add a layer."""
        self.layers[layer.chain] = layer
        self._layers_of[layer.blob] += 1
        if layer.chain not in self._images_of:
            self.idle.add(layer.chain)

    def drop_layer(self, chain: str) -> None:
        """Drop an idle layer."""
        blob = self.layers.pop(chain).blob
        self.idle.remove(chain)
        self._layers_of[blob] -= 1
        if not self._layers_of[blob]:
            del self._layers_of[blob]

    def needs_blob(self, digest: str) -> bool:
        """Whether the blob is an image's configuration, a layer's content, or goes along with a name."""
        return digest in self.images or digest in self._layers_of or digest in self._names_of

    def visible_images(self) -> Iterable[ImageRecord]:
        """Every image a user may see."""
        return (record for record in self.images.values() if not record.removed)

    def set_reference(self, name: str, record: ReferenceRecord) -> None:
        """Give a name to an image, or to the images of several platforms."""
        self._clear_extras(name)
        self.references[name] = record.image
        if record.platforms:
            self.platforms[name] = record.platforms
        if record.statements:
            self.statements[name] = record.statements
        if record.documents:
            self.documents[name] = record.documents
        if record.displaced:
            self.displaced[name] = record.displaced
        self._names_of.update(record.blobs)

    def forget(self, name: str) -> None:
        self._clear_extras(name)
        self.references.pop(name, None)

    def _clear_extras(self, name: str) -> None:
        """Take all from a name but its own image."""
        for blob in self.blobs_of(name):
            self._names_of[blob] -= 1
            if not self._names_of[blob]:
                del self._names_of[blob]
        self.platforms.pop(name, None)
        self.statements.pop(name, None)
        self.documents.pop(name, None)
        self.displaced.pop(name, None)

    def displaced_images(self, name: str) -> list[str]:
        """Those of `ReferenceRecord.displaced` that still exist."""
        return [
            image for image in self.displaced.get(name, ()) if image in self.images and not self.images[image].removed
        ]

    def displaced_by_task(self, name: Reference, image: str) -> tuple[str, ...]:
        """The `displaced` of a name after a task's pull has given it to an image. An image counts if a user has asked
        for it, or a build has used it."""
        if name.digest:
            return ()
        images = self.displaced_images(str(name)) or self.images_of(str(name))
        is_base = any(not self.images[old].for_tasks or self.children_of(old) for old in images)
        return tuple(images) if is_base and image not in images else ()

    def blobs_of(self, name: str) -> set[str]:
        """The blobs that go along with a name; none for an unknown name."""
        return self.get_reference(name).blobs if name in self.statements or name in self.documents else set()

    def get_reference(self, name: str) -> ReferenceRecord:
        """The record of a known name."""
        return ReferenceRecord(
            image=self.references[name],
            platforms=dict(self.platforms.get(name, {})),
            statements=dict(self.statements.get(name, {})),
            documents=self.documents.get(name, ()),
        )

    def images_of(self, name: str) -> Collection[str]:
        """All images that a name stands for; none for an unknown name."""
        own = self.references.get(name)
        return tuple(self.platforms[name].values()) if name in self.platforms else (own,) if own is not None else ()

    def other_platform_images(self, without: Collection[str] = ()) -> dict[str, str]:
        """The images that a name stands for beside its own image, each with such a name. `without`: names that don't
        count."""
        return {
            image: name
            for name, images in self.platforms.items()
            if name not in without
            for image in images.values()
            if image != self.references[name]
        }

    def is_collectable(self, image_id: str) -> bool:
        """Whether the image is managed, and no container, build or user's name depends on it."""
        record = self.images.get(image_id)
        if record is None or not record.is_managed or self.holds.get(image_id) or self.children_of(image_id):
            return False
        return not any(image_id in images.values() for images in self.platforms.values())

    def references_of(self, image_id: str) -> list[Reference]:
        """All names of an image, sorted."""
        return [references.parse(key) for key, image in sorted(self.references.items()) if image == image_id]

    def digest_of(self, reference: Reference, image_id: str) -> str:
        """The digest by which a registry knows the image of a repository; "" for an image that no registry has."""
        parsed = (references.parse(key) for key in self.references if "@" in key and image_id in self.images_of(key))
        return next((candidate.digest for candidate in parsed if candidate.repository == reference.repository), "")

    def layers_of(self, image_id: str) -> list[LayerRecord]:
        """Lowest first."""
        return [self.layers[chain] for chain in self.images[image_id].chains]

    def tags_of(self, repository: Reference) -> list[Reference]:
        """All tags of a repository, sorted."""
        every = map(references.parse, sorted(self.references))
        return [candidate for candidate in every if candidate.tag and candidate.repository == repository.repository]

    def references_by_image(self) -> dict[str, list[Reference]]:
        """All names of all images, sorted; for views of many images."""
        grouped: dict[str, list[Reference]] = {}
        for key, image in sorted(self.references.items()):
            grouped.setdefault(image, []).append(references.parse(key))
        return grouped

    def size(self, record: ImageRecord) -> int:
        """Bytes in the files of all layers."""
        return sum(self.layers[chain].size for chain in record.chains)

    def shared_sizes(self) -> dict[str, int]:
        """For each visible image, the bytes in layers shared with other visible images."""
        parents = {record.parent for record in self.visible_images()}
        named = set(self.references.values())
        counted = [record for record in self.visible_images() if record.id in named or record.id not in parents]
        users = Counter(chain for record in counted for chain in record.chains)
        return {
            record.id: sum(self.layers[chain].size for chain in record.chains if users[chain] > 1) for record in counted
        }

    def children_of(self, image_id: str) -> list[str]:
        """Images built on this image; for "", images without a parent."""
        return [child for child in self._children.get(image_id, ()) if not self.images[child].removed]

    def is_cycle(self, image: str, parent: str) -> bool:
        """Whether this parent would make the image its own ancestor, so that no walk along parents would end."""
        if image in self._children and parent in self.images and self.nearest_ancestor(parent, {image}):
            return True
        return image == parent

    def nearest_ancestor(self, image_id: str, among: Collection[str]) -> str:
        """The nearest ancestor in `among`; "" for none."""
        parent = self.images[image_id].parent
        while parent in self.images and parent not in among:
            parent = self.images[parent].parent
        return parent if parent in among else ""

    def find(self, text: str) -> str | None:
        """The image id behind a name, name@digest, id, unique prefix of an id, or digest alone.

        Raises InvalidArgument if `text` can be neither a name nor an id.
        """
        if references.is_full_id(text):
            full = "sha256:" + text.removeprefix("sha256:")
            record = self.images.get(full)
            if record is not None and not record.removed:
                return full
            # a push or pull has shown the user this digest of an index or manifest
            return next((image for name, image in self.references.items() if name.endswith(f"@{full}")), None)
        reference: Reference | None
        try:
            reference = references.parse(text).tagged()
        except InvalidArgument:
            if not references.is_id_prefix(text):
                raise
            reference = None
        if reference is not None:
            named = self.references.get(str(reference))
            if named is not None:
                return named
        if references.is_id_prefix(text):
            prefix = "sha256:" + text.removeprefix("sha256:")
            matches = with_prefix(prefix, (record.id for record in self.visible_images()))
            if len(matches) == 1:
                return matches[0]
        return None

    def get(self, text: str) -> str:
        """As `find`, but raises NotFound `No such image: NAME:TAG`."""
        record = self.find(text)
        if record is None:
            raise no_such_image_error(text)
        return record


def no_such_image_error(text: str) -> NotFound:
    """Docker's error. The CLI matches its text before a pull."""
    try:
        text = references.parse(text).tagged().familiar()
    except InvalidArgument:
        pass
    return NotFound(f"No such image: {text}")


def platform_of(config: ImageConfig) -> Platform:
    """The image's platform; this machine's, if the image names none."""
    return Platform(config.os or HOST.os, config.architecture or HOST.architecture, config.variant)


def labels_of(config: ImageConfig) -> Mapping[str, str]:
    """The image's labels."""
    return (config.config or {}).get("Labels") or {}


def minimal_config(
    config: dict[str, Any],
    diff_ids: list[str],
    created: str,
    comment: str,
    platform: Platform,
) -> bytes:
    """Configuration JSON of an image with a single layer, made here (import, built-in). Deterministic."""
    history = {"created": created, "comment": comment}
    return msgspec.json.encode(
        {
            "architecture": platform.architecture,
            "comment": comment,
            "config": config,
            "created": created,
            "history": [history],
            "os": platform.os,
            "rootfs": {"diff_ids": diff_ids, "type": "layers"},
            **({"variant": platform.variant} if platform.variant else {}),
        }
    )
