"""Connects this process's standard streams to an attached container."""

import contextlib
import os
import select
import signal
import socket
import termios
import tty
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final

from api.wire.stdcopy import Deframer

CHUNK_BYTES: Final = 64 * 1024
STDIN, STDOUT, STDERR = 0, 1, 2
RESIZE_S: Final = 0.1
"""How soon a new size of the terminal is noticed."""


def has_terminal() -> bool:
    return os.isatty(STDIN) and os.isatty(STDOUT)


@dataclass
class Input:
    """How far `pump` has come with the standard input."""

    is_piped: bool = field(default_factory=lambda: not os.isatty(STDIN))
    """It is not typed, so a part of it is no use. Asked at the start, because a closed terminal counts as none."""
    has_begun: bool = False
    is_complete: bool = False
    """All of it was sent, and then its end."""


def pump(
    stream: socket.socket, *, terminal: bool, resize: Callable[[int, int], bool], progress: Input | None = None
) -> None:
    """Until the container's output ends. `resize` takes rows and columns, and returns whether it could apply them."""
    progress = progress or Input()
    stream.setblocking(False)
    frames, pending, reading, size = Deframer(), b"", True, None
    with _raw_mode() if terminal else contextlib.nullcontext():
        while True:
            if terminal and (now := os.get_terminal_size(STDOUT)) != size and resize(now.lines, now.columns):
                size = now
            sources: list[socket.socket | int] = [stream, STDIN] if reading and not pending else [stream]
            targets = [stream] if pending else []
            readable, writable, _ = select.select(sources, targets, [], RESIZE_S if terminal else None)
            if stream in readable:
                try:
                    data = stream.recv(CHUNK_BYTES)
                except ConnectionResetError:  # the command ended without reading all its input
                    return
                if not data:
                    return
                for number, piece in [(STDOUT, data)] if terminal else frames.receive_data(data):
                    _write_all(STDERR if number == STDERR else STDOUT, piece)
            try:
                if writable:
                    pending = pending[stream.send(pending) :]
                elif STDIN in readable and not (pending := os.read(STDIN, CHUNK_BYTES)):
                    reading = False
                    stream.shutdown(socket.SHUT_WR)
                    progress.is_complete = True
                progress.has_begun |= bool(pending)
            except OSError:  # the other end takes no more input, or ours is closed: the output still counts
                pending, reading = b"", False
                with contextlib.suppress(OSError):
                    stream.shutdown(socket.SHUT_WR)


def _write_all(descriptor: int, data: bytes) -> None:
    while data:
        select.select([], [descriptor], [])
        data = data[os.write(descriptor, data) :]


@contextlib.contextmanager
def _raw_mode() -> Iterator[None]:
    before = termios.tcgetattr(STDIN)
    tty.setraw(STDIN, termios.TCSADRAIN)
    try:
        yield
    finally:
        with contextlib.suppress(termios.error):  # the terminal has gone
            termios.tcsetattr(STDIN, termios.TCSADRAIN, before)


@contextlib.contextmanager
def exiting_on_signals() -> Iterator[None]:
    """SIGINT, SIGTERM and SIGHUP raise SystemExit with a shell's status for them, so that cleanup runs."""

    def leave(number: int, frame: object) -> None:
        raise SystemExit(128 + number)

    before = {number: signal.signal(number, leave) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
