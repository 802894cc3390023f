"""Precautions for an asyncio process that goes on without any file (`unprivileged_main.py`). Standard library only."""

import asyncio
import contextlib
import importlib
import logging
import os
import sys
import time
from collections import deque
from typing import Any

log = logging.getLogger(__name__)
LATE_IMPORT = "a module was not imported before the chroot"
ERRORS_PER_SECOND_MAX = 100
_LOGGED = 3
"""Tracebacks of callbacks per second."""

_IMPORTED_ON_FIRST_USE = (
    "array",  # socket.send_fds and recv_fds
    "encodings.ascii",
    "encodings.idna",
    "encodings.latin_1",
    "encodings.unicode_escape",
    "encodings.utf_16_be",  # json
    "encodings.utf_16_le",
    "_strptime",
    # tracebacks and warnings
    "ast",
    "linecache",
    "tokenize",
    "tracemalloc",
    "unicodedata",
    "_colorize",
    "_suggestions",
)
"""What the standard library imports inside functions. Builds differ in which are built in."""


def preload() -> None:
    """Call last before the chroot. Afterwards, the first attempt to import any other module is logged."""
    for name in _IMPORTED_ON_FIRST_USE:
        with contextlib.suppress(ImportError):  # not in this build of Python
            importlib.import_module(name)
    sys.meta_path.append(_LateImports())


class _LateImports:
    """Makes the import visible even if a library catches its error."""

    def __init__(self) -> None:
        self._seen: set[str] = set()

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        if name not in self._seen and len(self._seen) < 100:  # names of codecs may come from clients
            self._seen.add(name)
            log.warning("%s module=%r", LATE_IMPORT, name)


def exit_on_error_loop(loop: asyncio.AbstractEventLoop) -> None:
    """A reader that fails before it reads is called again at once, forever. End the process then: the daemon starts
    another one after a pause."""
    times: deque[float] = deque(maxlen=ERRORS_PER_SECOND_MAX)

    def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if "handle" not in context:  # not a callback: one client's connection or task
            loop.default_exception_handler(context)
            return
        now = time.monotonic()
        if len(times) < _LOGGED or now - times[-_LOGGED] >= 1:
            loop.default_exception_handler(context)
        times.append(now)
        if len(times) == times.maxlen and now - times[0] < 1:
            log.critical("exiting, because a callback keeps failing error=%r", context.get("exception"))
            os._exit(1)

    loop.set_exception_handler(handle)
