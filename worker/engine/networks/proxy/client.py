"""The daemon's side of the proxy: finds the running proxy or starts one, and sends it the targets of ports.

A proxy outlives the daemon. A proxy of another version keeps its open connections, and a new proxy gets the new
connections. If a proxy was killed, the next `serve` starts another. A proxy that does not answer twice in a row is
killed. Not safe for concurrent use: the mesh makes one change at a time.
"""

import asyncio
import hashlib
import logging
import os
import secrets
import signal
import socket
import struct
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cache, partial
from pathlib import Path

from api.errors import Internal
from base import interpreter
from base.libc import pidfd_open, pidfd_send_signal
from base.offload import Pool
from base.oldcode import replaced_files
from worker.engine.networks.proxy.channel import Channel, Message
from worker.engine.networks.proxy.table import Entry

log = logging.getLogger(__name__)

RESPONSE_S = 5.0
PROGRAM = "worker.engine.networks.proxy.main"
_CREDENTIALS = struct.Struct("3i")
_ENVIRONMENT = {"LC_ALL": "C.UTF-8"}


@cache
def version() -> str:
    """Version of the proxy that this program would start. Every change of the proxy's files changes it."""
    files = [Path(__file__).parents[2] / "runtime" / "reactor.py"]
    names = ("main", "channel", "datagrams", "header", "stream", "table")
    files += [Path(__file__).with_name(f"{name}.py") for name in names]
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:16]


class Link:
    """A connection to one proxy. Blocking. Raises OSError (TimeoutError after ANSWER_S) and ValueError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.entries: dict[int, Entry] = {}
        """The entries last sent to the proxy."""
        self.gate = 0
        """Inode of the namespace that the proxy has entered."""
        self.current = False
        """The proxy has this program's version and the installed libraries, and accepts new ports."""
        self.retired = False
        self.ports: set[int] = set()
        """Ports for which the proxy has listening sockets."""
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._channel = Channel(connection)
        try:
            connection.settimeout(RESPONSE_S)
            connection.connect(str(path))
            peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            self.pid: int = _CREDENTIALS.unpack(peer)[0]
            self.pidfd = pidfd_open(self.pid)
        except BaseException:
            connection.close()
            raise

    def hello(self) -> None:
        """First of all."""
        response, _ = self.ask({"do": "hello"})
        self.retired = bool(response["retired"])
        self.current = response["version"] == version() and not self.retired and not replaced_files(self.pid)
        self.ports = set(response["ports"])

    def ask(self, message: Message, descriptor: int | None = None) -> tuple[Message, int | None]:
        """Say a line and hear the response."""
        self._channel.send(message, descriptor)
        while not (answers := self._channel.read()):
            pass
        if "error" in answers[0][0]:
            raise ValueError(answers[0][0]["error"])
        return answers[0]

    def borrow(self) -> dict[int, socket.socket]:
        """Duplicates of the proxy's listening sockets, by port."""
        found = {}
        for port in sorted(self.ports):
            _, descriptor = self.ask({"do": "lend", "port": port})
            if descriptor is not None:
                found[port] = socket.socket(fileno=descriptor)
        return found

    def enter(self, namespace: Path) -> None:
        """Let the proxy connect to tasks from this namespace."""
        descriptor = os.open(namespace, os.O_RDONLY | os.O_CLOEXEC)
        try:
            inode = os.fstat(descriptor).st_ino
            if inode != self.gate:
                self.ask({"do": "enter"}, descriptor)
                self.gate = inode
        finally:
            os.close(descriptor)

    def serve(self, wanted: Mapping[int, Entry], listeners: Mapping[int, socket.socket], *, all_of_it: bool) -> int:
        """Send the proxy its new entries, or all entries; returns the number of ports that have changed."""
        changed = 0
        for port, entry in wanted.items():
            if not all_of_it and self.entries.get(port) == entry:
                continue
            listener = None if port in self.ports else listeners.get(port)
            if port in self.ports or listener is not None:
                message = {"do": "serve", "port": port, "entry": entry}
                response, _ = self.ask(message, None if listener is None else listener.fileno())
                changed += response["changed"]
                self.ports.add(port)
                self.entries[port] = entry
        return changed

    def drop(self, ports: Collection[int], lingering: Collection[int]) -> None:
        """Let the proxy accept no more connections on these ports; on the ports of `lingering`, after a moment."""
        for port in ports:
            self.ask({"do": "drop", "port": port, "linger": port in lingering})
            self.ports.discard(port)
            self.entries.pop(port, None)

    def retire(self) -> None:
        """Let the proxy end with its last connection."""
        self.retired = True  # set before the request, because the proxy may end before it answers
        self.ask({"do": "retire"})

    def close(self) -> None:
        """Close the connection. The proxy runs on."""
        self._channel.close()
        os.close(self.pidfd)


class ProxyClient:
    """All proxies of this host. Without proxied ports, no process runs."""

    def __init__(self, directory: Path, ended: Callable[[], None]) -> None:
        """
        Args:
            directory: for the proxies' sockets; made with the first proxy.
            ended: called from the event loop when a proxy has ended, expected or not.
        """
        self._directory = directory
        self._ended = ended
        self._pool = Pool("relay", 1)
        self._links: dict[Path, Link] = {}
        """All running proxies."""
        self._current: Link | None = None
        """The proxy for new connections."""
        self._gone: list[Link] = []
        """To be closed when nobody is talking."""
        self._silent: set[Path] = set()

    @property
    def present(self) -> bool:
        """Whether any proxy runs, even if only for open connections."""
        return bool(self._links)

    @property
    def serving(self) -> bool:
        """Whether a proxy accepts new connections."""
        return self._current is not None

    async def close(self) -> None:
        """Close the connections to all proxies. The proxies run on."""
        await asyncio.to_thread(self._pool.close)
        for link in list(self._links.values()):
            self._forget(link)
        self._close_gone()

    async def find(self) -> dict[int, socket.socket]:
        """Connect to running proxies that are not known yet. Returns duplicates of their listening sockets, by port,
        for the caller to close. Raises Internal when a proxy does not answer."""
        self._close_gone()
        found: dict[int, socket.socket] = {}
        for path in sorted(self._directory.glob("*.sock")):
            link = None if path in self._links else await self._connect(path)
            if link is not None:
                found |= await self._exchange(link, link.borrow)
                if link.current and self._current is None:
                    self._current = link
        return found

    async def serve(
        self,
        wanted: Mapping[int, Entry],
        listeners: Mapping[int, socket.socket],
        ingress_sandbox: Path | None = None,
        *,
        all_of_it: bool = False,
    ) -> int:
        """Lead new connections on these ports to these tasks. Returns the number of ports that have changed.

        Args:
            listeners: sockets by port; a port without a socket is left out.
            ingress_sandbox: the namespace from which tasks are reached; None for the host's own.
            all_of_it: send all entries, also those that the proxy should know.

        Raises Internal.
        """
        link = self._current or await self._start()
        if ingress_sandbox is not None:
            await self._exchange(link, partial(link.enter, ingress_sandbox))
        return await self._exchange(link, partial(link.serve, wanted, listeners, all_of_it=all_of_it))

    async def drop(self, ports: Collection[int]) -> None:
        """Accept no more connections on these ports, at once. Raises Internal."""
        for link in list(self._links.values()):
            if gone := link.ports.intersection(ports):
                await self._exchange(link, partial(link.drop, gone, ()))

    async def keep_only(self, wanted: Collection[int], held: Iterable[int]) -> None:
        """Stop relaying all other ports. A proxy without ports ends with its last connection.

        Args:
            held: ports that are still published but no longer proxied: connections may be on their way.

        Raises Internal.
        """
        lingering: set[int] = set()
        for link in list(self._links.values()):
            here = set(wanted) if link is self._current else set()
            if link.ports - here:
                lingering = lingering or set(held) - set(wanted)
                await self._exchange(link, partial(link.drop, link.ports - here, lingering))
            if not here and not link.retired:
                await self._exchange(link, link.retire)
                if link is self._current:
                    self._current = None

    # --- one relay -----------------------------------------------------------------------------------------------

    async def _start(self) -> Link:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        path = self._directory / f"{secrets.token_hex(4)}.sock"
        process = await asyncio.create_subprocess_exec(
            *interpreter.command(PROGRAM, path, version()), stdin=asyncio.subprocess.DEVNULL, env=_ENVIRONMENT, cwd="/"
        )
        if await process.wait():
            raise Internal(f"failed to start the proxy: {_take_crash_message(path)}")
        link = await self._connect(path)
        if link is None:
            raise Internal("the proxy exited immediately")
        log.info("proxy started pid=%d", link.pid)
        self._current = link
        return link

    async def _connect(self, path: Path) -> Link | None:
        """None if no proxy listens there any more."""
        try:
            link = await self._pool.run(Link, path)
        except ConnectionRefusedError, FileNotFoundError, ProcessLookupError:
            log.warning("the userland proxy has exited path=%s why=%r", path, _take_crash_message(path))
            path.unlink(missing_ok=True)
            return None
        except OSError as error:
            raise Internal(f"proxy {path.name}: {error}") from error
        self._links[path] = link
        asyncio.get_running_loop().add_reader(link.pidfd, self._on_proxy_exit, link)
        await self._exchange(link, link.hello)
        return link

    async def _exchange[T](self, link: Link, conversation: Callable[[], T]) -> T:
        """Raises Internal; then the link is given up, and found again if the proxy lives."""
        try:
            result = await self._pool.run(conversation)
        except (OSError, ValueError, LookupError) as error:
            if isinstance(error, TimeoutError) and link.path in self._silent:
                log.error("killing the userland proxy, which does not respond pid=%d", link.pid)
                pidfd_send_signal(link.pidfd, signal.SIGKILL)
            self._silent.add(link.path)
            self._forget(link)
            raise Internal(f"proxy with pid {link.pid}: {error}") from error
        self._silent.discard(link.path)
        return result

    def _on_proxy_exit(self, link: Link) -> None:
        """The proxy's process has ended."""
        self._forget(link)
        if not link.retired:
            log.error(
                "proxy exited, its connections are closed pid=%d why=%r", link.pid, _take_crash_message(link.path)
            )
        link.path.unlink(missing_ok=True)
        self._ended()

    def _forget(self, link: Link) -> None:
        if self._links.pop(link.path, None) is not None:
            asyncio.get_running_loop().remove_reader(link.pidfd)
            self._gone.append(link)
        if self._current is link:
            self._current = None

    def _close_gone(self) -> None:
        for link in self._gone:
            link.close()
        self._gone.clear()


def _take_crash_message(path: Path) -> str:
    """The error message of a proxy that has crashed. The file with the message is removed."""
    file = path.with_name(path.name + ".err")
    try:
        text = file.read_text(errors="replace")
        file.unlink()
    except OSError:
        return ""
    return text.strip()
