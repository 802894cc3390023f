"""The registry's image behind a name, without a pull: clients pin the images of services to the digest."""

import logging

import msgspec

from api.errors import Forbidden, InvalidArgument, NotFound, ShoalError, Unauthorized, Upstream
from api.types.auth import AuthConfig
from api.types.distribution import ContentDescriptor, ContentPlatform, Distribution
from base import decoding
from worker.engine.files import limits
from worker.engine.images import documents
from worker.engine.images.manifest import Manifest, parse_manifest
from worker.engine.images.reference import Reference
from worker.engine.registry.client import Repository
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.documentcache import DocumentCache
from worker.engine.registry.endpoints import list_endpoints
from worker.engine.registry.responses import RegistryError

log = logging.getLogger(__name__)
_KINDS: dict[int, type[ShoalError]] = {401: Unauthorized, 403: Forbidden, 404: NotFound}


class _Declared(ContentPlatform, kw_only=True):
    """Clients also get `os.version` and `os.features`, which the engine's `Platform` drops."""

    architecture: str = ""
    os: str = ""


class _Entry(msgspec.Struct):
    platform: _Declared | None = None


class _Index(msgspec.Struct):
    manifests: list[_Entry] = []


async def inspect_distribution(
    reference: Reference, auth: AuthConfig | None, config: RegistryConfig, cache: DocumentCache, *, platforms: bool
) -> Distribution:
    """The digest, from the mirrors first. Without `platforms`, no request counts as a pull.

    Raises Unauthorized, Forbidden and NotFound by the registry's response, and Upstream if no endpoint can be reached.
    """
    refused: ShoalError | None = None
    for endpoint in await list_endpoints(reference, config):
        try:
            async with Repository(endpoint, reference.path, auth, config, cache=cache) as repository:
                if not platforms and (head := await repository.head_manifest(reference.digest or reference.tag)).digest:
                    descriptor = ContentDescriptor(media_type=head.media_type, digest=head.digest, size=head.size)
                    return Distribution(descriptor=descriptor, platforms=[])
                return await _inspect_repository(repository, reference)
        except ShoalError as error:
            # The response of a registry says more than a later failed connection.
            if refused is None or type(error) is not Upstream:
                refused = error
            if type(error) is not Upstream and not endpoint.mirror:
                break  # the registry itself has answered: credentials go no other way
    assert refused is not None, "there is always an endpoint"
    raise error_for(refused)


def error_for(error: ShoalError) -> ShoalError:
    """A registry's refusal as a kind of error. `denied` is a 403, whatever the status."""
    if not isinstance(error, RegistryError):
        return error
    status = 403 if error.message.startswith("denied") else error.status
    return _KINDS.get(status, Upstream)(error.message)


async def _inspect_repository(repository: Repository, reference: Reference) -> Distribution:
    raw, media_type, digest = await repository.manifest(reference.digest or reference.tag)
    manifest = parse_manifest(raw, media_type)
    return Distribution(
        descriptor=ContentDescriptor(media_type=manifest.mediaType or media_type, digest=digest, size=len(raw)),
        platforms=await _fetch_platforms(repository, manifest, raw),
    )


async def _fetch_platforms(repository: Repository, manifest: Manifest, document: bytes) -> list[ContentPlatform]:
    if manifest.config is None:
        entries = documents.decode(document, _Index, "manifest").manifests
        return [
            decoding.convert(one.platform, ContentPlatform, from_attributes=True)
            for one in entries
            if one.platform is not None
        ]
    try:
        raw = await repository.small_blob(manifest.config.digest, limits.CONFIG_MAX)
        platform = documents.decode(raw, ContentPlatform, "image configuration")
    except (InvalidArgument, Upstream) as error:
        log.info("platform of an image is not known image=%s reason=%s", manifest.config.digest, error)
        return []
    return [platform]
