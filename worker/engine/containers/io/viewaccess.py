"""Blocking calls on the file system of a container, for `docker cp`."""

import threading
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from api.errors import Cancelled
from base.offload import Pool
from worker.engine.files import pathcalls
from worker.engine.syscalls.mountview import View


class ViewAccess:
    """Keeps a view open until the last call on it has returned. A call can outlive its request, because of a deadline
    or a client that left, and must never find the view's descriptor numbers reused for other files."""

    def __init__(self, view: View, sources: Sequence[Path], pool: Pool) -> None:
        """`sources`: the user's paths that are mounted in the view. `pool` is used only if there are none."""
        self.view = view
        self._sources = sources
        self._pool = pool
        self._lock = threading.Lock()
        self._references = 1
        """The request until `close`, and each running call."""
        self._cleanups: list[Callable[[], None]] = [view.close]

    async def run[**P, R](self, function: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
        """Raises Unavailable if a source does not respond, and the errors of `function`."""
        call = partial(self._call_and_release, partial(function, *args, **kwargs))
        return await (pathcalls.run_long(self._sources, call) if self._sources else self._pool.run(call))

    def on_close(self, cleanup: Callable[[], None]) -> None:
        """Run `cleanup` before the view is closed."""
        self._cleanups.append(cleanup)

    async def close(self) -> None:
        """Closing an open file can block like any other call."""
        if self._sources:
            await pathcalls.run(", ".join(map(str, self._sources)), self._run_cleanups, cleanup=True)
        else:
            self._run_cleanups()

    def _call_and_release[R](self, call: Callable[[], R]) -> R:
        with self._lock:
            if not self._references:
                raise Cancelled("the request has ended")
            self._references += 1
        try:
            return call()
        finally:
            self._run_cleanups()

    def _run_cleanups(self) -> None:
        with self._lock:
            self._references -= 1
            if self._references:
                return
        while self._cleanups:
            self._cleanups.pop()()
