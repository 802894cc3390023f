"""The server's side: handlers as plain coroutines, called with the caller's identity and the decoded message."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing
from functools import lru_cache
from typing import Any

import grpc
import msgspec
from cryptography import x509
from cryptography.x509.oid import NameOID

from api import errors
from api.rpc import wakeups
from api.rpc.errors import to_metadata, to_status
from api.rpc.methods import MESSAGE_BYTES_MAX, Method, Shape

log = logging.getLogger(__name__)

STREAMS_MAX = 10_000
"""Concurrent calls on a connection; further calls are refused. A follower passes on all of its clients' writes by a
single connection."""

SERVER_OPTIONS: list[tuple[str, Any]] = [
    ("grpc.max_concurrent_streams", STREAMS_MAX),
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.keepalive_time_ms", 5_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.http2.min_ping_interval_without_data_ms", 1_000),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.so_reuseport", 0),
]


class Peer(msgspec.Struct, frozen=True):
    """The caller, by the certificate from the handshake."""

    node_id: str
    """CN: the node's id (or the name of the join authority's holder)."""
    role: str
    """OU: `swarm-worker`, `swarm-manager`, `swarm-join-worker` or `swarm-join-manager`."""
    cluster_id: str
    """O."""
    address: str
    """In gRPC's form: `ipv4:10.0.0.2:41234`."""


Handler = Callable[[Any, Peer], Awaitable[Any] | AsyncIterator[Any]]
"""UNARY, EXCHANGE, CLIENT_STREAM: a coroutine. SERVER_STREAM: an async generator. For CLIENT_STREAM the first argument
is an async iterator of requests."""


Verify = Callable[[x509.Certificate, bytes], None]
"""Called with a caller's certificate and chain (PEM): checks whether the signing authority may vouch for the
certificate's content. The handshake proves only that *any* trusted authority signed it. Holders of a join token command
such an authority, so without this check they could name themselves managers. Raises Unauthorized or Forbidden."""


def chain_only(certificate: x509.Certificate, chain_pem: bytes) -> None:
    """A `Verify` without further checks: right only for a server that trusts nothing but the root."""


class Subject(msgspec.Struct, frozen=True):
    """The holder named by a certificate."""

    node_id: str
    role: str
    cluster_id: str


@lru_cache(maxsize=1024)
def subject_of(certificate: x509.Certificate) -> Subject:
    """Raises Unauthorized for a certificate with two names."""

    def part(oid: x509.ObjectIdentifier) -> str:
        values = certificate.subject.get_attributes_for_oid(oid)
        if len(values) > 1:
            raise errors.Unauthorized("the certificate names its holder twice")
        return str(values[0].value) if values else ""

    return Subject(part(NameOID.COMMON_NAME), part(NameOID.ORGANIZATIONAL_UNIT_NAME), part(NameOID.ORGANIZATION_NAME))


_parsed = lru_cache(maxsize=1024)(x509.load_pem_x509_certificate)
"""A connection shows the same certificate with every call."""


class _Shown(msgspec.Struct, frozen=True):
    """The facts from a connection's handshake, unchangeable during the connection."""

    certificate: x509.Certificate
    chain_pem: bytes
    peer: Peer


def _read_peer_certificate(context: grpc.aio.ServicerContext) -> _Shown:
    """Raises Unauthorized without a client certificate."""
    shown = context.auth_context()
    pem = (shown.get("x509_pem_cert") or [b""])[0]
    if not pem:
        raise errors.Unauthorized("a client certificate is required")
    certificate = _parsed(pem)
    subject = subject_of(certificate)
    peer = Peer(subject.node_id, subject.role, subject.cluster_id, address=context.peer())
    return _Shown(certificate, (shown.get("x509_pem_cert_chain") or [b""])[0], peer)


def make_service_handler(
    handlers: Mapping[Method[Any, Any], tuple[frozenset[str], Handler]], *, verify: Verify
) -> grpc.GenericRpcHandler:
    """A gRPC handler for a set of methods, each with the roles (certificate OU) of its callers.

    Args:
        verify: on a manager's port always `ca.tls.ServerTls.verify`.
    """
    return _Service(
        {
            method.path: _make_rpc_handler(method, roles, handler, verify)
            for method, (roles, handler) in handlers.items()
        }
    )


class _Service(grpc.GenericRpcHandler):  # type: ignore[misc]
    def __init__(self, methods: dict[str, grpc.RpcMethodHandler]) -> None:
        self._methods = methods

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        return self._methods.get(details.method)


def new_server() -> grpc.aio.Server:
    """A server without ports and handlers."""
    wakeups.prepare()
    return grpc.aio.server(options=SERVER_OPTIONS)


def _make_rpc_handler(
    method: Method[Any, Any], roles: frozenset[str], handler: Handler, verify: Verify
) -> grpc.RpcMethodHandler:
    def begin(data: Any, caller: _Shown) -> Any:
        """The caller's identity is believed only after `verify`, and again for each request of a stream."""
        verify(caller.certificate, caller.chain_pem)
        if caller.peer.role not in roles:
            raise errors.Forbidden(f"{method.path} is not open to {caller.peer.role or 'this certificate'}")
        message = _decode_requests(method, data) if method.shape is Shape.CLIENT_STREAM else method.decode_request(data)
        return handler(message, caller.peer)

    async def respond(data: Any, context: grpc.aio.ServicerContext) -> bytes:
        try:
            return method.encode(await begin(data, _read_peer_certificate(context)))
        except Exception as error:
            await _abort_with_error(context, method, error)
            raise

    async def respond_stream(data: Any, context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
        try:
            # Closed here, not whenever the garbage collector comes: a session must end with its connection.
            async with aclosing(begin(data, _read_peer_certificate(context))) as messages:
                async for message in messages:
                    yield method.encode(message)
        except Exception as error:
            await _abort_with_error(context, method, error)
            raise

    async def respond_each(data: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
        try:
            caller = _read_peer_certificate(context)
            async for request in data:
                yield method.encode(await begin(request, caller))
        except Exception as error:
            await _abort_with_error(context, method, error)
            raise

    match method.shape:
        case Shape.UNARY:
            return grpc.unary_unary_rpc_method_handler(respond)
        case Shape.SERVER_STREAM:
            return grpc.unary_stream_rpc_method_handler(respond_stream)
        case Shape.CLIENT_STREAM:
            return grpc.stream_unary_rpc_method_handler(respond)
        case Shape.EXCHANGE:
            return grpc.stream_stream_rpc_method_handler(respond_each)


async def _decode_requests(method: Method[Any, Any], data: AsyncIterator[bytes]) -> AsyncIterator[Any]:
    async for item in data:
        yield method.decode_request(item)


async def _abort_with_error(context: grpc.aio.ServicerContext, method: Method[Any, Any], error: Exception) -> None:
    if isinstance(error, grpc.aio.BaseError):
        raise error  # the response was given already, or the server has stopped, and there is nobody to notify
    if isinstance(error, msgspec.ValidationError | msgspec.DecodeError):
        error = errors.InvalidArgument(f"{method.path}: {error}")
    if not isinstance(error, errors.ShoalError):
        log.error("rpc handler failed method=%s", method.path, exc_info=error)
        error = errors.Internal("internal error; see the manager's log")
    code, details = to_status(error)
    await context.abort(code, details, to_metadata(error))


def host_of(address: str) -> str:
    """The host of a gRPC peer address: `ipv4:10.0.0.2:41234` -> `10.0.0.2`; empty for anything but an IP address."""
    family, _, rest = address.partition(":")
    if family not in ("ipv4", "ipv6"):
        return ""
    return rest.rpartition(":")[0].replace("%5B", "").replace("%5D", "").strip("[]")
