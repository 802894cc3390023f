"""Builds by BuildKit's protocol. The client gets a report about each step, and provides files, secrets and logins when
a step needs them. Only stages that the target needs are built, and independent stages run at the same time.

Invariant: a build for several platforms reads the Dockerfile and the client's files once, and makes a step once for all
platforms that have it in common.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Collection, Mapping, Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound, ShoalError
from api.types.build import DOCKERFILE, LAYOUT, BuildFailed, BuildRequest, Built
from base.clock import NS, rfc3339nano
from base.supervise import run_alongside
from base.text import parse_whole_number
from worker.engine.builder.client import Client
from worker.engine.builder.context import DEFAULT_DOCKERFILE, IGNORE_FILE, read_dockerfile, read_text_file
from worker.engine.builder.contexts import Contexts, ignore_file, named_context
from worker.engine.builder.dockerfile.arguments import BuildArguments, automatic_arguments
from worker.engine.builder.dockerfile.budget import Budget
from worker.engine.builder.dockerfile.dependencies import context_paths, stages_for, takes_files
from worker.engine.builder.dockerfile.lint import Checks, Finding, checks_of, invalid_defaults, lint
from worker.engine.builder.dockerfile.parser import BadLine, parse
from worker.engine.builder.dockerfile.stages import Plan, Stage, own_platform, plan
from worker.engine.builder.job import Job, Tools, warn
from worker.engine.builder.progress import StagePosition, StepReporter
from worker.engine.builder.sbom import scan
from worker.engine.builder.stage import StageBuild
from worker.engine.builder.stagegraph import build, declare_arguments
from worker.engine.builder.steps.runner import Runner
from worker.engine.images import reference as references
from worker.engine.images.platforms import HOST, Platform, choose_for_host, parse_platform, wanted_platform
from worker.engine.images.progress import Report, ignore_progress
from worker.engine.remotecache.importer import CacheImporter
from worker.engine.remotecache.manifest import BuildCache, KnownSteps, steps_within

EPOCH = "SOURCE_DATE_EPOCH"
"""The build argument with the date of the result, in seconds, for images that are the same each time."""
EPOCH_MAX = 253_402_300_799
"""The end of the year 9999."""


async def solve(tools: Tools, request: BuildRequest, client: Client) -> Built:
    """Build an image, or one for each platform. Raises BuildFailed where lines of the Dockerfile are to blame;
    InvalidArgument, NotFound."""
    _parse_source_date(request.build_args.get(EPOCH))
    text, ignore = await _read_build_files(tools, request, client)
    analysis = await tools.disk.run(_analyze_dockerfile, text, request, _each_platform(request, client))
    parts = analysis.parts
    warn(client, analysis.checks, analysis.findings)
    async with contextlib.AsyncExitStack() as stack, tools.store.ingest() as pins:
        sources = _Sources(tools, stack)
        job = Job(
            tools=tools,
            plan=analysis.plan,
            request=request,
            arguments=parts[0].arguments,
            contexts=Contexts(client, stack, tools.disk, named=request.contexts, wanted=analysis.paths, ignore=ignore),
            client=client,
            runner=Runner(tools.containers, request, hidden=True, is_scoped=tools.limits is not None),
            pins=pins,
            sources=sources.images,
            caches=sources.steps,
            noted=client.noted,
            checks=analysis.checks,
            classic=False,
            layouts=partial(sources.import_from_layout, client),
        )
        stack.push_async_callback(sources.drop, job.stages)
        async with run_alongside(job.contexts.ahead()) if analysis.takes_files else contextlib.nullcontext():
            await sources.find(request, client)
            for image in sources.images:
                pins.pin(image)
            images = await _build_all_platforms(job, parts, client)
        attestations = await scan(job, client, images) if request.scanner else {}
    declared = analysis.declared
    if request.scanner and any(name.startswith("BUILDKIT_SBOM_SCAN_") for name in (*declared, *request.build_args)):
        client.warn("BUILDKIT_SBOM_SCAN_STAGE and _CONTEXT are not offered: only the result was scanned")
    declared.add(EPOCH)
    unused = [
        name for name in parts[0].arguments.unused_names() if name not in declared and not name.startswith("BUILDKIT_")
    ]
    if unused:
        client.warn(f"One or more build-args [{' '.join(unused)}] were not consumed")
    built = Built(images[0])
    if request.platforms:
        built = combine_platforms({part.request.platform: image for part, image in zip(parts, images, strict=True)})
    return replace(built, stages=job.stages, taken=job.taken, attestations=attestations)


def combine_platforms(images: Mapping[str, str]) -> Built:
    """The result of a build for several platforms."""
    return Built(choose_for_host(images), images)


class _Part(msgspec.Struct, frozen=True):
    """The part of a build for one platform."""

    request: BuildRequest
    arguments: BuildArguments
    stages: Sequence[Stage]
    platforms: Mapping[int, Platform]
    """By index, the stages whose FROM names a platform."""


class _Analysis(msgspec.Struct, frozen=True):
    """What the Dockerfile and the request say before any image is read."""

    plan: Plan
    parts: Sequence[_Part]
    checks: Checks
    findings: Sequence[Finding]
    paths: Sequence[str]
    """See `context_paths`."""
    takes_files: bool
    declared: set[str]
    """The names of all ARGs."""


def _analyze_dockerfile(text: str, request: BuildRequest, each_platform: Sequence[BuildRequest]) -> _Analysis:
    """Takes time in proportion to the text, so it runs in a thread. Raises BuildFailed, InvalidArgument."""
    try:
        parsed = parse(text)
        todo = plan(parsed, request.target, request.labels)
        checks = checks_of(parsed, request.build_args)
    except BadLine as error:
        raise BuildFailed(error.message, error.line, error.last) from error
    budget = Budget()
    parts = [_analyze_part(todo, platform_request, budget) for platform_request in each_platform]
    indexes = {stage.index for part in parts for stage in part.stages}
    wanted = [stage for stage in todo.stages if stage.index in indexes]
    findings = [*lint(parsed, wanted), *invalid_defaults(todo, _predefined_arguments(todo, parts[0].request), budget)]
    return _Analysis(
        plan=todo,
        parts=parts,
        checks=checks,
        findings=checks.filter_findings(findings),
        paths=context_paths(wanted, todo.escape),
        takes_files=takes_files(wanted, todo.escape),
        declared={word.partition("=")[0] for step in parsed.instructions if step.name == "ARG" for word in step.args},
    )


def _each_platform(request: BuildRequest, client: Client) -> list[BuildRequest]:
    """A request for each platform. Raises InvalidArgument."""
    if not request.platforms:
        return [request]
    requests: dict[str, BuildRequest] = {}
    for text in request.platforms:
        platform = wanted_platform(text) or HOST
        name = str(platform.usual)
        if name in requests:
            client.warn(f'Duplicate platform result requested "{name}"')
        requests[name] = replace(request, platform=name, platforms=())
    return list(requests.values())


def _predefined_arguments(todo: Plan, request: BuildRequest) -> dict[str, str]:
    target = wanted_platform(request.platform) or HOST
    return automatic_arguments(HOST, target.usual, request.target or todo.stages[-1].name)


def _analyze_part(todo: Plan, request: BuildRequest, budget: Budget) -> _Part:
    budget.spend(10 * todo.total)  # the request can name any number of platforms
    arguments = BuildArguments(request.build_args, _predefined_arguments(todo, request), budget)
    declare_arguments(arguments, todo.meta, todo.escape)
    stages = stages_for(
        todo, todo.stages[-1], arguments, lambda name: named_context(request.contexts, name) is not None
    )
    platforms = {}
    for stage in todo.stages:
        with contextlib.suppress(InvalidArgument):  # the stage itself will say so
            if (platform := wanted_platform(own_platform(stage, arguments))) is not None:
                platforms[stage.index] = platform.usual
    return _Part(request, arguments, stages, platforms)


async def _build_all_platforms(job: Job, parts: Sequence[_Part], client: Client) -> list[str]:
    """Build for all platforms at once; returns the images."""
    if len(parts) == 1 and not job.request.platforms:
        last = await build(job, parts[0].stages, lambda stage: _make_reporter(client, job, stage, {}), at_once=True)
        return [await _apply_source_date(job, last)]
    attestations: set[str] = set()
    step_images: dict[str, str] = {}
    quiet = replace(job.checks, skipped=frozenset({"all"}))

    async def one(number: int, part: _Part) -> str:
        checks = quiet if number else job.checks  # the platforms share their warnings
        own = replace(job, request=part.request, arguments=part.arguments, made=step_images, checks=checks)
        last = await build(
            own,
            part.stages,
            lambda stage: _make_reporter(client, own, stage, part.platforms, attestations),
            at_once=True,
        )
        return await _apply_source_date(own, last)

    try:
        async with asyncio.TaskGroup() as group:
            building = [
                group.create_task(one(number, part), name=f"build {part.request.platform}")
                for number, part in enumerate(parts)
            ]
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from errors.exceptions[0].__cause__
    return [task.result() for task in building]


def _parse_source_date(text: str | None) -> str:
    """When the result shall have been made; empty for now. Raises InvalidArgument."""
    if not text:
        return ""
    seconds = parse_whole_number(text)
    if seconds is None or seconds > EPOCH_MAX:
        raise InvalidArgument(f"invalid {EPOCH}: {text!r} is not a number of seconds")
    return rfc3339nano(seconds * NS)


async def _apply_source_date(job: Job, last: StageBuild) -> str:
    """The image of a stage, with the date that the user wants."""
    text = job.request.build_args.get(EPOCH)
    if text is None:
        default = job.arguments.meta_value(EPOCH) or ""
        # BuildKit also takes names of sources. Dockerfiles that use the name for milliseconds must keep building.
        seconds = parse_whole_number(default)
        text = default if seconds is not None and seconds <= EPOCH_MAX else ""
    moment = _parse_source_date(text)
    if not moment:
        return last.state.image
    image = await job.tools.committer.backdate(last.state.image, last.older, moment)
    job.pins.pin(image)
    job.stages.append(image)
    return image


async def _read_build_files(tools: Tools, request: BuildRequest, client: Client) -> tuple[str, str | None]:
    """The Dockerfile, and the patterns for the build context; None without a build context."""
    async with run_alongside(ignore_file(client, tools.disk)) as common:
        text, own = await _read_dockerfile(tools, request, client)
        if own is not None:
            return text, own
        try:
            return text, await common
        except NotFound:
            return text, None


async def _read_dockerfile(tools: Tools, request: BuildRequest, client: Client) -> tuple[str, str | None]:
    """The Dockerfile, and the patterns of its own .dockerignore (`Dockerfile.dockerignore`); None without this file."""
    name = request.dockerfile or DEFAULT_DOCKERFILE
    wanted = [name, name + IGNORE_FILE, *([] if request.dockerfile else [name.lower()])]
    async with client.directory(DOCKERFILE, only=wanted) as files:
        path, text = await tools.disk.run(read_dockerfile, files, request.dockerfile)
        return text, await tools.disk.run(read_text_file, files, path + IGNORE_FILE)


def _make_reporter(
    client: Client, job: Job, stage: Stage, platforms: Mapping[int, Platform], attestations: set[str] | None = None
) -> StepReporter:
    """`platforms`: see `_Part`. `attestations`: see `StagePosition`; None for a build for one platform."""
    name = stage.name or (f"stage-{stage.index}" if len(job.plan.stages) > 1 else "")
    if attestations is None:
        return StepReporter(client, name, stage.steps)
    target = parse_platform(job.request.platform)
    own = platforms.get(stage.index, target)
    return StepReporter(client, name, stage.steps, StagePosition(own, target, attestations))


class _Sources:
    """The caches that the user names."""

    def __init__(self, tools: Tools, stack: contextlib.AsyncExitStack) -> None:
        """`stack`: keeps the sessions with registries until the build ends."""
        self._tools = tools
        self._stack = stack
        self._brought: set[str] = set()
        """Images of caches and of the client, which are here for this build alone."""
        self.images: list[str] = []
        self.steps: list[KnownSteps] = []

    async def find(self, request: BuildRequest, client: Client) -> None:
        """Absent images and caches are pulled, and passed over when the pull fails."""
        for name in request.cache_from:
            try:
                try:
                    await self._use_image_as_cache((await self._tools.local_image(name, None)).id)
                except NotFound:
                    await self._pull_cache(name, client)
            except ShoalError as error:
                client.warn(f"no cache from {name}: {error.message}")
        for directory, digest in request.client_caches.items():
            try:
                if not await self._import_cache(
                    CacheImporter(self._tools.registries).from_backend(client.open_cache_directory(directory), digest)
                ):
                    raise InvalidArgument("not a build cache")
            except ShoalError as error:
                client.warn(f"no cache from {directory}: {error.message}")
        for settings in request.service_caches:
            try:
                before = set(self._tools.store.index.images)
                for cache in await CacheImporter(self._tools.registries).from_github_actions(settings, self._stack):
                    self._add_cache(cache, before)
            except ShoalError as error:
                client.warn(f"no cache from GitHub's cache service: {error.message}")

    async def import_from_layout(self, client: Client, address: str, platform: Platform, report: Report) -> str:
        """Bring an image from a directory of the client's; returns its id."""
        directory, _, digest = address.removeprefix(LAYOUT).partition("@")
        before = set(self._tools.store.index.images)
        content_store = client.open_image_layout(directory.partition(":")[0])
        image = await self._tools.registries.puller.read_image(content_store, digest, platform, report)
        self._brought.update({image} - before)
        return image

    async def _pull_cache(self, name: str, client: Client) -> None:
        registries = self._tools.registries
        login = await client.login(references.parse(name).tagged().domain)
        if not await self._import_cache(
            CacheImporter(registries).from_registry(name, login, ignore_progress, self._stack)
        ):
            await self._use_image_as_cache(await self._tools.pull(name, login, ignore_progress))

    async def _use_image_as_cache(self, image: str) -> None:
        """Take the steps of an image."""
        self.images.append(image)
        steps = steps_within(await self._tools.store.config_bytes(image))
        self.steps += [steps] if steps is not None else []

    async def _import_cache(self, reading: Awaitable[BuildCache | None]) -> bool:
        """Take the steps of a cache; False if it is none. Raises the errors of `reading`."""
        before = set(self._tools.store.index.images)
        cache = await reading
        if cache is None:
            return False
        self._add_cache(cache, before)
        return True

    def _add_cache(self, cache: BuildCache, before: Collection[str]) -> None:
        """`before`: the images of this host before the cache was read."""
        self._brought.update(set(cache.images).difference(before))
        self.images += cache.images
        self.steps.append(cache.steps)

    async def drop(self, needed: Collection[str]) -> None:
        """Remove the images of caches, but for those that became results, or that others use or have named."""
        for image in sorted(self._brought.difference(needed)):
            if not self._tools.store.pins[image] and not self._tools.store.index.references_of(image):
                with contextlib.suppress(ShoalError):
                    await self._tools.store.remove(image)
