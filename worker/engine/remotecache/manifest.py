"""Build caches in registries and directories (`--cache-to`): the steps of a build as one artifact, and within images.

The artifact has BuildKit's form. Steps are found by their records (`chains.py`). A field that BuildKit passes over has
the images of whole stages besides, for steps without a key.
"""

import base64
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from api.errors import InvalidArgument
from worker.engine.files import limits
from worker.engine.images import reference as references
from worker.engine.images.manifest import DIFF_ID, OCI_CONFIG, Descriptor, Manifest
from worker.engine.images.model import RootFS
from worker.engine.images.reference import digest_of
from worker.engine.registry.decoding import decode_json
from worker.engine.registry.interfaces import BlobStore
from worker.engine.remotecache.chains import Chain, Key, Record, Records, Result, build_records

CACHE_CONFIG = "application/vnd.buildkit.cacheconfig.v0"
INLINE = "moby.buildkit.cache.v0"
"""The field of an image's configuration with the records of its steps."""


class AboutLayer(msgspec.Struct, omit_defaults=True, rename="camel"):
    """A layer, where no manifest describes it."""

    media_type: str = ""
    diff_id: str = msgspec.field(name="diffID", default="")
    size: int = 0


class CacheLayer(msgspec.Struct, omit_defaults=True):
    blob: str
    parent: int = 0
    """The layer below by number; -1 for none."""
    about: AboutLayer | None = msgspec.field(name="annotations", default=None)


class CachedImage(msgspec.Struct):
    """The image of a step."""

    config: bytes
    """The configuration, byte for byte."""
    layers: list[int]
    """Numbers in the artifact, lowest first."""


class CacheConfig(msgspec.Struct, kw_only=True):
    layers: list[CacheLayer] = []
    records: list[Record] = []
    images: list[CachedImage] = msgspec.field(name="shoal.images", default=[])


class MadeStep(msgspec.Struct, frozen=True):
    """A step of a build, for caches."""

    key: Key
    chain: str
    """The chain id of its files."""
    created: str


class InlineCache(msgspec.Struct):
    """The steps of a build, for the caches that the client wants."""

    every: bool = False
    """Also those of stages whose files are only copied (`mode=max`)."""
    steps: list[MadeStep] = msgspec.field(default_factory=list)


def build_artifact(
    chains: Mapping[str, Descriptor], images: Sequence[tuple[bytes, Sequence[str]]], steps: Sequence[MadeStep] = ()
) -> tuple[bytes, list[dict[str, Any]]]:
    """The configuration of a cache, and the layers for its manifest. Pure.

    Args:
        chains: the compressed layers by chain id, with their diff ids as annotations.
        images: configurations, with the chain ids of their layers.
        steps: those of other chains are only there to find the others.
    """
    config = _build_config(chains, images, steps)
    layers = [
        {
            "mediaType": descriptor.mediaType,
            "digest": descriptor.digest,
            "size": descriptor.size,
            "annotations": descriptor.annotations,
        }
        for descriptor in chains.values()
    ]
    return msgspec.json.encode(config), layers


def build_index(
    chains: Mapping[str, Descriptor], images: Sequence[tuple[bytes, Sequence[str]]], steps: Sequence[MadeStep] = ()
) -> bytes:
    """The configuration of a cache that has no manifest, with the arguments of `build_artifact`. Pure."""
    config = _build_config(chains, images, steps)
    for layer, descriptor in zip(config.layers, chains.values(), strict=True):
        layer.about = AboutLayer(descriptor.mediaType, (descriptor.annotations or {}).get(DIFF_ID, ""), descriptor.size)
    return msgspec.json.encode(config)


def _build_config(
    chains: Mapping[str, Descriptor], images: Sequence[tuple[bytes, Sequence[str]]], steps: Sequence[MadeStep]
) -> CacheConfig:
    numbers = {chain: number for number, chain in enumerate(chains)}
    below: dict[str, int] = {}
    for _config, own in images:
        for under, chain in zip(("", *own), own, strict=False):
            below[chain] = numbers[under] if under else -1
    return CacheConfig(
        layers=[CacheLayer(layer.digest, below[chain]) for chain, layer in chains.items()],
        records=_build_records(numbers, steps),
        images=[CachedImage(config, [numbers[chain] for chain in own]) for config, own in images],
    )


def _build_records(numbers: Mapping[str, int], steps: Sequence[MadeStep]) -> list[Record]:
    return build_records(
        {step.key: Result(numbers[step.chain], step.created) for step in steps if step.chain in numbers}
    )


def with_steps(config: bytes, chains: Sequence[str], steps: Sequence[MadeStep]) -> bytes:
    """An image's configuration with the records of its steps (`--cache-to type=inline`). Raises InvalidArgument."""
    document = _decode(config, dict[str, Any])
    records = _build_records({chain: number for number, chain in enumerate(chains)}, steps)
    return msgspec.json.encode({**document, INLINE: base64.b64encode(msgspec.json.encode(records)).decode()})


class KnownLayer(msgspec.Struct, frozen=True):
    """A layer of a cache."""

    diff_id: str
    blob: Descriptor | None
    """None for a layer that is on this host."""
    below: int
    """The number of the layer below; -1 for none."""


class KnownFiles(msgspec.Struct, frozen=True):
    """The files of a step in a cache."""

    layers: Sequence[KnownLayer]
    """Lowest first."""
    created: str


class KnownSteps:
    """The steps of a cache that their keys find."""

    def __init__(
        self,
        records: Sequence[Record],
        layers: Sequence[KnownLayer],
        blobs: BlobStore | None = None,
    ) -> None:
        """`blobs`: where the layers are; None for this host. Raises InvalidArgument."""
        self._records = Records(records)
        self._layers = layers
        self.blobs = blobs

    def find(self, key: Key) -> KnownFiles | None:
        """Raises InvalidArgument for a step with a layer that does not exist."""
        result = self._records.find(key)
        if result is None:
            return None
        numbers = result.layers if isinstance(result, Chain) else self._down_from(result.layer)
        if any(not 0 <= number < len(self._layers) for number in numbers):
            raise InvalidArgument("invalid build cache: a layer is missing")
        return KnownFiles([self._layers[number] for number in numbers], result.created)

    def _down_from(self, number: int) -> list[int]:
        numbers: list[int] = []
        while number != -1 and len(numbers) <= limits.LAYERS_MAX:
            numbers.insert(0, number)
            number = self._layers[number].below if 0 <= number < len(self._layers) else -1
        return numbers if len(numbers) <= limits.LAYERS_MAX else [-1]


class BuildCache(msgspec.Struct, frozen=True):
    """What a cache has."""

    images: Sequence[str]
    """Images of whole stages, which are here now."""
    steps: KnownSteps


def config_of(manifest: Manifest) -> Descriptor | None:
    """The configuration of a cache; None if the manifest is no cache's. Older caches are indexes."""
    parts = [*([manifest.config] if manifest.config is not None else []), *manifest.manifests]
    return next((part for part in parts if part.mediaType == CACHE_CONFIG), None)


def read_config(raw: bytes) -> CacheConfig:
    """Raises InvalidArgument."""
    return _decode(raw, CacheConfig)


def manifest_of(config: CacheConfig) -> Manifest:
    """The manifest that a cache without one would have. Raises InvalidArgument."""
    matches = []
    for layer in config.layers:
        about = layer.about
        if about is None or not about.diff_id or about.size < 0:
            raise InvalidArgument("invalid build cache: a layer is not described")
        references.check_digest(layer.blob)
        annotations = {DIFF_ID: about.diff_id}
        matches.append(
            Descriptor(mediaType=about.media_type, digest=layer.blob, size=about.size, annotations=annotations)
        )
    return Manifest(layers=matches)


def _decode[T](raw: bytes, kind: type[T]) -> T:
    try:
        return decode_json(raw, kind)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid build cache: {error}") from error


def steps_of(manifest: Manifest, config: CacheConfig, blobs: BlobStore) -> KnownSteps:
    """The steps of a cache. Raises InvalidArgument."""
    described = {layer.digest: layer for layer in (*manifest.layers, *manifest.manifests)}
    if any(layer.blob not in described for layer in config.layers):
        raise InvalidArgument("invalid build cache: a layer is missing")
    layers = [
        KnownLayer((described[layer.blob].annotations or {}).get(DIFF_ID, ""), described[layer.blob], layer.parent)
        for layer in config.layers
    ]
    return KnownSteps(config.records, layers, blobs)


class _CachedWithin(msgspec.Struct):
    """An image's configuration with the records of its steps."""

    rootfs: RootFS = msgspec.field(default_factory=RootFS)
    records: str = msgspec.field(name=INLINE, default="")


def steps_within(config: bytes) -> KnownSteps | None:
    """The steps in the configuration of an image that is on this host; None for none. Raises InvalidArgument."""
    image = _decode(config, _CachedWithin)
    if not image.records:
        return None
    try:
        records = _decode(base64.b64decode(image.records, validate=True), list[Record])
    except ValueError as error:
        raise InvalidArgument(f"invalid build cache: {error}") from error
    layers = [KnownLayer(diff_id, None, number - 1) for number, diff_id in enumerate(image.rootfs.diff_ids)]
    return KnownSteps(records, layers)


def images_of(manifest: Manifest, config: CacheConfig) -> list[tuple[bytes, Manifest]]:
    """The images in a cache: each configuration, with a manifest of its layers. A cache by BuildKit has none. Raises
    InvalidArgument."""
    if len(config.images) > limits.CACHED_IMAGES_MAX:
        raise InvalidArgument(f"invalid build cache: it has more than {limits.CACHED_IMAGES_MAX} images")
    images = []
    for image in config.images:
        if any(not 0 <= number < len(manifest.layers) for number in image.layers):
            raise InvalidArgument("invalid build cache: a layer is missing")
        digest = digest_of(image.config)
        own = Descriptor(mediaType=OCI_CONFIG, digest=digest, size=len(image.config))
        images.append((image.config, Manifest(config=own, layers=[manifest.layers[number] for number in image.layers])))
    return images
