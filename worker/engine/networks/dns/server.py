"""The DNS server of one container, inside the DNS process (`process.py`).

Questions about names that the index does not have are forwarded to upstream servers from the host's namespace, unless
all of the container's networks are internal.
"""

import asyncio
import logging
import random
import socket
import struct
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from base.supervise import OnFailure, TaskOwner
from worker.engine.networks.dns.index import Found
from worker.engine.networks.dns.responses import (
    MESSAGE_BYTES_MAX,
    Forward,
    Question,
    Reply,
    answer,
    is_refusal,
    is_response_to,
    read,
)

log = logging.getLogger(__name__)

PORT = 53
FORWARDS_MAX = 256
"""Forwarded questions of one container that may wait for a response. Further questions are answered SERVFAIL."""
CONNECTIONS_MAX = 64
"""TCP connections of one container. Further connections are refused."""
UPSTREAM_S = 2.0
UPSTREAMS_MAX = 3
TCP_IDLE_S = 10.0

ACCEPT_RETRY_S = 1.0


class DnsServer:
    """Serves from its creation on, and owns the sockets."""

    def __init__(
        self,
        udp: socket.socket,
        tcp: socket.socket,
        find: Callable[[Question], Found],
        upstreams: Callable[[], Awaitable[Sequence[str]]],
    ) -> None:
        self._upstreams = upstreams
        self.sockets = (udp, tcp)
        self._udp = udp
        self._find = find
        self._chance = random.Random()
        self._owner = TaskOwner("dns-server")
        self._waiting = 0
        self._clients = 0
        self._turn = asyncio.Lock()
        """All TCP connections of the container share one question in each pass of the event loop."""
        asyncio.get_running_loop().add_reader(udp.fileno(), self._read_datagram)
        self._accepting = self._owner.supervise(partial(self._accept, tcp), name="accept", on_failure=OnFailure.RESTART)

    async def finish(self) -> None:
        """Leave new questions to another process that has the same sockets, and respond to the open ones."""
        asyncio.get_running_loop().remove_reader(self._udp.fileno())
        self._accepting.cancel()
        with suppress(TimeoutError):
            async with asyncio.timeout(UPSTREAM_S * UPSTREAMS_MAX):
                await self._owner.drain()

    async def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._udp.fileno())
        await self._owner.close()
        for sock in self.sockets:
            sock.close()

    # --- UDP --------------------------------------------------------------------------------------------------

    def _read_datagram(self) -> None:
        try:
            data, addr = self._udp.recvfrom(MESSAGE_BYTES_MAX)
        except OSError:
            return  # another process was faster, or a client has gone
        question = read(data)
        if isinstance(question, Reply):
            self._send(question.wire, addr)
            return
        result = self._find(question)
        todo = answer(question, result.addresses, result.name, self._chance, udp=True)
        if isinstance(todo, Reply):
            self._send(todo.wire, addr)
        elif self._waiting >= FORWARDS_MAX:
            self._send(todo.failure, addr)
        else:
            self._owner.spawn(self._forward_datagram(data, addr, todo), name="forward")

    def _send(self, wire: bytes, addr: Any) -> None:
        try:
            if wire:
                self._udp.sendto(wire, addr)
        except OSError as error:
            log.debug("dns datagram lost error=%s", error)

    async def _forward_datagram(self, data: bytes, addr: Any, todo: Forward) -> None:
        self._send(await self._forward_upstream(data, todo.failure, _ask_udp), addr)

    # --- TCP --------------------------------------------------------------------------------------------------

    async def _accept(self, listener: socket.socket) -> None:
        while True:
            try:
                connection, _ = await asyncio.get_running_loop().sock_accept(listener)
                reader, writer = await asyncio.open_connection(sock=connection)
            except OSError as error:
                log.warning("failed to accept a DNS connection error=%s", error)
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            if self._clients >= CONNECTIONS_MAX:
                writer.close()
                continue
            self._clients += 1
            task = self._owner.spawn(self._serve_tcp_client(reader, writer), name="tcp")
            task.add_done_callback(partial(self._end_connection, writer))

    def _end_connection(self, writer: asyncio.StreamWriter, task: asyncio.Task[None]) -> None:
        self._clients -= 1
        if task.cancelled():
            writer.transport.abort()
        else:
            writer.close()

    async def _serve_tcp_client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                async with asyncio.timeout(TCP_IDLE_S):
                    (length,) = struct.unpack(">H", await reader.readexactly(2))
                    data = await reader.readexactly(length)
                async with self._turn:
                    await asyncio.sleep(0)
                if not (wire := await self._serve_client(data)):
                    return
                writer.write(struct.pack(">H", len(wire)) + wire)
                await writer.drain()
        except asyncio.IncompleteReadError, OSError, TimeoutError:
            return  # the client is gone or silent

    async def _serve_client(self, data: bytes) -> bytes:
        question = read(data)
        if isinstance(question, Reply):
            return question.wire
        result = self._find(question)
        todo = answer(question, result.addresses, result.name, self._chance, udp=False)
        if isinstance(todo, Reply):
            return todo.wire
        return await self._forward_upstream(data, todo.failure, _ask_tcp)

    # --- upstream ---------------------------------------------------------------------------------------------

    async def _forward_upstream(
        self, data: bytes, failed: bytes, ask: Callable[[bytes, str], Awaitable[bytes]]
    ) -> bytes:
        """The first response of an upstream server, or `failed` without any."""
        self._waiting += 1
        try:
            for server in (await self._upstreams())[:UPSTREAMS_MAX]:
                try:
                    async with asyncio.timeout(UPSTREAM_S):
                        wire = await ask(data, server)
                    if not is_refusal(wire):
                        return wire
                    failed = wire
                except (OSError, TimeoutError, asyncio.IncompleteReadError) as error:
                    log.debug("dns upstream failed server=%s error=%r", server, error)
            return failed
        finally:
            self._waiting -= 1


async def _connect_upstream(server: str, kind: socket.SocketKind) -> socket.socket:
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
    with await _connect_upstream(server, socket.SOCK_DGRAM) as client:
        await loop.sock_sendall(client, question)
        while True:
            response = await loop.sock_recv(client, MESSAGE_BYTES_MAX)
            if is_response_to(question, response):
                return response


async def _ask_tcp(question: bytes, server: str) -> bytes:
    reader, writer = await asyncio.open_connection(sock=await _connect_upstream(server, socket.SOCK_STREAM))
    try:
        writer.write(struct.pack(">H", len(question)) + question)
        (length,) = struct.unpack(">H", await reader.readexactly(2))
        response = await reader.readexactly(length)
    finally:
        writer.close()
    if not is_response_to(question, response):
        raise ConnectionResetError(f"{server} answered another question")
    return response
