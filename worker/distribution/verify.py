"""Whether another node's description is that of a registry's reference, while the registry is down. Pure."""

from api.errors import InvalidArgument
from api.types.imagetransfer import ImageDescription
from worker.engine.images.manifest import choose_platform, parse_manifest
from worker.engine.images.model import parse_config, platform_of
from worker.engine.images.platforms import Platform
from worker.engine.images.reference import Reference, check_digest, digest_of


def check_description(name: Reference, description: ImageDescription, host: Platform, *, trusted: bool) -> None:
    """A digest proves an image by the registry's documents. Nothing proves a tag, so only a trusted node may resolve
    one. Raises InvalidArgument."""
    check_digest(description.digest)
    if name.digest not in ("", description.digest):
        raise InvalidArgument(f"it has the image under another digest, {description.digest}")
    if not trusted and not (name.digest and description.documents):
        raise InvalidArgument("it cannot prove that its image is the registry's")
    platform = platform_of(parse_config(description.config))
    if host.rank(platform) is None:
        raise InvalidArgument(f"it has the image for {platform}")
    expected = description.digest
    for raw in description.documents:
        if digest_of(raw) != expected:
            raise InvalidArgument(f"its manifest does not have the digest {expected}")
        manifest = parse_manifest(raw)
        expected = (manifest.config or choose_platform(manifest.manifests, host)).digest
    if description.documents and digest_of(description.config) != expected:
        raise InvalidArgument(f"the image's configuration does not have the digest {expected}")
