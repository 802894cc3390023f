"""Bounded threads for blocking work (disk, mounts, netlink, tar). The event loop never waits on a disk.

A container's start changes between the loop and threads some twenty times. With the standard library's executor each
change costs twice as much: its futures also serve callers without an event loop.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any

from base.supervise import to_its_end

_Job = tuple["asyncio.Future[Any]", Callable[[], Any]]


class Pool:
    """A named thread pool. `Pool("engine-db", 1)` is a single writer: calls run in order."""

    def __init__(self, name: str, threads: int) -> None:
        self._name = name
        self._most = threads
        self._threads: list[threading.Thread] = []
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._open = 0
        """Jobs without a result."""
        self._closed = False

    async def run[**P, R](self, function: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
        """Run `function` in a thread.

        Cancellation: the caller stops waiting; the function runs to its end if it has begun, and otherwise not at all.
        """
        if self._closed:
            raise RuntimeError(f"the threads of {self._name} are closed")
        future: asyncio.Future[R] = asyncio.get_running_loop().create_future()
        self._open += 1
        if len(self._threads) < min(self._open, self._most):
            self._start_thread()
        self._jobs.put((future, lambda: function(*args, **kwargs)))
        return await future

    async def clean_up[**P](self, function: Callable[P, object], *args: P.args, **kwargs: P.kwargs) -> None:
        """Like `run`, for `finally` blocks: the function runs to its end before a cancellation reaches the caller."""
        await to_its_end(self.run(function, *args, **kwargs))
        await asyncio.sleep(0)  # raises a cancellation that `to_its_end` has put off

    def _start_thread(self) -> None:
        # A process that ends without `close` waits for no daemon thread.
        thread = threading.Thread(target=self._run_jobs, name=f"{self._name}_{len(self._threads)}", daemon=True)
        thread.start()
        self._threads.append(thread)

    def _run_jobs(self) -> None:
        while (job := self._jobs.get()) is not None:
            future, call = job
            result, failure = None, None
            if not future.cancelled():
                try:
                    result = call()
                except BaseException as error:  # noqa: BLE001 - handed to the caller, whatever the error is
                    failure = error
            with contextlib.suppress(RuntimeError):  # the loop is closed, and nobody waits
                future.get_loop().call_soon_threadsafe(self._deliver_result, future, result, failure)
            del job, future, call, result, failure  # a waiting thread holds nothing

    def _deliver_result(self, future: asyncio.Future[Any], result: Any, failure: BaseException | None) -> None:
        self._open -= 1
        if future.done():
            return
        if isinstance(failure, StopIteration):  # futures don't take it
            future.set_exception(RuntimeError("StopIteration in a thread"))
        elif failure is not None:
            future.set_exception(failure)
        else:
            future.set_result(result)

    def close(self) -> None:
        """Wait for running work and all that was asked for before, refuse new work."""
        self._closed = True
        for _ in self._threads:
            self._jobs.put(None)
        for thread in self._threads:
            thread.join()
