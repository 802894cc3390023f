"""`Tools` belong to all builds of this host, and a `Job` to all stages of one build."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

import msgspec

from api.errors import InvalidArgument, NotFound, Upstream
from api.types.auth import AuthConfig
from api.types.build import BuildFailed, BuildInputs, BuildRequest
from base.locks import KeyedLocks
from base.offload import Pool
from worker.engine.builder.client import ClientRequests
from worker.engine.builder.contexts import Contexts
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.lint import Checks, Finding
from worker.engine.builder.dockerfile.stages import Plan
from worker.engine.builder.scope import BuildScope
from worker.engine.builder.steps.cachemounts import CacheMounts
from worker.engine.builder.steps.committer import Committer
from worker.engine.builder.steps.runner import Runner
from worker.engine.builder.steps.workspace import Workspace
from worker.engine.containers.engine import Containers
from worker.engine.images import reference as references
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.model import no_such_image_error, platform_of
from worker.engine.images.platforms import HOST, Platform, choose_best, wanted_platform
from worker.engine.images.progress import Report
from worker.engine.images.reference import DEFAULT_DOMAIN
from worker.engine.images.store import ImageStore
from worker.engine.interfaces import ImageView
from worker.engine.registry.registries import Registries
from worker.engine.remap import NOT_REMAPPED, Remap
from worker.engine.remotecache.manifest import InlineCache, KnownSteps


class Tools(msgspec.Struct, frozen=True):
    """The parts that all builds use."""

    store: ImageStore
    registries: Registries
    containers: Containers
    workspace: Workspace
    committer: Committer
    caches: CacheMounts
    disk: Pool
    remap: Remap = NOT_REMAPPED
    """Used only for containers of RUN. COPY and ADD work on the files as they are in images."""
    steps: KeyedLocks = msgspec.field(default_factory=KeyedLocks)
    """One lock for each step: a second build with the same step waits, and then finds the step in the cache."""
    limits: BuildScope | None = None
    """In the copy for a build of a stack's certificate."""

    async def local_image(self, name: str, platform: Platform | None) -> ImageView:
        """For each name that comes from the client. Raises NotFound, also for an image outside its scope."""
        view = await self.store.resolve_for(name, platform)
        earlier = self._find_displaced(name, platform or HOST)
        if earlier is not None and self._may_use(earlier, name):
            return await self.store.resolve(earlier)
        if self.limits is not None and not self.limits.may_use(view.id):
            raise no_such_image_error(name)
        return view

    def _find_displaced(self, name: str, platform: Platform) -> str | None:
        """The image that a tag stood for before a task's pull. Whoever deploys a service must not choose the base
        image of other people's builds."""
        index = self.store.index
        if references.is_full_id(name) or not index.displaced:
            return None
        images = index.displaced_images(str(references.parse(name).tagged()))
        by_platform = {str(platform_of(index.configs[image])): image for image in images}
        return choose_best(by_platform, platform) or next(iter(images), None)

    def _may_use(self, image: str, name: str) -> bool:
        """For an image that has lost its name, and with it the grant for that name."""
        if self.limits is None or self.limits.may_use(image):
            return True
        return self.limits.scope.has(f"image:{references.parse(name).familiar_name}")

    async def pull(self, name: str, login: AuthConfig | None, report: Report) -> str:
        """For this host's platform. A build with a scope leaves the names of this host as they are."""
        if self.limits is None:
            return await self.registries.pull(name, login, report)
        try:
            return await self.registries.fetch(name, login, report, HOST)
        except (NotFound, Upstream) as error:
            grant = f"image:{references.parse(name).familiar_name}"
            if self.limits.scope.has(grant):
                raise
            remedy = self.limits.scope.describe_remedy([grant])
            raise error.reword(
                f"{error.message}. Check the name and the login. A copy on the manager needs a grant. {remedy}"
            ) from error


class Job(msgspec.Struct):
    """One running build."""

    tools: Tools
    plan: Plan
    request: BuildRequest
    arguments: BuildArguments
    contexts: Contexts
    client: ClientRequests
    runner: Runner
    pins: Ingestion
    """Keeps the layers of every image below the build until the build ends."""
    sources: Sequence[str] = ()
    """Images named as cache."""
    caches: Sequence[KnownSteps] = ()
    """Caches whose steps are found by keys."""
    noted: InlineCache | None = None
    """The steps that have keys; None if nobody will export a cache."""
    checks: Checks = msgspec.field(default_factory=Checks)
    classic: bool = True
    """Follow the classic builder where BuildKit differs: files from other stages belong to root, and changes of RUN to
    declared volumes are lost."""
    made: dict[str, str] | None = None
    """With several platforms, the images of the steps that were made for any platform of this build, by key: what all
    platforms have in common is made once, even without the cache."""

    layouts: Callable[[str, Platform, Report], Awaitable[str]] | None = None
    """Brings an image from a directory of the client's; None where clients have none."""

    stages: list[str] = msgspec.field(default_factory=list)
    """The images of stages, with several platforms of all."""
    taken: BuildInputs = msgspec.field(default_factory=BuildInputs)

    @property
    def platform(self) -> Platform | None:
        """The platform of the result; None if the request names none."""
        platform = wanted_platform(self.request.platform)
        return platform.usual if platform is not None and not self.classic else platform

    @property
    def skips_stages(self) -> bool:
        """Whether a stage may stay unbuilt when a cache has what others copy from it."""
        exported = self.noted is not None and self.noted.every
        return bool(self.caches) and not exported and not self.request.accounted

    @property
    def uses_cache_keys(self) -> bool:
        """Whether keys of steps are of use."""
        return bool(self.caches) or self.noted is not None

    def pin_image(self, image: str) -> None:
        """Keep the layers of an image until the build ends, even for a removed image. A prune spares the image."""
        index = self.tools.store.index
        record = index.images.get(image)
        if record is not None:
            self.pins.pin(image)
            for chain in record.chains:
                self.pins.pin(chain)
                self.pins.pin(index.layers[chain].blob)

    async def pull(self, name: str, platform: Platform | None, report: Report) -> str:
        """Pull an image, with the client's login for its registry; returns its id. With BuildKit's protocol, names on
        this host stand for its own platform: an image for another platform gets none."""
        login = await self.client.login(references.parse(name).tagged().domain)
        if self.classic:
            return await self.tools.registries.pull(name, login, report, platform)
        if platform is None or platform.usual == HOST:
            return await self.tools.pull(name, login, report)
        return await self.tools.registries.fetch(name, login, report, platform)


def warn(client: ClientRequests, checks: Checks, findings: Iterable[Finding]) -> None:
    """Warn the author of the Dockerfile. Raises BuildFailed if the Dockerfile declares warnings to be errors."""
    for finding in findings:
        if not checks.is_enabled(finding.rule, finding.line):
            continue
        client.warn(finding.short, line=finding.line, url=finding.url)
        if checks.fatal and finding.is_violation:
            text = f"lint violation found for rules: {finding.rule}"
            raise BuildFailed(text, finding.line) from InvalidArgument(text)


def login_for(domain: str, auths: Mapping[str, AuthConfig]) -> AuthConfig | None:
    """The login for a registry. The keys of `auths` are names of registries, or addresses in older formats; the
    official registry's key is `https://index.docker.io/v1/` (v1.24 "Build image from a Dockerfile")."""
    for key, auth in auths.items():
        host = key.removeprefix("https://").removeprefix("http://").partition("/")[0]
        if host in ("index.docker.io", "registry-1.docker.io"):
            host = DEFAULT_DOMAIN
        if host == domain:
            return auth
    return None
