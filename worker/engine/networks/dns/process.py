"""The embedded DNS: one unprivileged process for all containers of this host.

The daemon sends it all names and, for each container, two sockets from inside the container's namespace
(`protocol.py`). The process outlives the daemon and responds from its last table. It exits when the next daemon's
process has taken over, or when there is neither a daemon nor a container.

An open socket keeps its namespace alive. So the process also closes a container's sockets when the namespace file is
removed, for instance by a daemon of an earlier release that does not know this process.
"""

import asyncio
import logging
import os
import socket
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from base import decoding
from base.supervise import OnFailure, TaskOwner
from worker.engine.networks.dns import protocol
from worker.engine.networks.dns.index import Found, NameIndex
from worker.engine.networks.dns.protocol import Close, Listen, Refreshed, SetContainer, SetService, Sync, Update
from worker.engine.networks.dns.responses import Question, load
from worker.engine.networks.dns.server import DnsServer
from worker.engine.syscalls import inotify

log = logging.getLogger(__name__)

REFRESH_S = 0.25
"""The time that a forwarded question waits for a busy daemon."""


class DnsProcess:
    def __init__(self, daemon: socket.socket, handover: socket.socket, removals: int | None) -> None:
        """`removals`: from `inotify.watch_removals`, for the directory of the namespace files."""
        self._daemon: socket.socket | None = daemon
        self._handover = handover
        self._removals = removals
        self._decoder = decoding.msgpack_decoder(Update)
        self._received = bytearray()
        self._index = NameIndex()
        self._servers: dict[str, DnsServer] = {}
        """By the name of the namespace file."""
        self._closing: set[asyncio.Task[None]] = set()
        self._refreshes = 0
        self._refreshing: dict[int, asyncio.Event] = {}
        self._owner = TaskOwner("dns")
        self._done = asyncio.Event()

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        assert self._daemon is not None
        self._daemon.setblocking(False)
        loop.add_reader(self._daemon.fileno(), self._read_updates)
        if self._removals is not None:
            loop.add_reader(self._removals, self._read_removals)
        self._owner.supervise(self._accept_handovers, name="handover", on_failure=OnFailure.RESTART)
        await self._done.wait()
        await asyncio.gather(*(server.finish() for server in self._servers.values()))

    def _find_answer(self, container_id: str, question: Question) -> Found:
        self._read_updates()  # a change that an API client has seen must not be missed
        return self._index.find(container_id, question.name, question.address)

    async def _upstreams_of(self, container_id: str) -> Sequence[str]:
        """A change of the host's servers applies to the next question. Only the daemon can read the host's files."""
        if self._daemon is not None:
            number = self._refreshes = self._refreshes + 1
            self._refreshing[number] = refreshed = asyncio.Event()
            try:
                with suppress(OSError):  # includes TimeoutError
                    self._daemon.send(protocol.REFRESH + b"%d" % number)
                    async with asyncio.timeout(REFRESH_S):
                        await refreshed.wait()
            finally:
                del self._refreshing[number]
        return self._index.upstreams_of(container_id)

    def _read_updates(self) -> None:
        while self._daemon is not None:
            try:
                packet, sockets = protocol.receive_nowait(self._daemon)
            except BlockingIOError:
                return
            except OSError:
                packet, sockets = b"", []
            if not packet:
                asyncio.get_running_loop().remove_reader(self._daemon.fileno())
                self._daemon = None
                self._exit_if_unused()
                return
            self._received += packet[1:]
            if packet[:1] == protocol.LAST:
                data, self._received = self._received, bytearray()
                self._apply_update(self._decoder.decode(data), sockets)

    def _apply_update(self, update: Update, sockets: Sequence[socket.socket]) -> None:
        match update:
            case SetService():
                self._index.set_service(update)
            case SetContainer():
                self._index.set_container(update)
            case Listen():
                self._close(update.namespace)
                udp, tcp = sockets
                find, upstreams = (
                    partial(self._find_answer, update.container_id),
                    partial(self._upstreams_of, update.container_id),
                )
                self._servers[update.namespace] = DnsServer(udp, tcp, find, upstreams)
            case Close():
                self._close(update.namespace)
            case Refreshed():
                for number, refreshed in self._refreshing.items():
                    if number <= update.number:
                        refreshed.set()
            case Sync():
                self._owner.spawn(self._acknowledge_update(update.number, set(self._closing)), name="sync")

    async def _acknowledge_update(self, number: int, closing: set[asyncio.Task[None]]) -> None:
        if closing:
            await asyncio.wait(closing)
        if self._daemon is not None:
            with suppress(OSError):
                self._daemon.send(b"%d" % number)

    def _close(self, namespace: str) -> None:
        if (server := self._servers.pop(namespace, None)) is not None:
            task = self._owner.spawn(server.close(), name="close")
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    def _read_removals(self) -> None:
        assert self._removals is not None
        for namespace in inotify.removed_names(self._removals):
            self._close(namespace)
        self._exit_if_unused()

    def _exit_if_unused(self) -> None:
        if self._daemon is None and not self._servers:
            self._done.set()

    async def _accept_handovers(self) -> None:
        loop = asyncio.get_running_loop()
        while not self._done.is_set():
            connection, _ = await loop.sock_accept(self._handover)
            with connection, suppress(OSError):
                for namespace, server in list(self._servers.items()):
                    if self._servers.get(namespace) is server:
                        await protocol.send(connection, namespace.encode(), server.sockets)
                await protocol.send(connection, protocol.HANDOVER_END)
                if await loop.sock_recv(connection, 1) == protocol.HANDOVER_END:
                    self._done.set()


def prepare(options: dict[str, Any]) -> Callable[[socket.socket, Sequence[socket.socket]], Coroutine[Any, Any, None]]:
    """See `base/unprivileged_main.py`. Options: `handover`, the path of this process's socket; `namespaces`, the
    directory of the namespace files."""
    load()
    Path(options["handover"]).unlink(missing_ok=True)
    handover = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    os.chdir(Path(options["handover"]).parent)  # the whole path may be too long for a socket address
    handover.bind(Path(options["handover"]).name)
    handover.listen()
    removals = None
    try:
        removals = inotify.watch_removals(Path(options["namespaces"]))
    except OSError as error:
        log.warning("failed to watch the namespaces of containers error=%s", error)

    async def run(daemon: socket.socket, listening: Sequence[socket.socket]) -> None:
        await DnsProcess(daemon, handover, removals).run()

    return run
