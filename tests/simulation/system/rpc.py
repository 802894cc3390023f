"""gRPC and the peer channel on the simulated network. Callers show their real certificates, without encryption."""

import asyncio
from collections import deque
from contextlib import aclosing, closing, suppress
from types import SimpleNamespace
from typing import NamedTuple

import grpc
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import Encoding

from api.errors import ShoalError, Unavailable
from api.rpc.server import Subject
from api.types.peers import PEER_PORT, PeerHello
from base.hostport import split
from ca.tokens import root_digest
from tests.simulation.system.loop import current_process
from tests.simulation.system.network import CLOSED, open_streams
from worker.peers.channel import PeerChannel
from worker.peers.stream import PeerStream

_PEM_END = b"-----END CERTIFICATE-----\n"
_NO_MORE_REQUESTS = object()


class Status(NamedTuple):
    code: grpc.StatusCode
    details: str = ""
    metadata: tuple = ()


class _Inbox:
    def __init__(self):
        self.messages = deque()
        self._waiter = None

    def put(self, message):
        self.messages.append(message)
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def first(self):
        """Leaves the message in the inbox."""
        while not self.messages:
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        return self.messages[0]


class Call:
    """The client's side of a call of any shape."""

    def __init__(self, channel, path, request=None, timeout=None):
        self._channel = channel
        self._inbox = _Inbox()
        self._status = None
        self._callbacks = []
        host, port = split(channel.address)
        self._end = channel.network.connect(host, int(port))
        self._end.receive = self._receive
        self._end.send((path, channel.chain_pem))
        if request is not None:
            self._end.send(request)
        if timeout is not None:
            channel.network.loop.call_later(timeout, self._finish, Status(grpc.StatusCode.DEADLINE_EXCEEDED))
        channel.calls[self] = None

    def _receive(self, message):
        if message is CLOSED:
            self._finish(Status(grpc.StatusCode.UNAVAILABLE, "the connection failed"))
        elif isinstance(message, Status):
            self._finish(message)
        else:
            self._inbox.put(message)

    def _finish(self, status):
        if self._status is None:
            self._status = status
            self._inbox.put(status)
            self._end.close()
            del self._channel.calls[self]
            for callback in self._callbacks:
                callback(self)

    def done(self):
        return self._status is not None

    def add_done_callback(self, callback):
        self._callbacks.append(callback)

    def cancel(self):
        self._finish(Status(grpc.StatusCode.CANCELLED))

    async def write(self, data):
        if self.done():
            raise asyncio.InvalidStateError("RPC already finished.")
        self._end.send(data)

    async def done_writing(self):
        self._end.send(_NO_MORE_REQUESTS)

    async def read(self):
        message = await self._inbox.first()
        if not isinstance(message, Status):
            return self._inbox.messages.popleft()
        if message.code is grpc.StatusCode.OK:
            return grpc.aio.EOF
        if message == Status(grpc.StatusCode.CANCELLED):
            raise asyncio.CancelledError  # as gRPC does for a call that its own side has cancelled
        raise grpc.aio.AioRpcError(
            message.code, grpc.aio.Metadata(), grpc.aio.Metadata(*message.metadata), message.details
        )

    def __await__(self):
        return self.read().__await__()

    async def __aiter__(self):
        while (data := await self.read()) is not grpc.aio.EOF:
            yield data


class Channel:
    def __init__(self, network, address, chain_pem):
        self.network, self.address, self.chain_pem = network, address, chain_pem
        self.calls = {}

    def unary_unary(self, path):
        return lambda request=None, timeout=None: Call(self, path, request, timeout)

    unary_stream = stream_unary = stream_stream = unary_unary

    async def __aenter__(self):
        return self

    async def __aexit__(self, *error):
        await self.close()

    async def channel_ready(self):
        """Each call makes its own connection."""

    async def close(self, grace=None):
        if grace and self.calls:
            await asyncio.sleep(grace)
        for call in list(self.calls):
            call.cancel()


class _ServedCall:
    """The server's side of a call. It is also the handler's context."""

    def __init__(self, server, end):
        self._server, self._end = server, end
        self._inbox = _Inbox()
        self._chain_pem = b""
        self.task = None
        end.receive = self._receive

    def _receive(self, message):
        if message is CLOSED:
            if self.task is not None:
                self.task.cancel()
        elif self.task is None:
            path, self._chain_pem = message
            self.task = self._end.process.spawn(self._serve(path))
            self.task.set_name("rpc_task")  # as in gRPC
        else:
            self._inbox.put(message)

    def auth_context(self):
        leaf = self._chain_pem.partition(_PEM_END)[0] + _PEM_END
        return {"x509_pem_cert": [leaf], "x509_pem_cert_chain": [self._chain_pem]}

    def peer(self):
        return f"ipv4:{self._end.peer.process.computer.address}:40000"

    async def abort(self, code, details, trailing_metadata=()):
        self._end.send(Status(code, details, trailing_metadata))
        raise grpc.aio.AbortError

    async def _requests(self):
        while await self._inbox.first() is not _NO_MORE_REQUESTS:
            yield self._inbox.messages.popleft()

    async def _serve(self, path):
        self._server.calls[self] = None
        try:
            with suppress(grpc.aio.AbortError):
                await self._respond(self._server.find(path))
        finally:
            del self._server.calls[self]
            self._end.close()

    async def _respond(self, method):
        if method is None:
            await self.abort(grpc.StatusCode.UNIMPLEMENTED, "")
        request = self._requests() if method.request_streaming else await self._inbox.first()
        if method.response_streaming:
            async with aclosing((method.unary_stream or method.stream_stream)(request, self)) as responses:
                async for response in responses:
                    self._end.send(response)
        else:
            self._end.send(await (method.unary_unary or method.stream_unary)(request, self))
        self._end.send(Status(grpc.StatusCode.OK))


class Credentials:
    """A server's certificate and its trusted authorities, which change while it runs."""

    def __init__(self, initial, fetch, **options):
        self._known, self._fetch = initial, fetch

    def current(self):
        self._known = self._fetch() or self._known
        return self._known


class Server:
    def __init__(self, network, credentials_by_address):
        self._network, self._credentials = network, credentials_by_address
        self._handlers = []
        self._port = 0
        self.calls = {}

    def add_generic_rpc_handlers(self, handlers):
        self._handlers += handlers

    def add_secure_port(self, address, credentials):
        self._port = int(split(address)[1])
        self._credentials[f"{current_process().computer.address}:{self._port}"] = credentials
        return self._port

    def find(self, path):
        found = (handler.service(SimpleNamespace(method=path)) for handler in self._handlers)
        return next(filter(None, found), None)

    async def start(self):
        self._network.listen(self._port, lambda end: _ServedCall(self, end))

    async def stop(self, grace):
        self._network.listeners.pop((current_process().computer.address, self._port), None)
        for call in list(self.calls):
            call.task.cancel()


def root_of(credentials, digest):
    """What a joining node reads from a manager's handshake."""
    chain = x509.load_pem_x509_certificates(credentials.current().chain_pem)
    return next(pem for pem in (item.public_bytes(Encoding.PEM) for item in chain) if root_digest(pem) == digest)


def accepts(credentials, leaf):
    """Whether a manager's handshake succeeds with this client certificate."""
    certificate = x509.load_pem_x509_certificate(leaf.certificate_pem)
    for authority in x509.load_pem_x509_certificates(credentials.current().authorities_pem):
        with suppress(ValueError, TypeError, InvalidSignature):
            certificate.verify_directly_issued_by(authority)
            return True
    return False


class SimulatedPeerChannel(PeerChannel):
    """Connects directly, never through a manager."""

    network = None

    async def run(self, host):
        self.network.listen(PEER_PORT, self._accepted)
        self.listening.set()
        try:
            await asyncio.Event().wait()
        finally:
            await self._owner.close()

    def _accepted(self, end):
        self._owner.spawn(self._serve_streams(*open_streams(end)), name="connection")

    async def _serve_streams(self, reader, writer):
        with suppress(ShoalError), closing(writer):
            stream = await self._introduce(reader, writer)
            await self._handle((await stream.receive(PeerHello)).service, stream)
            await reader.read()

    async def _open(self, peer, stack):
        reader, writer = open_streams(self.network.connect(peer.addr, PEER_PORT))
        stack.callback(writer.close)
        with suppress(Unavailable):
            stream = await self._introduce(reader, writer)
            if stream.peer.node_id == peer.node_id:
                return stream
        raise Unavailable(f"failed to connect to node {peer.node_id} (at {peer.addr} port {PEER_PORT}: timed out)")

    async def _introduce(self, reader, writer):
        identity, stream = self._identity(), PeerStream(reader, writer, Subject("", "", ""))
        await stream.send(Subject(identity.node_id, f"swarm-{identity.role}", identity.cluster_id))
        stream.peer = await stream.receive(Subject)
        return stream
