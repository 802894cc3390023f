"""Manifests and indexes of registries: OCI image spec and Docker schema 2, read alike. Pure."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from api.errors import InvalidArgument, NotFound
from worker.engine.files import limits
from worker.engine.images import documents
from worker.engine.images import reference as references
from worker.engine.images.platforms import Platform

OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
OCI_INDEX = "application/vnd.oci.image.index.v1+json"
DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
DOCKER_LIST = "application/vnd.docker.distribution.manifest.list.v2+json"
DOCKER_CONFIG = "application/vnd.docker.container.image.v1+json"
OCI_CONFIG = "application/vnd.oci.image.config.v1+json"
PLUGIN_CONFIG = "application/vnd.docker.plugin.v1+json"
DOCKER_LAYER = "application/vnd.docker.image.rootfs.diff.tar.gzip"
DIFF_ID = "containerd.io/uncompressed"
"""The annotation without which BuildKit takes no layer of a cache."""
ACCEPTED = (DOCKER_MANIFEST, DOCKER_LIST, OCI_MANIFEST, OCI_INDEX)

_FOREIGN = ("application/vnd.docker.image.rootfs.foreign", "application/vnd.oci.image.layer.nondistributable")


def platform_to_json(platform: Platform) -> dict[str, str]:
    """A platform as indexes have it."""
    fields = {"architecture": platform.architecture, "os": platform.os, "variant": platform.variant}
    return {key: value for key, value in fields.items() if value}


class Descriptor(msgspec.Struct, kw_only=True):
    """Names a blob: digest, size in bytes, media type."""

    mediaType: str = ""  # noqa: N815 - the format's own key
    digest: str
    size: int
    platform: Platform | None = None
    annotations: dict[str, str] | None = None


def make_index_entry(digest: str, size: int, platform: Platform) -> dict[str, Any]:
    """An image's OCI manifest, as an index names it."""
    return {"mediaType": OCI_MANIFEST, "digest": digest, "size": size, "platform": platform_to_json(platform)}


def index_of(manifests: Sequence[Mapping[str, Any]]) -> bytes:
    """An OCI index of OCI manifests."""
    return msgspec.json.encode({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": manifests})


class Manifest(msgspec.Struct, kw_only=True):
    """A manifest (config and layers) or an index (manifests)."""

    schemaVersion: int = 2  # noqa: N815
    mediaType: str = ""  # noqa: N815
    config: Descriptor | None = None
    layers: list[Descriptor] = []
    manifests: list[Descriptor] = []

    @property
    def is_index(self) -> bool:
        return self.config is None and (bool(self.manifests) or self.mediaType in (OCI_INDEX, DOCKER_LIST))


_INDEXES, _MANIFESTS = (OCI_INDEX, DOCKER_LIST), (OCI_MANIFEST, DOCKER_MANIFEST)


def parse_manifest(raw: bytes, sent_as: str = "") -> Manifest:
    """A manifest or an index. Raises InvalidArgument naming the fault.

    A document readable as either of them, or as another type than the sent one, is refused: an earlier check may have
    read the document the other way (CVE-2021-41190).

    Args:
        sent_as: the media type of the response.
    """
    manifest = documents.decode(raw, Manifest, "manifest")
    if manifest.schemaVersion != 2:
        raise InvalidArgument(f"unsupported manifest schema version {manifest.schemaVersion}")
    if manifest.manifests and (manifest.config is not None or manifest.layers):
        raise InvalidArgument("invalid manifest: it names both manifests and layers")
    if (manifest.mediaType in _INDEXES and not manifest.is_index) or (
        manifest.mediaType in _MANIFESTS and manifest.is_index
    ):
        raise InvalidArgument(f"invalid manifest: it is not what its media type {manifest.mediaType} says")
    if manifest.mediaType and sent_as in (*_INDEXES, *_MANIFESTS) and sent_as != manifest.mediaType:
        raise InvalidArgument(f"invalid manifest: sent as {sent_as}, but its media type is {manifest.mediaType}")
    if not manifest.is_index and manifest.config is None:
        raise InvalidArgument("invalid manifest: it names no configuration")
    if len(manifest.layers) > limits.LAYERS_MAX:
        raise InvalidArgument(f"image has more than {limits.LAYERS_MAX} layers")
    parts = [*manifest.layers, *manifest.manifests, *([manifest.config] if manifest.config else [])]
    for part in parts:
        references.check_digest(part.digest)
        if part.size < 0:
            raise InvalidArgument(f"invalid manifest: negative size of {part.digest}")
    if any(layer.mediaType.startswith(_FOREIGN) for layer in manifest.layers):
        raise InvalidArgument("image has foreign layers, which are not supported")
    return manifest


def check_artifact(config: Descriptor, wanted: str) -> None:
    """Check the media type of a manifest's configuration. "" stands for an image's configuration, by whatever name, but
    not for a plugin's. Raises InvalidArgument with Docker's text."""
    if wanted in ("", config.mediaType) and (wanted or config.mediaType != PLUGIN_CONFIG):
        return
    kind = "plugin" if config.mediaType == PLUGIN_CONFIG else "image"
    raise InvalidArgument(f'Encountered remote "{config.mediaType}"({kind}) when fetching')


def choose_platform(manifests: Sequence[Descriptor], wanted: Platform) -> Descriptor:
    """The manifest of an index for a platform. Raises NotFound with Docker's text."""
    fitting = [
        (rank, at)
        for at, where in enumerate(descriptor.platform for descriptor in manifests)
        if where is not None and (rank := wanted.rank(where)) is not None
    ]
    if fitting:
        return manifests[min(fitting)[1]]
    # A platform without a variant says nothing about the CPU, and most have the first levels above the baseline.
    variants = {
        descriptor.platform.variant: descriptor
        for descriptor in reversed(manifests)
        if descriptor.platform is not None and wanted.is_satisfied_by(descriptor.platform)
    }
    if variants and wanted.machine == ("amd64", ""):
        return variants[min(variants)]
    unknown = [descriptor for descriptor in manifests if descriptor.platform is None]
    if len(manifests) == 1 and unknown:
        return unknown[0]
    raise NotFound(f"no matching manifest for {wanted} in the manifest list entries")
