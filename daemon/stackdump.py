"""A stack dump of a daemon that seems to hang: every asyncio task with its chain of awaits, and every thread. On
SIGUSR1. That needs the event loop, so the threads alone are also written from the signal handler."""

import asyncio
import os
import sys
import threading
import traceback
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from types import FrameType
from typing import Any

THREADS_FILE = "thread-stacks.txt"


def open_threads_file(directory: Path) -> int:
    """A descriptor for `faulthandler`, for the life of the process. Dumps from before a restart are kept."""
    try:
        return os.open(directory / THREADS_FILE, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    except OSError:  # a full disk must not keep the daemon from starting
        return sys.stderr.fileno()


def write(directory: Path) -> Path:
    """Write the traces to a new file there, readable by root alone, and return its path. On the event loop."""
    path = directory / f"stacks-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}.txt"
    path.touch(mode=0o600)
    path.write_text("\n".join((*_format_tasks(), *_format_threads())) + "\n")
    return path


def _format_tasks() -> Iterator[str]:
    """Equal traces once, with their number, the most frequent first."""
    waiting = Counter(
        (_shorten_task_name(task.get_name()), " > ".join(_iter_await_chain(task.get_coro())))
        for task in asyncio.all_tasks()
    )
    yield f"{waiting.total()} tasks"
    for (name, where), count in waiting.most_common():
        yield f"{count:>6} {name}: {where}"


def _shorten_task_name(name: str) -> str:
    return "-" if name.startswith("Task-") else name


def _iter_await_chain(work: Any) -> Iterator[str]:
    """From a coroutine to its innermost await."""
    while work is not None:
        frame = next(
            (candidate for kind in ("cr", "ag", "gi") if (candidate := getattr(work, f"{kind}_frame", None))), None
        )
        yield _source_line(frame) if frame is not None else type(work).__name__
        work = getattr(work, "cr_await", None) or getattr(work, "ag_await", None) or getattr(work, "gi_yieldfrom", None)


def _source_line(frame: FrameType) -> str:
    return f"{frame.f_code.co_name} ({Path(frame.f_code.co_filename).name}:{frame.f_lineno})"


def _format_threads() -> Iterator[str]:
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    for ident, frame in sys._current_frames().items():
        yield f"\nthread {names.get(ident, ident)}"
        yield "".join(traceback.format_stack(frame)).rstrip()
