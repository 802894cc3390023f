"""Blocking calls on paths that users choose: sources of bind mounts, volumes, devices.

Such a path can be on a file system that never responds, like an NFS mount whose server is down. The kernel then blocks
the calling thread, and nothing can interrupt it. So each call gets a new thread instead of one from a shared pool, and
the caller stops waiting at a deadline. While a call is past its deadline, new calls on its path fail at once: retries
do not add threads.

The registry of pending calls is global, as the threads are.
"""

import asyncio
import contextlib
import errno
import logging
import os
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from api.errors import Unavailable
from api.types.system import StalledPath

log = logging.getLogger(__name__)


DEADLINE_S = 30.0
BACKOFF_MAX_S = 600.0
STALLED_S = 3.0
"""A call that takes longer is listed by `list_stalled`. A long call probes its paths at this interval."""
DISCONNECTED = frozenset({errno.ENOTCONN, errno.ECONNABORTED, errno.ESTALE, errno.EHOSTDOWN})

_lock = threading.Lock()
_pending: set[_Call[Any]] = set()


async def run[R](
    path: str | Path, function: Callable[[], R], *, undo: Callable[[R], None] | None = None, cleanup: bool = False
) -> R:
    """Run a short call that touches `path`. Raises Unavailable at the deadline, and the errors of `function`.

    Args:
        undo: called in the thread with the result, if the call succeeds after its caller has stopped waiting.
        cleanup: run the call even if another call on this path is past its deadline.
    """
    if not cleanup:
        _refuse_if_overdue(str(path))
    call = _Call(str(path), function, undo)
    try:
        if not await call.wait(DEADLINE_S):
            log.warning("file system is not responding path=%r", call.path)
            raise _not_responding_error(call.path, DEADLINE_S)
        if not cleanup:
            _record_response(call)
        return call.result()
    finally:
        call.abandon()


async def run_long[R](paths: Sequence[str | Path], function: Callable[[], R]) -> R:
    """Run a call that may take any time, like a copy, for as long as all of `paths` respond. Raises as `run`."""
    for path in paths:
        _refuse_if_overdue(str(path))
    call = _Call(", ".join(map(str, paths)), function, None, watched=False)
    try:
        while not await call.wait(STALLED_S):
            for path in paths:
                await probe(path)
        return call.result()
    finally:
        call.abandon()


async def probe(path: str | Path) -> None:
    """Raises Unavailable unless the file system of `path` responds. A missing path is no error."""

    def request() -> None:
        try:
            os.statvfs(path)  # unlike stat(), this is not served from the kernel's attribute cache
        except OSError as error:
            if error.errno in DISCONNECTED:
                raise

    await run(path, request)


def is_in_progress(path: str | Path) -> bool:
    """Whether a call on this path is still running, possibly with no caller waiting for it."""
    with _lock:
        return any(call.path == str(path) for call in _pending)


def list_stalled() -> list[StalledPath]:
    """The paths that are not responding, by name."""
    waits = {path: max(waits) for path, waits in _wait_times().items()}
    return [StalledPath(path=path, seconds=int(waits[path])) for path in sorted(waits) if waits[path] >= STALLED_S]


def _wait_times() -> dict[str, list[float]]:
    """By path, how long each watched call has been waiting."""
    now = time.monotonic()
    waits: dict[str, list[float]] = {}
    with _lock:
        for call in _pending:
            if call.watched:
                waits.setdefault(call.path, []).append(now - call.started)
    return waits


def _refuse_if_overdue(path: str) -> None:
    """One attempt is let through now and then, with exponential backoff: after `umount -l` and a new mount, the path
    works again while the old calls still block."""
    waits = _wait_times().get(path, [0.0])
    backoff_s = min(max(max(waits) / 2, 2 * DEADLINE_S), BACKOFF_MAX_S)
    if max(waits) >= DEADLINE_S and min(waits) < backoff_s:
        raise _not_responding_error(path, max(waits))


def _record_response(latest: _Call[Any]) -> None:
    """The path works. Calls on it that are past their deadline belong to an earlier mount."""
    with _lock:
        for call in _pending:
            if call.path == latest.path and latest.started - call.started >= DEADLINE_S:
                call.watched = False


def _not_responding_error(path: str, seconds: float) -> Unavailable:
    return Unavailable(f"the file system at {path} has not responded for {seconds:.0f} s: check its mount and server")


class _Call[R]:
    """One call in its own thread."""

    def __init__(
        self, path: str, function: Callable[[], R], undo: Callable[[R], None] | None, *, watched: bool = True
    ) -> None:
        self.path = path
        self.watched = watched
        """The time that this call takes tells whether its path responds."""
        self.started = time.monotonic()
        self._undo = undo
        self._finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._results: list[R] = []
        """The result, until the caller takes it."""
        self._error: BaseException | None = None
        self._abandoned = False
        # A daemon thread, so that a blocked call does not delay the exit of the process.
        thread = threading.Thread(target=self._run_in_thread, args=(function,), name="path-call", daemon=True)
        with _lock:
            thread.start()
            _pending.add(self)

    async def wait(self, timeout_s: float) -> bool:
        """Returns whether the call has finished."""
        await asyncio.wait([self._finished], timeout=timeout_s)
        return self._finished.done()

    def result(self) -> R:
        if isinstance(self._error, OSError) and self._error.errno in DISCONNECTED:
            reason = os.strerror(self._error.errno or 0).lower()
            raise Unavailable(f"the file system at {self.path} is not available: {reason}") from self._error
        if self._error is not None:
            raise self._error
        return self._results.pop()

    def abandon(self) -> None:
        """The caller has stopped waiting. A result that it has not taken is undone."""
        with _lock:
            self._abandoned = True
            unclaimed = bool(self._results)
        if unclaimed and self._undo is not None:
            threading.Thread(target=self._undo_result, name="path-call", daemon=True).start()

    def _run_in_thread(self, function: Callable[[], R]) -> None:
        results: list[R] = []
        try:
            results.append(function())
        except BaseException as error:  # noqa: BLE001 - passed to the caller, whatever the error is
            self._error = error
        with _lock:
            self._results = results
            abandoned = self._abandoned
            _pending.discard(self)
        if abandoned:
            self._undo_result()
        else:
            with contextlib.suppress(RuntimeError):  # the event loop is closed
                self._finished.get_loop().call_soon_threadsafe(self._finished.set_result, None)

    def _undo_result(self) -> None:
        if self._results and self._undo is not None:
            try:
                self._undo(self._results.pop())
            except OSError as error:
                log.warning("failed to undo a late call path=%r error=%s", self.path, error)
