"""Joins a client's connection and a process's stream, for attach and for exec.

The pump ends when all output of an ended process is sent, when the client is gone, or when the client detaches. A
half-close by the client ends the input, and output goes on, unless the wiring says `leave_with_input`.
"""

import asyncio
from enum import Enum
from typing import Any, Protocol

import msgspec

from api.wire.stdcopy import encode_frame
from worker.engine.containers.config.detach import DetachScanner
from worker.engine.interfaces import STDERR, STDOUT, Stream


class EndReason(Enum):
    """Why a pump ended."""

    ENDED = "the process has ended and everything was sent"
    DETACHED = "the client typed its detach keys"
    LEFT = "the client is gone"


class Connection(Protocol):
    """A hijacked connection."""

    async def read(self) -> bytes:
        """Next input; `b""` when no more comes."""
        ...

    async def write(self, data: bytes) -> None:
        """Waits while the client is slow. Raises ConnectionResetError when the client is gone."""
        ...

    async def write_eof(self) -> None: ...

    async def close(self) -> None: ...

    async def wait_lost(self) -> None: ...


class Wiring(msgspec.Struct, frozen=True):
    """The streams between client and process."""

    tty: bool = False
    """The process has a terminal: a single stream of output, and detach keys."""
    framed: bool = True
    """Each piece of output has a head with the name of its stream."""
    stdin: bool = False
    stdout: bool = False
    stderr: bool = False
    keys: bytes = b""
    """Detach keys; empty: no way to detach."""
    close_stdin: bool = False
    """The client's half-close closes the process's stdin."""
    leave_with_input: bool = False
    """The client's half-close ends the pump: the process can't hear of the input's end, and would never answer it."""

    def wants_stream(self, stream_id: int) -> bool:
        """All output of a terminal is stdout, as with dockerd: who asks for stderr alone gets none of it."""
        if self.tty:
            return self.stdout
        return (stream_id == STDOUT and self.stdout) or (stream_id == STDERR and self.stderr)

    def encode_output(self, stream_id: int, data: bytes) -> bytes:
        return encode_frame(stream_id, data) if self.framed else data


async def pump(stream: Stream, connection: Connection, wiring: Wiring) -> EndReason:
    """Run until the end. Closes the stream; the connection is the caller's."""
    try:
        async with asyncio.TaskGroup() as group:
            output = group.create_task(_copy_output(stream, connection, wiring))
            typed = group.create_task(_copy_input(stream, connection, wiring))
            lost = group.create_task(connection.wait_lost())
            waiting: set[asyncio.Task[Any]] = {output, typed, lost}
            leaves = wiring.stdin and wiring.leave_with_input
            while not (output.done() or lost.done() or (typed.done() and (leaves or typed.result()))):
                await asyncio.wait(waiting - {task for task in waiting if task.done()}, return_when="FIRST_COMPLETED")
            for task in waiting:
                task.cancel()
        if typed.done() and not typed.cancelled() and typed.result():
            return EndReason.DETACHED
        return EndReason.ENDED if output.done() and not output.cancelled() and output.result() else EndReason.LEFT
    finally:
        await stream.close()


async def _copy_output(stream: Stream, connection: Connection, wiring: Wiring) -> bool:
    """True once all output is sent."""
    try:
        async for stream_id, data in stream:
            if wiring.wants_stream(stream_id):
                await connection.write(wiring.encode_output(stream_id, data))
    except ConnectionResetError:
        return False
    return True


async def _copy_input(stream: Stream, connection: Connection, wiring: Wiring) -> bool:
    """True when the client typed the detach keys."""
    scanner = DetachScanner(wiring.keys) if wiring.tty and wiring.keys else None
    while data := await connection.read():
        if not wiring.stdin:
            continue
        detached = False
        if scanner is not None:
            data, detached = scanner.feed(data)
        if data:
            await stream.write(data)
        if detached:
            return True
    if wiring.stdin:
        if scanner is not None and (held := scanner.flush()):
            await stream.write(held)
        if wiring.close_stdin:
            await stream.close_stdin()
    return False
