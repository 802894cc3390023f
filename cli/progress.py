"""Progress of long work: lines that are redrawn on a terminal, and printed at each change elsewhere."""

import contextlib
import os
import re
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final, Self, TextIO

from api.errors import ShoalError
from cli import output

TICK_S: Final = 0.15
STEP_S: Final = 3.0
SPINNER: Final = "|/-\\"
_ELAPSED: Final = re.compile(r"(?<= times) in \d+ (?:s|min)\b")
"""As in "3 times in 36 s". It changes each second, which is no news for a log."""


def _wrap_finished(entries: list[tuple[str, bool]], width: int) -> list[tuple[str, bool]]:
    """A finished line may be a warning or a hint, whose end the user needs while the command still waits."""
    wrapped = []
    for line, is_done in entries:
        parts = textwrap.wrap(line, max(width, 1), break_on_hyphens=False) if is_done else [line]
        wrapped += [(part, is_done) for part in parts]
    return wrapped


class Progress:
    """A line for each key. Use it as a context manager, and print nothing else within the block."""

    def __init__(self, stream: TextIO) -> None:
        self._stream, self._live = stream, output.is_terminal(stream)
        self._lines: dict[str, tuple[str, bool]] = {}
        self._unprinted: list[str] = []
        self._drawn = 0
        self._began = time.monotonic()
        self._lock, self._ended = threading.Lock(), threading.Event()
        self._ticker = threading.Thread(target=self._redraw_periodically, name="progress", daemon=True)

    @property
    def is_redrawn(self) -> bool:
        return self._live

    def __enter__(self) -> Self:
        if self._live:
            self._ticker.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        if self._live:
            self._ticker.join()
            self._draw()

    def show(self, line: str, key: str = "", *, done: bool = False) -> None:
        """Replace the line of `key`."""
        line = output.make_printable(output.with_target(line))
        with self._lock:
            changed = _ELAPSED.sub("", line) != _ELAPSED.sub("", self._lines.get(key, ("",))[0])
            self._lines[key] = (line, done)
        if changed and line and not self._live:
            output.write(self._stream, f"{line}\n")

    def print(self, line: str) -> None:
        """Adds a line that stays. On a terminal, it appears above the others with the next drawing."""
        line = output.make_printable(line)
        if self._live:
            with self._lock:
                self._unprinted.append(line)
        else:
            output.write(self._stream, f"{line}\n")

    def _redraw_periodically(self) -> None:
        while not self._ended.wait(TICK_S):
            self._draw()

    def _draw(self) -> None:
        """A line that wraps, or leaves the screen, could not be redrawn. So only the last drawing is complete."""
        with self._lock:
            entries = [line for line in self._lines.values() if line[0]]
            above, self._unprinted = self._unprinted, []
        if self._ended.is_set():
            lines = [line for line, _ in entries]
        else:
            size, elapsed = os.get_terminal_size(self._stream.fileno()), time.monotonic() - self._began
            columns, rows = size.columns or 80, size.lines or 24
            spinner, tail = SPINNER[int(elapsed / TICK_S) % len(SPINNER)], f" ({elapsed:.0f} s)"
            entries = _wrap_finished(entries, columns - 3)
            if len(entries) >= rows:
                entries = sorted(entries, key=lambda entry: entry[1])[: rows - 1]
            lines = [
                output.apply_style(f"  {line[: columns - 3]}", output.GREEN, self._stream)
                if done
                else f"{spinner} {line[: max(columns - 3 - len(tail), 0)]}{tail}"
                for line, done in entries
            ]
        erase = f"\x1b[{self._drawn}A\r\x1b[J" if self._drawn else ""
        output.write(self._stream, erase + "".join(f"{line}\n" for line in (*above, *lines)))
        self._drawn = len(lines)


@contextlib.contextmanager
def show_elapsed_time(line: str) -> Iterator[None]:
    """For one long request: on a terminal, a line with the elapsed time."""
    with Progress(sys.stderr) as progress:
        progress.show(line if output.is_terminal(sys.stderr) else "")
        try:
            yield
        finally:
            progress.show("")


@contextlib.contextmanager
def show_steps(read_step: Callable[[], str]) -> Iterator[None]:
    """For one long request whose present step another request can read. `read_step` runs in a thread."""
    ended = threading.Event()

    def follow() -> None:
        while not ended.wait(STEP_S):
            with contextlib.suppress(ShoalError):  # the long request reports what matters
                if (step := read_step()) and not ended.is_set():
                    progress.show(step)

    with Progress(sys.stderr) as progress:
        threading.Thread(target=follow, name="steps", daemon=True).start()
        try:
            yield
        finally:
            ended.set()
            progress.show("")
