"""The daemon's side of the embedded DNS: opens the sockets inside containers' namespaces, sends them to the server's
process (`server.py`), and looks up what the process asks.

The server of a container listens on free ports of 127.0.0.11. Two nftables rules in the namespace redirect port 53, so
that a DNS server of the container's own can use port 53. The sockets stay open here as well. So a new process gets them
when one has died, and questions wait meanwhile.
"""

from __future__ import annotations

import asyncio
import logging
import random
import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from base.offload import Pool
from base.unprivileged import Unprivileged, User
from worker.engine.networks.dns.etcfiles import EMBEDDED_DNS
from worker.engine.networks.dns.lookup import (
    ADDRESSES_MAX,
    CONNECTIONS_WAITING_MAX,
    MESSAGE_BYTES_MAX,
    LookupRequest,
    LookupResponse,
)
from worker.engine.networks.firewall import rules
from worker.engine.networks.kernel.nft import apply_here, remove_here
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

RELEASE_S = 5.0
"""Time for the process to close a container's sockets."""
Answer = Callable[[LookupRequest], LookupResponse]


def open_sockets(namespace: Path) -> tuple[socket.socket, socket.socket]:
    """Open a UDP and a listening TCP socket inside the namespace, and redirect port 53 to them. Blocking. On failure
    nothing stays open."""

    def inside() -> tuple[socket.socket, socket.socket]:
        udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK)
        tcp = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK)
        try:
            udp.bind((EMBEDDED_DNS, 0))
            tcp.bind((EMBEDDED_DNS, 0))
            tcp.listen(CONNECTIONS_WAITING_MAX)
            apply_here(rules.resolver_table(udp.getsockname()[1], tcp.getsockname()[1]))
        except BaseException:
            udp.close()
            tcp.close()
            raise
        return udp, tcp

    return netns.call(namespace, inside)


@dataclass(eq=False)
class _Served:
    """A container."""

    udp: socket.socket
    tcp: socket.socket
    answer: Answer
    questions: socket.socket | None = None
    """The connection for look-ups, while a process serves the container."""
    theirs: socket.socket | None = None
    """Its other end, until the process has it."""


class DnsServers:
    """The servers of this host's containers, by sandbox id."""

    def __init__(self, run: Path) -> None:
        """`run`: the daemon's directory for the time it runs."""
        self._pool = Pool("dns", 2)
        self._served: dict[str, _Served] = {}
        self._waiting: list[_Served] = []
        """Those that the process does not have yet."""
        self._process = Unprivileged(
            User.NAMES, "worker.engine.networks.dns.server", run, self._connected, network=True
        )
        self._started = False
        self._control: socket.socket | None = None
        self._decoder = msgspec.msgpack.Decoder(LookupRequest)

    async def start(self, key: str, namespace: Path, answer: Answer) -> None:
        """Start a server inside `namespace`, in place of an earlier server with this key. Raises OSError, Internal."""
        await self.stop(key)
        udp, tcp = await self._pool.run(open_sockets, namespace)
        self._served[key] = served = _Served(udp, tcp, answer)
        if not self._started:  # hosts without such containers have no process
            self._started = True
            self._process.start()
        if self._control is not None:
            self._offer(served)

    async def stop(self, key: str) -> None:
        """Idempotent."""
        served = self._served.pop(key, None)
        if served is None:
            return
        served.udp.close()
        served.tcp.close()
        questions = served.questions
        self._forget(served)
        if questions is None:
            return
        with questions:
            try:
                questions.shutdown(socket.SHUT_WR)
                async with asyncio.timeout(RELEASE_S):
                    while await asyncio.get_running_loop().sock_recv(questions, MESSAGE_BYTES_MAX):
                        pass  # a last question
            except TimeoutError:
                log.warning("the name server's process keeps a container's sockets key=%s", key[:12])
            except OSError:
                pass  # the process has just died

    async def withdraw(self, key: str, namespace: Path) -> None:
        """Stop a server and remove the rules that redirect port 53. Idempotent."""
        await self.stop(key)
        await self._pool.run(netns.call, namespace, lambda: remove_here(rules.RESOLVER_TABLE))

    async def close(self) -> None:
        await self._process.close()
        self._control = None
        for key in list(self._served):
            await self.stop(key)
        await asyncio.to_thread(self._pool.close)

    # --- the process ------------------------------------------------------------------------------------------

    def _connected(self, control: socket.socket) -> None:
        """A new process gets all containers."""
        self._control = control
        for served in self._served.values():
            questions = served.questions
            self._forget(served)
            if questions is not None:
                questions.close()
            self._offer(served)

    def _offer(self, served: _Served) -> None:
        served.questions, served.theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        served.questions.setblocking(False)
        asyncio.get_running_loop().add_reader(served.questions.fileno(), self._on_request, served)
        self._waiting.append(served)
        self._send()

    def _send(self) -> None:
        """Send as much as the process's queue takes, and the rest later."""
        control, loop = self._control, asyncio.get_running_loop()
        if control is None or control.fileno() < 0:
            return  # the next process gets all of them
        while self._waiting:
            served = self._waiting[0]
            assert served.theirs is not None
            descriptors = [served.theirs.fileno(), served.udp.fileno(), served.tcp.fileno()]
            try:
                socket.send_fds(control, [b"."], descriptors)
            except BlockingIOError:
                loop.add_writer(control.fileno(), self._send)
                return
            except OSError:
                break  # the process has just died
            served.theirs.close()
            served.theirs = None
            del self._waiting[0]
        loop.remove_writer(control.fileno())

    def _forget(self, served: _Served) -> None:
        """The process has the container no more, or is to give it up. Leaves the connection open."""
        if served.questions is not None:
            asyncio.get_running_loop().remove_reader(served.questions.fileno())
            served.questions = None
        if served.theirs is not None:
            self._waiting.remove(served)
            served.theirs.close()
            served.theirs = None

    def _on_request(self, served: _Served) -> None:
        """The process asks for a container."""
        questions = served.questions
        assert questions is not None
        try:
            data = questions.recv(MESSAGE_BYTES_MAX)
            if not data:
                raise ConnectionResetError
            found = served.answer(self._decoder.decode(data))
            if found.addresses and len(found.addresses) > ADDRESSES_MAX:
                found.addresses = random.sample(found.addresses, ADDRESSES_MAX)
            with suppress(BlockingIOError):  # the process is busy, and the container asks again
                questions.send(msgspec.msgpack.encode(found))
        except BlockingIOError:
            return
        except (OSError, msgspec.MsgspecError):  # the process has died, or is broken
            self._forget(served)
            questions.close()
