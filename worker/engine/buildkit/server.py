"""The gRPC server behind /grpc: passes calls to their methods, and reports errors in the form that buildx reads."""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from pathlib import Path
from typing import Any, Final

import grpc

from api.errors import Internal, ShoalError
from api.rpc import wakeups
from api.wire.protobuf import Message, decode, encode
from worker.engine.buildkit.errors import Failed, code_of, to_status
from worker.engine.buildkit.grpcclient import MESSAGE_BYTES_MAX
from worker.engine.buildkit.messages import (
    BridgeSolve,
    BytesMessage,
    ControlSolve,
    Empty,
    EvaluateRequest,
    HistoryRequest,
    HistoryUpdate,
    PruneRequest,
    ReturnRequest,
    Status,
    StatusRequest,
    UsageRequest,
)
from worker.engine.buildkit.relay import Stream, relay
from worker.engine.buildkit.service import Service
from worker.engine.buildkit.session import Sessions
from worker.engine.buildkit.usage import Usage

log = logging.getLogger(__name__)

CONTROL: Final = "/moby.buildkit.v1.Control/"
BRIDGE: Final = "/moby.buildkit.v1.frontend.LLBBridge/"
BUILD_ID: Final = "buildkit-controlapi-buildid"
_NOW: Final = "buildkit-current-timestamp"
STREAMS_MAX: Final = 1_000
"""Concurrent calls on a connection. A build has a few dozen."""
OPTIONS: list[tuple[str, Any]] = [
    ("grpc.max_concurrent_streams", STREAMS_MAX),
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.http2.min_ping_interval_without_data_ms", 1_000),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.so_reuseport", 0),
]


class Server:
    """Serves all connections on a private socket."""

    def __init__(self, path: Path, service: Service, usage: Usage, sessions: Sessions) -> None:
        self._path = path
        self._sessions = sessions
        self._server: grpc.aio.Server | None = None
        history = service.history
        self._methods = {
            f"{CONTROL}Solve": _unary_handler(ControlSolve, lambda request, _: service.solve(request)),
            f"{CONTROL}Status": _stream_handler(StatusRequest, lambda request, _: service.status(request)),
            f"{CONTROL}ListenBuildHistory": _stream_handler(
                HistoryRequest, lambda request, _: history.listen(request), lambda: ((_NOW, history.now()),)
            ),
            f"{CONTROL}UpdateBuildHistory": _unary_handler(HistoryUpdate, lambda request, _: history.update(request)),
            f"{CONTROL}ListWorkers": _unary_handler(Empty, lambda *_: usage.workers()),
            f"{CONTROL}Info": _unary_handler(Empty, lambda *_: usage.info()),
            f"{CONTROL}DiskUsage": _unary_handler(UsageRequest, lambda request, _: usage.disk_usage(request)),
            f"{CONTROL}Prune": _stream_handler(PruneRequest, lambda request, _: usage.prune(request)),
            f"{CONTROL}Session": grpc.stream_stream_rpc_method_handler(self._serve_session),
            f"{BRIDGE}Ping": _unary_handler(Empty, lambda *_: service.ping()),
            f"{BRIDGE}Solve": _unary_handler(BridgeSolve, lambda request, ref: service.bridge_solve(ref, request)),
            f"{BRIDGE}Return": _unary_handler(ReturnRequest, lambda request, ref: service.give_back(ref, request)),
            f"{BRIDGE}Evaluate": _unary_handler(EvaluateRequest, lambda request, ref: service.evaluate(ref, request)),
        }

    async def start_up(self) -> None:
        wakeups.prepare()
        logging.getLogger("grpc._cython.cygrpc").addFilter(_without_stacks)
        self._server = grpc.aio.server(options=OPTIONS)
        self._server.add_generic_rpc_handlers((_Handlers(self._methods),))
        self._path.unlink(missing_ok=True)
        self._server.add_insecure_port(f"unix:{self._path}")
        await self._server.start()

    async def close(self) -> None:
        if self._server is not None:
            await self._server.stop(None)

    async def serve(self, stream: Stream) -> None:
        """Serve a client's connection until it ends. Its calls end too."""
        reader, writer = await asyncio.open_unix_connection(self._path)
        await relay(stream, reader, writer)

    async def _serve_session(self, requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> None:
        """A session inside a call, instead of a connection of its own."""
        metadata = dict(context.invocation_metadata())
        names = (metadata.get(f"x-docker-expose-session-{name}", "") for name in ("uuid", "sharedkey"))
        try:
            await self._sessions.serve(_CallStream(context), *names)
        except ShoalError as error:
            await _abort_with_status(context, to_status(error))


class _CallStream:
    """A call that carries a session's bytes, with the interface of a connection (`relay.Stream`)."""

    def __init__(self, context: grpc.aio.ServicerContext) -> None:
        self._context = context

    async def read(self) -> bytes:
        while (data := await self._context.read()) is not grpc.aio.EOF:
            if payload := decode(BytesMessage, data).data:
                return payload
        return b""

    async def write(self, data: bytes) -> None:
        try:
            await self._context.write(encode(BytesMessage(data=data)))
        except grpc.aio.BaseError as error:
            raise ConnectionResetError("the client is gone") from error

    async def close(self) -> None:
        return


def _without_stacks(record: logging.LogRecord) -> bool:
    """A filter for the library's log. The library logs an error with a stack when a client disconnects during a
    response, which happens after every Ctrl-C."""
    if record.getMessage().startswith("ExecuteBatchError"):
        record.levelno, record.levelname = logging.INFO, "INFO"
        record.exc_info = record.exc_text = None
    return True


class _Handlers(grpc.GenericRpcHandler):  # type: ignore[misc]
    def __init__(self, methods: dict[str, grpc.RpcMethodHandler]) -> None:
        self._methods = methods

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        return self._methods.get(details.method)


def _build_of(context: grpc.aio.ServicerContext) -> str:
    return next((str(value) for key, value in context.invocation_metadata() if key == BUILD_ID), "")


def _unary_handler(kind: type[Message], act: Callable[[Any, str], Awaitable[Message]]) -> grpc.RpcMethodHandler:
    async def respond(data: bytes, context: grpc.aio.ServicerContext) -> bytes:
        try:
            return encode(await act(decode(kind, data), _build_of(context)))
        except Exception as error:
            await _abort_with_error(context, error)
            raise

    return grpc.unary_unary_rpc_method_handler(respond)


def _stream_handler(
    kind: type[Message],
    act: Callable[[Any, str], AsyncIterator[Message]],
    head: Callable[[], Sequence[tuple[str, str]]] | None = None,
) -> grpc.RpcMethodHandler:
    """`head`: returns metadata that comes before the first message."""

    async def respond(data: bytes, context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
        try:
            if head is not None:
                await context.send_initial_metadata(head())
            async with aclosing(act(decode(kind, data), _build_of(context))) as messages:  # type: ignore[type-var]
                async for message in messages:
                    yield encode(message)
        except Exception as error:
            await _abort_with_error(context, error)
            raise

    return grpc.unary_stream_rpc_method_handler(respond)


async def _abort_with_error(context: grpc.aio.ServicerContext, error: Exception) -> None:
    if isinstance(error, grpc.aio.BaseError):
        raise error  # the call has its response already, or the server has stopped
    if isinstance(error, Failed):
        await _abort_with_status(context, error.status)
    if not isinstance(error, ShoalError):
        log.error("a call of BuildKit's protocol failed", exc_info=error)
        error = Internal(f"internal error: {type(error).__name__}: {error}")
    await _abort_with_status(context, to_status(error))


async def _abort_with_status(context: grpc.aio.ServicerContext, status: Status) -> None:
    details = (("grpc-status-details-bin", encode(status)),)
    await context.abort(code_of(status), status.message, trailing_metadata=details)
