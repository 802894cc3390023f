"""Logs of services and tasks: every line with its task, as the docker CLI needs to tell tasks apart."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import AsyncExitStack, aclosing

import msgspec
from aiohttp import web

from api.errors import InvalidArgument, ShoalError
from api.server.access import runlogs
from api.server.backends import ClusterBackend
from api.server.http import Route, is_admin, query_flag, query_text, stream_type
from api.server.queries import log_options
from api.server.requestkeys import VISIBLE_RUNS
from api.server.streams import send_all
from api.types.logs import INCOMPLETE, LogBatchView, LogLineView, LogPiece, LogsMessage, LogsWanted
from api.types.stream import LogOptions
from api.types.swarm import TaskSpec
from api.wire.loglines import details_of, format_line
from api.wire.stdcopy import encode_frame
from base.supervise import TaskOwner
from base.text import parse_whole_number

JSON_LINES = "application/x-ndjson"
CONTEXT = "com.docker.swarm."
STDOUT, STDERR, SYSTEM = 1, 2, 3
"""Streams of the multiplexed form. A frame on the last stream is an error, and ends the docker CLI's reading."""


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""

    async def of_service(request: web.Request) -> web.StreamResponse:
        options = _parse_options(request)
        service = await backend.control().get_service(request.match_info["id"])
        wanted = _build_logs_request(request, options, service.spec.task_template, service_id=service.id)
        return await respond(request, options, wanted, tty=service.spec.task_template.container_spec.tty)

    async def of_task(request: web.Request) -> web.StreamResponse:
        options = _parse_options(request)
        task = await backend.control().get_task(request.match_info["id"])
        wanted = _build_logs_request(request, options, task.spec, service_id=task.service_id, task_id=task.id)
        return await respond(request, options, wanted, tty=task.spec.container_spec.tty)

    async def of_services(request: web.Request) -> web.StreamResponse:
        """One stream for a whole stack: an SSH connection carries only ten."""
        options, control = _parse_options(request), backend.control()
        async with AsyncExitStack() as stack:
            sources = {}
            for ref in query_text(request, "services").split(","):
                if not ref:
                    raise InvalidArgument("services must be names or IDs, separated by commas")
                service = await control.get_service(ref)
                messages = control.logs(
                    _build_logs_request(request, options, service.spec.task_template, service_id=service.id)
                )
                sources[service.id] = await stack.enter_async_context(aclosing(messages))
                await anext(messages)
            return await send_all(
                request, await stack.enter_async_context(aclosing(_merge_streams(sources))), JSON_LINES
            )

    async def respond(
        request: web.Request, options: LogOptions, wanted: LogsWanted, *, tty: bool
    ) -> web.StreamResponse:
        async with aclosing(backend.control().logs(wanted)) as messages:
            await anext(messages)  # a failure before the first line is an HTTP status
            shown = messages if is_admin(request) else _without_attributes(messages)
            pieces = stream_output(shown, options, wanted.service_id, framed=not tty)
            return await send_all(request, pieces, stream_type(request, framed=not tty))

    return [
        Route("GET", "/services/{id}/logs", of_service),
        Route("GET", "/tasks/{id}/logs", of_task),
        Route("GET", "/swarm/logs", of_services),
    ]


def _parse_options(request: web.Request) -> LogOptions:
    """Raises InvalidArgument for a malformed `tail`, which for a container's logs means all lines."""
    tail = query_text(request, "tail")
    if tail.startswith("-") and parse_whole_number(tail[1:]) is not None:
        raise InvalidArgument("negative tail values not supported")
    if tail not in ("", "all") and parse_whole_number(tail) is None:
        raise InvalidArgument('tail value must be a positive integer or "all"')
    return msgspec.structs.replace(log_options(request), details=query_flag(request, "details"))


async def _without_attributes(messages: AsyncIterator[LogsMessage]) -> AsyncIterator[LogsMessage]:
    """`--log-opt env` puts variables among them. The docker CLI needs the other details."""
    replace = msgspec.structs.replace
    async for message in messages:
        yield replace(message, pieces=[replace(piece, attributes={}) for piece in message.pieces])


def _build_logs_request(
    request: web.Request, options: LogOptions, spec: TaskSpec, *, service_id: str, task_id: str = ""
) -> LogsWanted:
    if not is_admin(request) and service_id not in request.get(VISIBLE_RUNS, ()):
        options = runlogs.options_for_reader(options, spec.container_spec.labels)
    return LogsWanted(
        service_id=service_id,
        task_id=task_id,
        stdout=options.stdout,
        stderr=options.stderr,
        follow=options.follow,
        since_ns=options.since_ns,
        tail=options.tail,
    )


async def stream_output(
    messages: AsyncIterator[LogsMessage], options: LogOptions, service_id: str, *, framed: bool
) -> AsyncGenerator[bytes]:
    """The client's bytes. An error after the first of them is reported in the stream."""
    problem = ""
    try:
        async for message in messages:
            data = b"".join(_format_lines(piece, options, service_id, framed=framed) for piece in message.pieces)
            if data:
                yield data
            problem = message.incomplete
    except ShoalError as error:
        problem = error.message
    if problem:
        text = f"Error grabbing logs: {problem}\n".encode()
        yield encode_frame(SYSTEM, text) if framed else text


def _format_lines(piece: LogPiece, options: LogOptions, service_id: str, *, framed: bool) -> bytes:
    details = None
    if options.details:
        context = {"node.id": piece.node_id, "service.id": service_id, "task.id": piece.task_id}
        details = details_of(piece.attributes | {CONTEXT + name: value for name, value in context.items()})
    texts = []
    for line in piece.lines:
        data = format_line(line.data, line.time_ns, timestamps=options.timestamps, details=details)
        texts.append(encode_frame(STDERR if line.stderr else STDOUT, data) if framed else data)
    return b"".join(texts)


async def _merge_streams(sources: Mapping[str, AsyncIterator[LogsMessage]]) -> AsyncGenerator[bytes]:
    """`sources`: by service ID. Each is read only as fast as the client reads."""
    owner, pending = TaskOwner("service-logs"), {}

    def read(service_id: str) -> None:
        pending[owner.spawn(_next_batches(service_id, sources[service_id]), name="read")] = service_id

    try:
        for service_id in sources:
            read(service_id)
        while pending:
            done, _ = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                service_id, batches = pending.pop(task), task.result()
                if batches is not None:
                    read(service_id)
                if batches:
                    yield msgspec.json.Encoder().encode_lines(batches)
    finally:
        await owner.close()


async def _next_batches(service_id: str, messages: AsyncIterator[LogsMessage]) -> list[LogBatchView] | None:
    """None after the last."""
    try:
        message = await anext(messages, None)
    except ShoalError as error:
        return [LogBatchView(service_id=service_id, error=error.message)]
    if message is None:
        return None
    batches = [
        LogBatchView(
            service_id=service_id,
            task_id=piece.task_id,
            node_id=piece.node_id,
            lines=[LogLineView(time=line.time_ns, data=line.data, stderr=line.stderr) for line in piece.lines],
        )
        for piece in message.pieces
        if piece.lines
    ]
    if message.incomplete:
        batches.append(LogBatchView(service_id=service_id, error=message.incomplete.removeprefix(INCOMPLETE)))
    return batches
