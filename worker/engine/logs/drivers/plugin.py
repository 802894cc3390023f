"""Log drivers that are plugins: each container has a pipe, from which the plugin reads lines as protobuf messages."""

import asyncio
import contextlib
import errno
import os
import select
import struct
import termios
from collections.abc import Sequence
from fcntl import ioctl
from pathlib import Path
from typing import Annotated

from api.errors import ShoalError
from api.wire.protobuf import Message, encode
from base.ids import hex_id
from worker.engine.logs.drivers.connections import LOOK_S, SETTLE_S, Link
from worker.engine.logs.drivers.formats import is_part
from worker.engine.logs.drivers.info import ContainerInfo, to_plugin_record
from worker.engine.logs.entries import LogLine
from worker.engine.pluginclient.finder import Finder
from worker.engine.pluginclient.protocol import ASK_S, LOG, LOGGING, Failure, Plugin, Refused

RETRY_S = 1.0


class PluginDriver:
    """Sends a container's lines to a plugin."""

    def __init__(self, name: str, about: ContainerInfo, finder: Finder) -> None:
        self.retry_s = RETRY_S
        self._name = name
        self._about = about
        self._finder = finder
        self._entries = Entries()

    async def check(self) -> None:
        """Before a container's start: the plugin looks at the options. Raises as `connect`."""
        await (await self._open_link(first=False)).finish()

    async def connect(self) -> Link:
        """Raises OSError with the plugin's words."""
        return await self._open_link(first=True)

    async def _open_link(self, *, first: bool) -> Link:
        try:
            plugin = await self._finder.get_driver(self._name, LOG)
            return await _start_logging(plugin, self._about, first=first)
        except ShoalError as error:
            raise OSError(errno.EIO, error.message) from None

    def encode(self, lines: Sequence[LogLine]) -> tuple[list[bytes], list[bytes]]:
        """The messages for some lines, and no acknowledgements."""
        return [self._entries.message(line) for line in lines], []


async def _start_logging(plugin: Plugin, about: ContainerInfo, *, first: bool) -> PipeLink:
    """`first`: no other link of the container is alive."""
    directory = Path(plugin.on_host(LOGGING))
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if first:
        for left in directory.glob(f"{about.id}.*"):
            await _stop_logging(plugin, left)
    path = directory / f"{about.id}.{hex_id()[:8]}"
    with contextlib.ExitStack() as undo:
        os.mkfifo(path, 0o600)
        undo.callback(path.unlink, missing_ok=True)
        # The plugin may wait for a writer before it answers. Open for both, the pipe waits for nobody.
        pipe = os.open(path, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC | os.O_NOFOLLOW)
        undo.callback(os.close, pipe)
        body = {"File": f"{LOGGING}/{path.name}", "Info": to_plugin_record(about)}
        response = await plugin.post("LogDriver.StartLogging", body, ASK_S, Failure)
        if response.err:
            raise Refused(f"error creating logger: {response.err}")
        undo.pop_all()
    return PipeLink(plugin, path, pipe)


async def _stop_logging(plugin: Plugin, path: Path) -> None:
    with contextlib.suppress(ShoalError):  # a plugin that was started again does not know the pipe
        await plugin.post("LogDriver.StopLogging", {"File": f"{LOGGING}/{path.name}"}, ASK_S, Failure)
    path.unlink(missing_ok=True)


class PipeLink(Link):
    """The way to a plugin. A line counts as sent once the plugin has read it from the pipe."""

    def __init__(self, plugin: Plugin, path: Path, pipe: int) -> None:
        """`pipe`: open for reading, too."""
        self._plugin = plugin
        self._path = path
        self._pipe = pipe
        self._proven = False
        """The plugin has read something, so the pipe is open for writing alone: a plugin's end shows."""

    async def send(self, messages: Sequence[bytes], acks: Sequence[bytes] = ()) -> None:
        del acks
        rest = memoryview(b"".join(messages))
        async with asyncio.timeout(SETTLE_S):
            while rest:
                try:
                    rest = rest[os.write(self._pipe, rest) :]
                except BlockingIOError:
                    await self._pause()
            while struct.unpack("i", ioctl(self._pipe, termios.FIONREAD, b"\0\0\0\0"))[0]:
                await self._pause()
        if not self._proven:
            writing = os.open(self._path, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC | os.O_NOFOLLOW)
            os.close(self._pipe)
            self._pipe, self._proven = writing, True

    async def _pause(self) -> None:
        """Raises BrokenPipeError if nobody reads any more."""
        looking = select.poll()
        looking.register(self._pipe, 0)
        if any(happened & select.POLLERR for _, happened in looking.poll(0)):
            raise BrokenPipeError(errno.EPIPE, f"plugin {self._plugin.name} does not read any more")
        await asyncio.sleep(LOOK_S)

    async def finish(self) -> None:
        await _stop_logging(self._plugin, self._path)
        self.close()

    def close(self) -> None:
        if self._pipe >= 0:
            os.close(self._pipe)
            self._pipe = -1


class Part(Message):
    """A part of a long line."""

    last: Annotated[bool, 1] = False
    id: Annotated[str, 2] = ""
    ordinal: Annotated[int, 3] = 0


class Entry(Message):
    source: Annotated[str, 1] = ""
    time_nano: Annotated[int, 2] = 0
    line: Annotated[bytes, 3] = b""
    partial: Annotated[bool, 4] = False
    partial_log_metadata: Annotated[Part | None, 5] = None


class Entries:
    """A container's lines as messages, each behind its length."""

    def __init__(self) -> None:
        self._parts: dict[str, Part] = {}
        """The last part of an unfinished line, by stream."""

    def message(self, line: LogLine) -> bytes:
        text, whole = line.data, not is_part(line)
        entry = Entry(source=line.stream, time_nano=line.time_ns, line=text.removesuffix(b"\n"))
        before = self._parts.pop(line.stream, None)
        if before is not None or not whole:
            before = before or Part(id=hex_id())
            part = Part(last=whole, id=before.id, ordinal=before.ordinal + 1)
            entry.partial, entry.partial_log_metadata = True, part
            if not whole:
                self._parts[line.stream] = part
        data = encode(entry)
        return struct.pack(">I", len(data)) + data
