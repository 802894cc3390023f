"""A node's end of the peer channel: it serves other nodes, and connects to them.

A connection goes directly to the peer's port where that works, and through a manager otherwise. TLS is end to end in
both cases. The channel authenticates nodes; each service decides what a node may get.
"""

import asyncio
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import AsyncExitStack, ExitStack, aclosing, asynccontextmanager, suppress
from functools import partial
from typing import Any

import grpc

from api.errors import Internal, NotSupported, ShoalError, Unauthorized, Unavailable
from api.rpc.client import call_stream
from api.rpc.swarm_methods import TUNNEL_RELAY
from api.types.peers import PEER_PORT, PeerAddress, PeerGreeting, PeerHello, RelayRequest
from base.clock import Clock
from base.supervise import OnFailure, TaskOwner, run_alongside, run_supervised
from ca.identity import Identity
from worker.agent.tunnels import Streams, forward
from worker.peers import tls
from worker.peers.stream import CHUNK_BYTES, NoConnection, PeerStream

log = logging.getLogger(__name__)

Handler = Callable[[PeerStream], Awaitable[None]]

CONNECT_S = 3.0
HANDSHAKE_S = 15.0
DIRECT_S = 4.0
"""For a direct connection with its handshake, if a manager can still be tried."""
RELAY_S = 2.0
"""For a manager to open a tunnel. One that takes longer is tried again after all other routes."""
HANDSHAKES_MAX = 256
"""Connections that have not authenticated yet. The oldest one makes room for a new one."""
RELAY_PREFERRED_S = 60.0
"""How long a node that did not answer directly is tried through a manager first."""
LISTEN_RETRY_S = 10.0
READ_AHEAD_BYTES = 2 << 20
"""With less, a download pauses and resumes its connection for each chunk, which costs 40 % of its CPU time."""
CLOSE_S = 30.0
SILENCE_S = 30
"""A connection ends when the peer's host has not answered for this long."""


class PeerChannel:
    def __init__(
        self,
        identity: Callable[[], Identity],
        managers: Callable[[], Sequence[str]],
        connect_manager: Callable[[str], grpc.aio.Channel],
        clock: Clock,
        port: int = PEER_PORT,
    ) -> None:
        """`port`: on this and all other nodes. 0: do not listen, and try other nodes at the default port."""
        self._identity = identity
        self._managers = managers
        self._connect_manager = connect_manager
        self._clock = clock
        self._port = port or PEER_PORT
        self._listens = bool(port)
        self._listener: socket.socket | None = None
        self.listening = asyncio.Event()
        self._handlers: dict[str, Handler] = {}
        self._owner = TaskOwner("peers")
        self._handshakes: dict[asyncio.Task[None], None] = {}
        self._direct_failed: dict[str, float] = {}

    def serve(self, service: str, handler: Handler) -> None:
        """A ShoalError that the handler raises is raised at the other end."""
        self._handlers[service] = handler

    async def run(self, host: str) -> None:
        """Accept connections on `host` until cancelled."""
        try:
            while self._listens:
                await run_supervised(
                    partial(self._accept_all, host), name="peers/listener", on_failure=OnFailure.RESTART
                )
                await asyncio.sleep(LISTEN_RETRY_S)
            await asyncio.Event().wait()
        finally:
            await self._owner.close()

    def release_port(self, port: int) -> None:
        """If this is the channel's port, leave it to a container, and listen again once it is free. Meanwhile other
        nodes connect through a manager."""
        if port == self._port and self._listener is not None:
            log.info("a container publishes TCP port %d; volumes and images travel through a manager", port)
            self._listener.shutdown(socket.SHUT_RDWR)  # frees the port at once, and makes `accept` fail
            self._listener = None

    async def _accept_all(self, host: str) -> None:
        """Returns when the port has been released."""
        loop = asyncio.get_running_loop()
        with await self._listen(host) as listener, ExitStack() as stack:
            self._listener = listener
            stack.callback(setattr, self, "_listener", None)
            self.listening.set()
            while True:
                try:
                    connection, _ = await loop.sock_accept(listener)
                except OSError as error:
                    if self._listener is not listener:
                        return
                    log.warning("failed to accept a peer connection error=%s", error)
                    await asyncio.sleep(1)
                    continue
                _detect_silence(connection)
                self._accept(connection)

    async def accept_relayed(self) -> Streams:
        """A connection to this node's server, for a manager's tunnel."""
        near, far = socket.socketpair()
        self._accept(far)
        return await asyncio.open_connection(sock=near)

    @asynccontextmanager
    async def connect(self, peer: PeerAddress, service: str) -> AsyncIterator[PeerStream]:
        """Raises NoConnection when the node cannot be reached. Leaving the block closes the connection at once: wait
        for a response first if the peer must get all that was written."""
        async with AsyncExitStack() as stack:
            stream = await self._open(peer, stack)
            await stream.send(PeerHello(service=service))
            yield stream

    # --- client -------------------------------------------------------------------------------------------------

    async def _open(self, peer: PeerAddress, stack: AsyncExitStack) -> PeerStream:
        now = asyncio.get_running_loop().time()
        self._direct_failed = {node: at for node, at in self._direct_failed.items() if now - at < RELAY_PREFERRED_S}
        direct = [""] if peer.addr else []
        relays = list(self._managers())
        failures: list[str] = []
        routes = [*relays, *direct] if peer.node_id in self._direct_failed else [*direct, *relays]
        first_tries = len(routes)
        for index, manager in enumerate(routes):  # the list grows
            has_other = index + 1 < len(routes)
            opening = asyncio.timeout(RELAY_S if manager and has_other and index < first_tries else None)
            async with AsyncExitStack() as attempt:
                try:
                    # Another program may have the port, and never respond.
                    async with asyncio.timeout(DIRECT_S if not manager and has_other else HANDSHAKE_S):
                        async with opening:
                            link = await (
                                self._connect_relayed(manager, peer, attempt) if manager else self._connect_direct(peer)
                            )
                        stream = await self._handshake(link, peer, attempt)
                except (ShoalError, OSError) as error:
                    if opening.expired():
                        routes.append(manager)
                        continue
                    route = f"through manager {manager}" if manager else f"at {peer.addr} port {self._port}"
                    failures.append(f"{route}: {str(error) or 'timed out'}")
                    if not manager:
                        self._direct_failed[peer.node_id] = now
                    continue
                stack.push_async_exit(attempt.pop_all())
                return stream
        self._direct_failed.pop(peer.node_id, None)  # the node is down, which says nothing about firewalls
        raise NoConnection(f"failed to connect to node {peer.node_id} ({'; '.join(failures[:2]) or 'no address'})")

    async def _connect_direct(self, peer: PeerAddress) -> socket.socket:
        connection = socket.socket(socket.AF_INET6 if ":" in peer.addr else socket.AF_INET)
        try:
            connection.setblocking(False)
            _detect_silence(connection)
            async with asyncio.timeout(CONNECT_S):
                await asyncio.get_running_loop().sock_connect(connection, (peer.addr, self._port))
        except BaseException:
            connection.close()
            raise
        return connection

    async def _connect_relayed(self, manager: str, peer: PeerAddress, stack: AsyncExitStack) -> socket.socket:
        channel = self._connect_manager(manager)
        stack.push_async_callback(channel.close)
        call = call_stream(channel, TUNNEL_RELAY, RelayRequest(node_id=peer.node_id))
        opened = await anext(await stack.enter_async_context(aclosing(call)), None)
        if opened is None:
            raise Unavailable("the manager closed the tunnel")
        near, far = socket.socketpair()
        stack.callback(near.close)
        reader, writer = await asyncio.open_connection(sock=far)
        stack.callback(writer.close)
        await stack.enter_async_context(run_alongside(forward(opened.tunnel_id, channel, reader, writer)))
        return near

    async def _handshake(self, link: socket.socket, peer: PeerAddress, stack: AsyncExitStack) -> PeerStream:
        identity = self._identity()
        stack.callback(link.close)

        async def start_tls() -> Streams:
            context = tls.make_context(identity, server=False)
            streams = await asyncio.open_connection(sock=link, ssl=context, server_hostname="", limit=READ_AHEAD_BYTES)
            stack.callback(_abort_connection, streams[1])
            return streams

        reader, writer = await _start_tls(link, start_tls())
        certificate = tls.peer_certificate(writer)
        stream = PeerStream(reader, writer, tls.node_of(certificate, identity))
        if stream.peer.node_id != peer.node_id:
            raise Unauthorized("another node answered")
        greeting = await stream.receive(PeerGreeting)
        tls.verify_server(certificate, greeting.intermediates_pem, identity, self._clock.now_ns())
        return stream

    # --- server -------------------------------------------------------------------------------------------------

    async def _listen(self, host: str) -> socket.socket:
        everywhere = host in ("", "0.0.0.0", "::") and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if everywhere or ":" in host else socket.AF_INET
        warned = False
        while True:
            try:
                address = ("" if everywhere else host, self._port)
                listener = socket.create_server(address, family=family, dualstack_ipv6=everywhere)
            except OSError as error:
                if not warned:
                    text = "failed to listen on TCP port %d; volumes and images travel through a manager error=%s"
                    log.warning(text, self._port, error)
                warned = True
                await asyncio.sleep(LISTEN_RETRY_S)
            else:
                listener.setblocking(False)
                return listener

    def _accept(self, connection: socket.socket) -> None:
        if len(self._handshakes) >= HANDSHAKES_MAX:
            oldest = next(iter(self._handshakes))
            del self._handshakes[oldest]
            oldest.cancel()
        task = self._owner.spawn(self._serve_connection(connection), name="connection")
        self._handshakes[task] = None
        task.add_done_callback(lambda done: self._handshakes.pop(done, None))
        task.add_done_callback(lambda _: connection.close())

    async def _serve_connection(self, connection: socket.socket) -> None:
        loop, identity = asyncio.get_running_loop(), self._identity()

        async def start_tls(stack: AsyncExitStack) -> Streams:
            reader = asyncio.StreamReader(CHUNK_BYTES)
            protocol, context = asyncio.StreamReaderProtocol(reader), tls.make_context(identity, server=True)
            transport, _ = await loop.connect_accepted_socket(lambda: protocol, connection, ssl=context)
            writer = asyncio.StreamWriter(transport, protocol, reader, loop)
            stack.callback(_abort_connection, writer)
            return reader, writer

        with suppress(OSError, ShoalError):  # the client reports these
            async with AsyncExitStack() as stack:
                async with asyncio.timeout(HANDSHAKE_S):
                    reader, writer = await _start_tls(connection, start_tls(stack))
                    stream = PeerStream(reader, writer, tls.node_of(tls.peer_certificate(writer), identity))
                    await stream.send(PeerGreeting(intermediates_pem=identity.intermediates_pem))
                    hello = await stream.receive(PeerHello)
                self._handshakes.pop(asyncio.current_task(), None)  # type: ignore[arg-type]
                await self._handle(hello.service, stream)
                # Closing with unread input resets the connection, and the client could lose the response.
                async with asyncio.timeout(CLOSE_S):
                    while await reader.read(CHUNK_BYTES):
                        pass

    async def _handle(self, service: str, stream: PeerStream) -> None:
        try:
            if service not in self._handlers:
                raise NotSupported(f"node {self._identity().node_id} does not serve {service!r}")
            await self._handlers[service](stream)
        except ShoalError as error:
            await stream.fail(error)
        except Exception:
            log.exception("peer request failed service=%s peer=%s", service, stream.peer.node_id)
            await stream.fail(Internal(f"internal error; see the log of node {self._identity().node_id}"))
        else:
            await stream.fail(Unavailable(f"node {self._identity().node_id} closed the connection"))


async def _start_tls(link: socket.socket, handshake: Coroutine[Any, Any, Streams]) -> Streams:
    """asyncio leaks the transport of a TLS handshake that is cancelled at its very start. So a cancellation breaks the
    connection instead, and the handshake fails by itself."""
    async with run_alongside(handshake) as task:
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            with suppress(OSError):
                link.shutdown(socket.SHUT_RDWR)
            await asyncio.wait([task], timeout=1)
            raise


def _abort_connection(writer: asyncio.StreamWriter) -> None:
    writer.transport.abort()
    writer.close()


def _detect_silence(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 5)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 5)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_S * 1000)
