"""`Registries`: pulls, pushes, searches and logins for the API, the builder and the swarm's tasks."""

from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound
from api.types.auth import AuthConfig
from api.types.distribution import Distribution, ImageVolumes
from api.types.image import SearchResult
from base.histogram import LONG_S, DurationHistogram
from worker.engine.images import reference as image_reference
from worker.engine.images.model import ImageConfig
from worker.engine.images.platforms import HOST, Platform, wanted_platform
from worker.engine.images.progress import Report, ignore_progress
from worker.engine.images.reference import Reference
from worker.engine.images.store import ImageStore
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.distribution import inspect_distribution
from worker.engine.registry.documentcache import DocumentCache
from worker.engine.registry.login import log_in
from worker.engine.registry.pull import Prefetch, Puller
from worker.engine.registry.push import Pusher, refers_to
from worker.engine.registry.search import search


class Registries:
    """All registries, with the images of this host. Failed and cancelled operations leave nothing behind."""

    def __init__(self, store: ImageStore, config: RegistryConfig, cache: DocumentCache | None = None) -> None:
        self.pulls = DurationHistogram(LONG_S)
        self.store = store
        self.config = config
        self._cache = cache or DocumentCache()
        self._lookup_config = replace(config, throttled_s=5 * config.retry_delay_s)
        """A client sees no progress during a look-up, so it waits only as long as a limit on bursts lasts."""
        self.puller = Puller(store, config, cache=self._cache)
        self.pusher = Pusher(store, config)

    def with_admission(self, admit: Callable[[Reference], None]) -> Registries:
        """For one client; see `RegistryConfig.admit`. Metrics, documents and running downloads stay shared."""
        return self._with_config(replace(self.config, admit=admit))

    def with_headers(self, headers: Sequence[tuple[str, str]]) -> Registries:
        """For one request; see `RegistryConfig.headers`."""
        return self._with_config(replace(self.config, headers=headers)) if headers else self

    def _with_config(self, config: RegistryConfig) -> Registries:
        own = Registries(self.store, config, self._cache)
        own.pulls, own.puller.fetcher = self.pulls, self.puller.fetcher
        return own

    async def pull(
        self,
        reference: str,
        auth: AuthConfig | None = None,
        progress: Report | None = None,
        platform: Platform | None = None,
    ) -> str:
        """Pull one image by name, name:tag or name@digest; returns its id.

        Args:
            progress: called with Docker's progress objects.
            platform: the platform to choose if the name has several; by default this machine's.

        Raises: InvalidArgument, NotFound, Upstream. Cancellation stops the downloads and keeps nothing.
        """
        return await self._pull(image_reference.parse(reference).tagged(), auth, progress or ignore_progress, platform)

    async def pull_for_task(self, reference: str, auth: AuthConfig | None, progress: Report, prefetch: Prefetch) -> str:
        """As `pull`, for a task of a swarm; see `Puller.pull`."""
        with self.pulls.measure():
            return await self.puller.pull(image_reference.parse(reference).tagged(), auth, progress, task=prefetch)

    async def fetch(self, reference: str, auth: AuthConfig | None, progress: Report, platform: Platform) -> str:
        """Pull one image for a platform, as `pull` does, but leave names as they are; returns its id.

        An image that is for a single platform is taken, whatever that is. Raises the errors of `pull`.
        """
        with self.pulls.measure():
            return await self.puller.pull(
                image_reference.parse(reference).tagged(), auth, progress, platform, named=False
            )

    async def fetch_config(
        self, reference: str, auth: AuthConfig | None, platform: Platform
    ) -> tuple[ImageConfig, str]:
        """See `Puller.fetch_config`."""
        return await self.puller.fetch_config(image_reference.parse(reference).tagged(), auth, platform)

    async def pull_tags(self, name: str, tag: str, auth: AuthConfig | None, report: Report, platform: str = "") -> None:
        """ "Create an image" by pulling. Without a tag or digest anywhere, all tags of the repository are pulled."""
        name = name.removesuffix(":")  # clients that join a repository and an empty tag
        reference, wanted = image_reference.parse(name), wanted_platform(platform)
        if tag or reference.tag or reference.digest:
            chosen = image_reference.combine(name, tag)
            if reference.digest and not chosen.digest:  # the digest says which content is meant, whatever the tag is
                chosen = reference
            await self._pull(chosen, auth, report, wanted)
            return
        tags = await self.puller.list_tags(reference, auth)
        if not tags:
            raise NotFound(f"no tags in repository {reference.familiar_name}")
        for listed_tag in tags:
            await self._pull(reference.with_tag(listed_tag), auth, report, wanted)

    async def _pull(
        self, reference: Reference, auth: AuthConfig | None, report: Report, platform: Platform | None
    ) -> str:
        with self.pulls.measure():
            image = await self.puller.pull(reference, auth, report, platform)
        await self.store.update_record(image, for_tasks=False)
        await self.store.accept_name(reference)
        return image

    async def push(
        self,
        name: str,
        tag: str,
        auth: AuthConfig | None,
        report: Report,
        *,
        announced: bool = False,
        platform: str = "",
    ) -> None:
        """ "Push an image on the registry": one tag, or without a tag all tags of the repository.

        `announced`: report the destination before the look for an image to send. `platform`: push only this one.

        Raises: InvalidArgument, NotFound, Upstream.
        """
        reference = image_reference.parse(name)
        if reference.digest:
            raise InvalidArgument("cannot push a digest reference")
        if announced:
            report(refers_to(reference))
        if tag or reference.tag:
            await self.pusher.push(
                image_reference.combine(name, tag), auth, report, announced=announced, platform=platform
            )
            return
        tags = self.store.index.tags_of(reference)
        if not tags:
            raise NotFound(f"An image does not exist locally with the tag: {reference.familiar_name}")
        for number, one in enumerate(tags):
            await self.pusher.push(one, auth, report, announced=announced or number > 0, platform=platform)

    async def inspect_distribution(self, name: str, auth: AuthConfig | None, *, platforms: bool = True) -> Distribution:
        """ "Get image information from the registry"; see `distribution.inspect_distribution`."""
        reference = image_reference.parse(name).tagged()
        return await inspect_distribution(reference, auth, self._lookup_config, self._cache, platforms=platforms)

    async def image_volumes(self, name: str, auth: AuthConfig | None) -> ImageVolumes:
        """The paths of the image's `VOLUME` instructions, and its health check, without a pull."""
        puller = Puller(self.store, self._lookup_config, cache=self._cache)
        image, _ = await puller.fetch_config(image_reference.parse(name).tagged(), auth, HOST)
        return ImageVolumes.of(image.config or {})

    async def search(
        self, term: str, limit: int, filters: Mapping[str, Sequence[str]], auth: AuthConfig | None = None
    ) -> Sequence[SearchResult]:
        """ "Search images"; see `search.search`."""
        return await search(term, limit, filters, auth, self.config)

    async def log_in(self, auth: AuthConfig) -> str:
        """ "Check auth configuration"; see `login.log_in`."""
        return await log_in(auth, self.config)
