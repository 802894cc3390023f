"""The daemon's ends of a monitor's socket: `MonitoredProcess` (control) and `MonitorStream` (an attacher)."""

import asyncio
import base64
import contextlib
import json
import os
import socket
import struct
from collections import deque
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, cast

from api.errors import Conflict, Internal, NotFound
from base import decoding
from base.libc import pidfd_open, pidfd_send_signal
from worker.engine.interfaces import Exit, LogEnd, OomKill
from worker.engine.runtime import frames

DIAL_SECONDS = 20.0
"""A monitor accepts within this time; otherwise the monitor counts as not listening."""
_DIAL_AGAIN_SECONDS = 0.005
READ_AHEAD = 512 * 1024
"""Bytes of output held by the daemon for an attacher before the socket fills."""


class EndedProcess:
    """A process ended while no daemon ran: only its exit is left."""

    ended = True

    def __init__(self, pid: int, exit: Exit) -> None:
        self.pid = pid
        self._exit = exit

    async def wait(self) -> Exit:
        return self._exit

    async def next_oom(self) -> OomKill | None:
        return None

    async def attach(self) -> MonitorStream:
        raise Conflict("the process has ended")

    async def resize(self, height: int, width: int) -> None:
        raise Conflict("the process has ended")


class MonitoredProcess(asyncio.Protocol):
    """The control connection of a monitor."""

    def __init__(self, directory: Path, exit_file: Path, on_lost: Callable[[MonitoredProcess], None]) -> None:
        """`on_lost` is called if the monitor dies without an exit; the callee must call `report_lost_exit`."""
        loop = asyncio.get_running_loop()
        self.pid = 0
        self.directory = directory
        self._exit_file = exit_file
        self._on_lost = on_lost
        self._parser = frames.Parser()
        self._transport: asyncio.Transport | None = None
        self._listening: asyncio.Future[None] = loop.create_future()
        self._ready: asyncio.Future[str] = loop.create_future()
        self._exit: asyncio.Future[Exit] = loop.create_future()
        self._left: asyncio.Future[None] = loop.create_future()
        self._started: deque[asyncio.Future[str]] = deque()
        self._oom_pending: OomKill | None = None
        self._oom_or_exit = asyncio.Event()
        self._pidfd = -1
        self.silent = False
        """The process was adopted without a response of its monitor, and none has come since."""
        self._first: MonitorStream | None = None

    # --- protocol ------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.silent = False
        for kind, payload in self._parser.feed(data):
            if kind == frames.LISTENING:
                _resolve_if_pending(self._listening, None)
            elif kind == frames.READY:
                self._set_pid(json.loads(payload)["pid"])
            elif kind == frames.FAILED:
                _resolve_if_pending(self._ready, payload.decode(errors="replace") or "the runtime failed")
            elif kind == frames.STARTED and self._started:
                _resolve_if_pending(self._started.popleft(), payload.decode(errors="replace"))
            elif kind == frames.OOM:
                self._oom_pending = decoding.from_json(payload or b"{}", OomKill)
                self._oom_or_exit.set()
            elif kind == frames.EXIT:
                self._on_exit(parse_exit(payload))

    def connection_lost(self, error: Exception | None) -> None:
        _resolve_if_pending(self._listening, None)
        _resolve_if_pending(self._ready, "its monitor died")
        for started in self._started:
            _resolve_if_pending(started, "" if self._exit.done() else "its monitor died")
        self._started.clear()
        if self.pid and not self._exit.done():
            exit_record = read_exit(self._exit_file)
            if exit_record is not None:
                self._on_exit(exit_record)
            else:
                self._on_lost(self)
        _resolve_if_pending(self._left, None)

    def _set_pid(self, pid: int) -> None:
        if self.pid:  # adopted before the monitor responded
            return
        self.pid = pid
        try:
            self._pidfd = pidfd_open(pid)
        except OSError:
            pass  # the process has ended already; the exit is on its way
        _resolve_if_pending(self._ready, "")

    def _on_exit(self, exit: Exit) -> None:
        if self._pidfd >= 0:
            os.close(self._pidfd)
            self._pidfd = -1
        _resolve_if_pending(self._exit, exit)
        self._oom_or_exit.set()

    # --- for the runtime -----------------------------------------------------------------------------------------

    async def ready(self) -> str:
        """Wait until the process exists; returns the error, or ""."""
        return await asyncio.shield(self._ready)

    def peer_pid(self) -> int:
        """The monitor's pid according to the kernel; 0 once it has gone. Only for a connection to its socket."""
        if self._transport is None or self._transport.is_closing():
            return 0
        credentials = self._transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        return int(struct.unpack("3i", credentials)[0])

    def adopt_silently(self, pid: int) -> bool:
        """Take `pid` for the process without the monitor's word, if it is the monitor's child."""
        try:
            parent = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
        except OSError:
            return False
        if parent and parent == self.peer_pid():
            self._set_pid(pid)
            self.silent = True
        return self.silent

    def unresponsive_monitor(self) -> int:
        """The monitor's pid if the process has ended and the monitor has not collected it yet; otherwise 0."""
        try:
            fields = Path(f"/proc/{self.pid}/stat").read_bytes().rpartition(b")")[2].split()
            self.kill(0)  # by the pidfd: the pid was still this process's
        except OSError, NotFound:
            return 0
        state, parent, threads = fields[0], int(fields[1]), int(fields[17])
        return parent if state == b"Z" and threads == 1 and not self.ended else 0

    async def attach_first(self) -> None:
        """Attach on behalf of the first `attach` to come, before the monitor creates the process.

        Raises:
            OSError, Conflict: the monitor failed.
        """
        await asyncio.shield(self._listening)
        self._first = await self._connect_stream()

    async def monitor_pid(self) -> int:
        """Of a new monitor. Raises OSError if the monitor failed."""
        await asyncio.shield(self._listening)
        return int((self.directory / "monitor.pid").read_text())

    def create(self) -> None:
        """Let a monitor with `await_create` go on."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(frames.encode_frame(frames.CREATE))

    async def start(self) -> str:
        """Let the created process run; returns the error, or ""."""
        if self._transport is None or self._transport.is_closing():
            return "its monitor died"
        started: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._started.append(started)
        self._transport.write(frames.encode_frame(frames.START))
        return await asyncio.shield(started)

    async def wait_for_monitor_exit(self) -> None:
        """Wait until the monitor has left its directory."""
        await asyncio.shield(self._left)

    def kill(self, signal: int) -> None:
        """Raises NotFound if the process has ended."""
        if self._pidfd < 0:
            raise NotFound("no process runs")
        try:
            pidfd_send_signal(self._pidfd, signal)
        except ProcessLookupError:
            raise NotFound("no process runs") from None

    @property
    def ended(self) -> bool:
        return self._exit.done()

    def report_lost_exit(self, exit: Exit) -> None:
        """The monitor died, and the true exit is lost: report this exit instead."""
        self._on_exit(exit)

    def close(self) -> None:
        """Forget the monitor. Monitor and process go on."""
        if self._transport is not None:
            self._transport.abort()
        self._on_lost = _ignore
        if self._first is not None:
            self._first.abort()
        if self._pidfd >= 0:
            os.close(self._pidfd)
            self._pidfd = -1

    # --- Process -------------------------------------------------------------------------------------------------

    async def wait(self) -> Exit:
        return await asyncio.shield(self._exit)

    async def next_oom(self) -> OomKill | None:
        if not self.ended:
            await self._oom_or_exit.wait()
        self._oom_or_exit.clear()
        pending, self._oom_pending = self._oom_pending, None
        return pending

    async def attach(self) -> MonitorStream:
        if self._first is not None:
            first, self._first = self._first, None
            return first
        if self._exit.done():
            raise Conflict("the process has ended")
        if self.silent:
            raise Conflict("the monitor of the process does not respond")
        try:
            return await self._connect_stream()
        except OSError as error:
            raise Conflict("the process has ended") from error

    async def _connect_stream(self) -> MonitorStream:
        peer = await _connect_to_monitor(self.directory / "sock")
        stream = MonitorStream(peer)
        await asyncio.get_running_loop().create_unix_connection(lambda: stream, sock=peer)
        await stream.ready()
        return stream

    async def resize(self, height: int, width: int) -> None:
        if self._transport is None or self._exit.done():
            raise Conflict("the process has ended")
        size = frames.SIZE.pack(min(max(height, 0), 65535), min(max(width, 0), 65535))
        self._transport.write(frames.encode_frame(frames.RESIZE, size))


class MonitorStream(asyncio.Protocol):
    """An attacher. Reads no further than READ_AHEAD beyond the caller's last read."""

    def __init__(self, peer: socket.socket) -> None:
        """`peer`: the connection, closed by its transport."""
        loop = asyncio.get_running_loop()
        self._peer = peer
        self.log_end: LogEnd | None = None
        self._parser = frames.Parser()
        self._transport: asyncio.Transport | None = None
        self._ready: asyncio.Future[bool] = loop.create_future()
        self._output: deque[tuple[int, bytes]] = deque()
        self._held = 0
        self._ended = False
        self._arrived = asyncio.Event()
        self._writable = asyncio.Event()
        self._writable.set()
        self._lost = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(frames.encode_frame(frames.ATTACH))

    def data_received(self, data: bytes) -> None:
        assert self._transport is not None
        self._handle_frames(data)
        if self._held > READ_AHEAD:
            self._transport.pause_reading()
        self._arrived.set()

    def _handle_frames(self, data: bytes) -> None:
        for kind, payload in self._parser.feed(data):
            if kind in (frames.STDOUT, frames.STDERR):
                self._output.append((kind, payload))
                self._held += len(payload)
            elif kind == frames.READY:
                self.log_end = _log_end(json.loads(payload).get("log"))
                _resolve_if_pending(self._ready, True)
            elif kind == frames.ENDED:
                _resolve_if_pending(self._ready, False)
            elif kind == frames.EXIT:
                self._ended = True

    def connection_lost(self, error: Exception | None) -> None:
        if error is not None:
            self._take_rest()
        _resolve_if_pending(self._ready, False)
        self._lost = self._ended = True
        self._arrived.set()
        self._writable.set()

    def _take_rest(self) -> None:
        """Read the monitor's last output. A write after the monitor's end closes the transport at once, while the
        output of a short command may still lie in the socket."""
        with contextlib.suppress(OSError):
            while data := self._peer.recv(frames.MAX_PAYLOAD):
                self._handle_frames(data)

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    async def ready(self) -> None:
        """Wait until the monitor has taken this attacher in; raises Conflict for an ended process."""
        if not await asyncio.shield(self._ready):
            await self.close()
            raise Conflict("the process has ended")

    async def __aiter__(self) -> AsyncIterator[tuple[int, bytes]]:
        while True:
            while self._output:
                item = self._output.popleft()
                self._held -= len(item[1])
                if self._held <= READ_AHEAD // 2 and self._transport is not None and not self._lost:
                    self._transport.resume_reading()
                yield item
            if self._ended:
                return
            self._arrived.clear()
            await self._arrived.wait()

    async def write(self, data: bytes) -> None:
        for start in range(0, len(data), frames.MAX_PAYLOAD):
            await self._writable.wait()
            if self._lost or self._transport is None:
                return  # like a pipe without a reader: clients hear of the process's end elsewhere
            self._transport.write(frames.encode_frame(frames.STDIN, data[start : start + frames.MAX_PAYLOAD]))
        await self._writable.wait()

    async def close_stdin(self) -> None:
        if self._transport is not None and not self._lost:
            self._transport.write(frames.encode_frame(frames.CLOSE_STDIN))

    async def close(self) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        # Said, not only done: when the daemon dies instead, stdin stays open for the next attacher.
        if not self._lost:
            self._transport.write(frames.encode_frame(frames.DETACH))
        self._transport.close()

    def abort(self) -> None:
        """Drop the connection without a word."""
        if self._transport is not None:
            self._transport.abort()


async def connect(
    directory: Path, exit_file: Path, on_lost: Callable[[MonitoredProcess], None], existing: socket.socket | None = None
) -> MonitoredProcess:
    """The control connection to the monitor of `directory`, over `existing` if given.

    Raises:
        OSError: no monitor listens there.
    """
    loop = asyncio.get_running_loop()
    process = MonitoredProcess(directory, exit_file, on_lost)
    if existing is not None:
        # No greeting: if the monitor has left already, a write would close the connection with its reports unread.
        existing.setblocking(False)
        await loop.create_unix_connection(lambda: process, sock=existing)
    else:
        transport, _ = await loop.create_unix_connection(
            lambda: process, sock=await _connect_to_monitor(directory / "sock")
        )
        transport.write(frames.encode_frame(frames.CONTROL))
    return process


async def _connect_to_monitor(path: Path) -> socket.socket:
    """Connect to a monitor. A unix socket with a full queue says EAGAIN, and asyncio would wait for a connection that
    never comes. Raises OSError."""
    peer = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    peer.setblocking(False)
    try:
        async with asyncio.timeout(DIAL_SECONDS):
            while True:
                try:
                    peer.connect(str(path))
                    return peer
                except BlockingIOError:
                    await asyncio.sleep(_DIAL_AGAIN_SECONDS)
    except BaseException:
        peer.close()
        raise


def _log_end(reported: dict[str, Any] | None) -> LogEnd | None:
    if reported is None:
        return None
    rests = {int(stream): base64.b64decode(rest) for stream, rest in reported["rests"].items()}
    return LogEnd(reported["inode"], reported["size"], rests)


def parse_exit(content: bytes) -> Exit:
    """An exit in the monitor's form."""
    fields = json.loads(content)
    return Exit(code=fields["code"], at_ns=fields["at_ns"], oom=fields["oom"], error=fields["error"])


def read_exit(path: Path) -> Exit | None:
    """The content of the exit file, None for a missing file."""
    try:
        return parse_exit(path.read_bytes())
    except FileNotFoundError:
        return None
    except (ValueError, LookupError) as error:
        raise Internal(f"{path} is damaged: {error}") from error


def _resolve_if_pending[T](future: asyncio.Future[T], value: T) -> None:
    if not future.done():
        future.set_result(value)


def _ignore(_: MonitoredProcess) -> None:
    return None
