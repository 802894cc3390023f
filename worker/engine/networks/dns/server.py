"""The embedded DNS server: an unprivileged process, which serves all containers of this host.

For each container the daemon (`serverlink.py`) sends two sockets from inside the container's namespace, and a
connection for look-ups. This process reads the containers' messages, and has the daemon look up names. Questions about
other names are forwarded to upstream servers from the host's namespace, unless all of the container's networks are
internal.

Invariant: when the daemon closes the connection for look-ups, the container's sockets are closed first, and then this
end. An open socket would keep the container's namespace alive.
"""

from __future__ import annotations

import asyncio
import logging
import random
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, cast

import msgspec

from base.supervise import TaskOwner
from worker.engine.networks.dns.lookup import CONNECTIONS_WAITING_MAX, LookupRequest, LookupResponse
from worker.engine.networks.dns.lookup import MESSAGE_BYTES_MAX as LOOKUP_BYTES_MAX
from worker.engine.networks.dns.responses import (
    MESSAGE_BYTES_MAX,
    Forward,
    Question,
    Reply,
    answer,
    declines,
    failure,
    fits,
    load,
    read,
)

log = logging.getLogger(__name__)

PORT = 53
QUESTIONS_MAX = 1024
"""Questions of one container that the daemon has not looked up yet. The oldest ones are dropped."""
FORWARDS_MAX = 256
"""Forwarded questions of one container that may wait for a response. Further questions are answered SERVFAIL."""
CONNECTIONS_MAX = 64
"""TCP connections of one container. Further connections are refused."""
UPSTREAM_S = 2.0
UPSTREAMS_MAX = 3
TCP_IDLE_S = 10.0

Then = Callable[[LookupResponse], None]


class DnsServer(asyncio.DatagramProtocol):
    """The server of one container."""

    def __init__(self, daemon: socket.socket) -> None:
        """`daemon`: the connection for look-ups."""
        self._daemon = daemon
        self._decoder = msgspec.msgpack.Decoder(LookupResponse)
        self._pending: dict[int, Then] = {}
        self._number = 0
        self._chance = random.Random()
        self._owner = TaskOwner("dns")
        self._udp: asyncio.DatagramTransport | None = None
        self._tcp: asyncio.Server | None = None
        self._udp_gone = asyncio.Event()
        self._left = asyncio.Event()
        self._waiting = 0
        self._clients = 0

    async def serve(self, udp: socket.socket, tcp: socket.socket) -> None:
        """Until the daemon hangs up. Takes all sockets over."""
        loop = asyncio.get_running_loop()
        loop.add_reader(self._daemon.fileno(), self._on_response)
        await loop.create_datagram_endpoint(lambda: self, sock=udp)
        self._tcp = await asyncio.start_server(self._client, sock=tcp, backlog=CONNECTIONS_WAITING_MAX)
        await self._left.wait()
        self._tcp.close()
        await self._owner.close()
        if self._udp is not None:
            self._udp.abort()
            await self._udp_gone.wait()
        self._daemon.close()

    # --- look-ups ---------------------------------------------------------------------------------------------

    def _ask(self, question: Question, then: Then) -> None:
        """Have the daemon look something up. `then` is not called if the daemon is too busy."""
        self._number += 1
        with suppress(OSError):
            self._daemon.send(msgspec.msgpack.encode(LookupRequest(self._number, question.name, question.address)))
            self._pending[self._number] = then
            if len(self._pending) > QUESTIONS_MAX:
                del self._pending[next(iter(self._pending))]

    def _on_response(self) -> None:
        try:
            data = self._daemon.recv(LOOKUP_BYTES_MAX)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            asyncio.get_running_loop().remove_reader(self._daemon.fileno())
            self._left.set()
            return
        found = self._decoder.decode(data)
        if then := self._pending.pop(found.number, None):
            then(found)

    # --- UDP --------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._udp = cast(asyncio.DatagramTransport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._udp_gone.set()

    def datagram_received(self, data: bytes, addr: Any) -> None:
        question = read(data)
        if isinstance(question, Reply):
            self._send(question.wire, addr)
        else:
            self._ask(question, lambda found: self._serve_datagram(question, data, addr, found))

    def error_received(self, exc: Exception) -> None:
        log.debug("dns datagram lost error=%s", exc)

    def _serve_datagram(self, question: Question, data: bytes, addr: Any, found: LookupResponse) -> None:
        todo = answer(question, found.addresses, found.name, self._chance, udp=True)
        if isinstance(todo, Reply):
            self._send(todo.wire, addr)
        elif self._waiting >= FORWARDS_MAX:
            self._send(todo.failure, addr)
        elif not self._left.is_set():
            self._owner.spawn(self._forward_datagram(data, addr, todo, found.servers), name="forward")

    def _send(self, wire: bytes, addr: Any) -> None:
        if wire and self._udp is not None and not self._udp.is_closing():
            self._udp.sendto(wire, addr)

    async def _forward_datagram(self, data: bytes, addr: Any, todo: Forward, servers: Sequence[str]) -> None:
        self._send(await self._forward(data, todo.failure, servers, _ask_udp), addr)

    # --- TCP --------------------------------------------------------------------------------------------------

    async def _client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection. The server's owner owns the task, so it ends with the server."""
        if self._clients >= CONNECTIONS_MAX or self._left.is_set():
            writer.close()
            return
        self._owner.spawn(self._converse(reader, writer), name="tcp")

    async def _converse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._clients += 1
        try:
            while True:
                async with asyncio.timeout(TCP_IDLE_S):
                    (length,) = struct.unpack(">H", await reader.readexactly(2))
                    data = await reader.readexactly(length)
                if not (wire := await self._serve_client(data)):
                    return
                writer.write(struct.pack(">H", len(wire)) + wire)
                await writer.drain()
        except (asyncio.IncompleteReadError, OSError, TimeoutError):
            return  # the client is gone or silent
        finally:
            self._clients -= 1
            writer.close()

    async def _serve_client(self, data: bytes) -> bytes:
        question = read(data)
        if isinstance(question, Reply):
            return question.wire
        looked_up = asyncio.get_running_loop().create_future()
        self._ask(question, lambda found: None if looked_up.done() else looked_up.set_result(found))
        try:
            async with asyncio.timeout(UPSTREAM_S):
                found: LookupResponse = await looked_up
        except TimeoutError:
            return failure(question)
        todo = answer(question, found.addresses, found.name, self._chance, udp=False)
        if isinstance(todo, Reply):
            return todo.wire
        return await self._forward(data, todo.failure, found.servers, _ask_tcp)

    # --- upstream ---------------------------------------------------------------------------------------------

    async def _forward(
        self, data: bytes, failed: bytes, servers: Sequence[str], ask: Callable[[bytes, str], Awaitable[bytes]]
    ) -> bytes:
        """The first response of an upstream server, or `failed` without any."""
        self._waiting += 1
        try:
            for server in servers[:UPSTREAMS_MAX]:
                try:
                    async with asyncio.timeout(UPSTREAM_S):
                        wire = await ask(data, server)
                    if not declines(wire):
                        return wire
                    failed = wire
                except (OSError, TimeoutError, asyncio.IncompleteReadError) as error:
                    log.debug("dns upstream failed server=%s error=%r", server, error)
            return failed
        finally:
            self._waiting -= 1


async def _connected(server: str, kind: socket.SocketKind) -> socket.socket:
    """A new socket with a random port. Raises OSError."""
    # This turns a link's name, as in fe80::1%eth0, into its number. It never looks up a name: AI_NUMERICHOST allows
    # only addresses.
    family, _, _, _, target = socket.getaddrinfo(
        server, PORT, type=kind, flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
    )[0]
    client = socket.socket(family, kind | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK)
    try:
        await asyncio.get_running_loop().sock_connect(client, target)
    except BaseException:
        client.close()
        raise
    return client


async def _ask_udp(question: bytes, server: str) -> bytes:
    """Datagrams that don't fit the question are ignored."""
    loop = asyncio.get_running_loop()
    with await _connected(server, socket.SOCK_DGRAM) as client:
        await loop.sock_sendall(client, question)
        while True:
            response = await loop.sock_recv(client, MESSAGE_BYTES_MAX)
            if fits(question, response):
                return response


async def _ask_tcp(question: bytes, server: str) -> bytes:
    reader, writer = await asyncio.open_connection(sock=await _connected(server, socket.SOCK_STREAM))
    try:
        writer.write(struct.pack(">H", len(question)) + question)
        (length,) = struct.unpack(">H", await reader.readexactly(2))
        response = await reader.readexactly(length)
    finally:
        writer.close()
    if not fits(question, response):
        raise ConnectionResetError(f"{server} answered another question")
    return response


def prepare(given: dict[str, Any]) -> Callable[[socket.socket, Sequence[socket.socket]], Coroutine[Any, Any, None]]:
    """See `base/unprivileged_main.py`."""
    del given
    load()
    return _run


async def _run(daemon: socket.socket, listening: Sequence[socket.socket]) -> None:
    """Serve the containers whose sockets arrive from the daemon, until the daemon ends."""
    del listening
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    owner = TaskOwner("dns-servers")
    daemon.setblocking(False)

    def arrived() -> None:
        try:
            data, descriptors, _, _ = socket.recv_fds(daemon, 1, 3)
        except BlockingIOError:
            return
        if not data:
            ended.set()
            return
        questions, udp, tcp = [socket.socket(fileno=descriptor) for descriptor in descriptors]
        for each in (questions, udp, tcp):
            each.setblocking(False)
        owner.spawn(DnsServer(questions).serve(udp, tcp), name="container")

    loop.add_reader(daemon.fileno(), arrived)
    await ended.wait()
