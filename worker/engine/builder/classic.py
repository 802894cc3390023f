"""`POST /build`: the request contains the context, and the response is the text that the docker CLI shows.

Errors before the first step are raised, later errors end the output.
"""

import contextlib
import logging
from collections import deque
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound, NotSupported
from api.types.build import CONTEXT, DOCKERFILE, BuildFailed, BuildRequest
from base.ids import short_id
from worker.engine.builder.context import DEFAULT_DOCKERFILE, Context, open_context
from worker.engine.builder.contexts import Contexts
from worker.engine.builder.dockerfile.arguments import BuildArguments, automatic_arguments
from worker.engine.builder.dockerfile.parser import parse
from worker.engine.builder.dockerfile.stages import plan
from worker.engine.builder.job import Job, Tools
from worker.engine.builder.progress import TextReporter
from worker.engine.builder.solver import solve
from worker.engine.builder.stagegraph import build, declare_arguments
from worker.engine.builder.steps.runner import CommandFailed, Runner
from worker.engine.builder.textclient import TextClient
from worker.engine.images import reference as references
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.platforms import HOST, wanted_platform
from worker.engine.images.progress import Message, Report, ignore_progress
from worker.engine.images.reference import Reference
from worker.engine.images.store import is_deployment

log = logging.getLogger(__name__)
_QUIET_KEPT = 1000
"""Messages of a quiet build that are shown if the build fails."""


class Requester(TextClient):
    """The client of a classic build: the builder can ask for nothing but the files and logins of the request."""

    async def secret(self, secret_id: str) -> bytes | None:
        raise NotSupported(f"secret {secret_id}: the classic builder can't ask the client for secrets, BuildKit can")

    def agent(self, agent_id: str) -> contextlib.AbstractAsyncContextManager[Path]:
        raise NotSupported(f"ssh {agent_id}: the classic builder can't reach the client's ssh agent, BuildKit can")


async def classic_build(tools: Tools, request: BuildRequest, body: AsyncIterator[bytes], report: Report) -> str:
    """Build an image; returns its id, or "" when a RUN has failed (the last message reports this).

    Raises: InvalidArgument, NotFound, Upstream and others. Cancellation stops the running step; finished steps stay in
    the cache.
    """
    tags = [_parse_tag(text) for text in request.tags if text]
    wanted_platform(request.platform)  # an unknown platform is refused before the output begins
    shown: deque[Message] = deque(maxlen=_QUIET_KEPT)
    progress = shown.append if request.quiet else report
    try:
        async with open_context(
            request.locations.get(CONTEXT, ""), body, request.dockerfile, tools.workspace, tools.disk
        ) as context, tools.store.ingest() as pins:  # fmt: skip
            image = await (_build_like_buildx if request.buildkit else _build_image)(
                tools, request, context, pins, progress
            )
            await tools.store.count_result(image)
            for tag in tags:
                await tools.store.tag(image, tag.repository, tag.tag, by_hand=not is_deployment(tags))
                progress({"stream": f"Successfully tagged {tag.familiar()}\n"})
    except CommandFailed as error:
        for message in shown:
            report(message)
        report({"errorDetail": {"code": error.code, "message": error.message}, "error": error.message})
        return ""
    except Exception:
        for message in shown:
            report(message)
        raise
    if request.quiet:
        report({"stream": f"{image}\n"})
    return image


async def _build_image(tools: Tools, request: BuildRequest, context: Context, pins: Ingestion, report: Report) -> str:
    todo = await tools.disk.run(lambda: plan(parse(context.dockerfile), request.target, request.labels))
    known = automatic_arguments(HOST, wanted_platform(request.platform) or HOST, request.target or todo.stages[-1].name)
    requester = Requester(
        {CONTEXT: context.files}, request.auths, ignore_progress
    )  # the classic builder has no warnings
    async with contextlib.AsyncExitStack() as stack:
        job = Job(
            tools=tools,
            plan=todo,
            request=request,
            arguments=BuildArguments(request.build_args, known),
            contexts=Contexts(requester, stack, tools.disk, ignore=""),
            client=requester,
            runner=Runner(tools.containers, request),
            pins=pins,
            sources=_find_cache_sources(tools, request.cache_from),
        )
        reporter = TextReporter(report, todo.total, aux=request.aux)
        try:
            for instruction in todo.meta:
                reporter.begin(instruction)
                await tools.disk.run(declare_arguments, job.arguments, [instruction], todo.escape)
            last = await build(job, todo.stages, lambda _: reporter, at_once=False)
        except BuildFailed as error:
            raise error.__cause__ or error  # noqa: B904 - the classic output does not name the lines of the Dockerfile
    image = last.state.image
    if not image:
        raise InvalidArgument("No image was generated. Is your Dockerfile empty?")
    unused = job.arguments.unused_names()
    if unused:
        reporter.note(f"[Warning] One or more build-args [{' '.join(unused)}] were not consumed\n")
    reporter.note(f"Successfully built {short_id(image)}\n")
    return image


async def _build_like_buildx(
    tools: Tools, request: BuildRequest, context: Context, pins: Ingestion, report: Report
) -> str:
    """The image that buildx would get."""
    async with tools.workspace.directory() as scratch:
        await tools.disk.run((scratch / DEFAULT_DOCKERFILE).write_bytes, context.dockerfile.encode())
        client = TextClient({CONTEXT: context.files, DOCKERFILE: scratch}, request.auths, report)
        arguments = {name: value for name, value in request.build_args.items() if value is not None}
        try:
            image = (await solve(tools, replace(request, dockerfile="", build_args=arguments), client)).image
        except BuildFailed as error:
            raise error.__cause__ or error  # noqa: B904 - as in `_build_image`
        pins.pin(image)
    report({"id": "moby.image.id", "aux": {"ID": image}})
    report({"stream": f"Successfully built {short_id(image)}\n"})
    return image


def _find_cache_sources(tools: Tools, named: Sequence[str]) -> list[str]:
    """Images to be used as cache; absent images are passed over."""
    index, sources = tools.store.index, []
    for name in named:
        try:
            sources.append(index.get(name))
        except (InvalidArgument, NotFound) as error:
            log.info("no cache from an image that is not here image=%r reason=%s", name, error)
    return sources


def _parse_tag(text: str) -> Reference:
    reference = references.parse(text).tagged()
    if reference.digest:
        raise InvalidArgument("build tag cannot contain a digest")
    return reference
