"""An event loop on virtual time that runs the processes of several machines.

Each callback belongs to the process that has scheduled it. A killed process takes no further step: its `finally`
blocks do not run, as after SIGKILL or a power loss.
"""

import asyncio
import contextlib
import contextvars
import heapq
import itertools
import socket
import threading

EPOCH_S = 1_800_000_020
"""Twenty seconds past a full minute."""
STEPS_AT_ONCE_MAX = 500_000
"""More callbacks without time passing mean that the system is in an endless loop."""

_PROCESS = contextvars.ContextVar("process")


class Computer:
    """What processes see of the machine that they run on."""

    def __init__(self, name, address):
        self.name, self.address = name, address
        self.powered = True
        self.cut_off = False
        """From all other nodes. Clients and outside services still reach it."""
        self.clock_error_s = 0
        self.latency_s = 0.001
        self.disk_s = 0.0
        """The time of each blocking call."""


class Process:
    def __init__(self, computer):
        self.computer = computer
        self.alive = True
        self.context = contextvars.Context()
        self.context.run(_PROCESS.set, self)

    def spawn(self, work):
        return asyncio.get_running_loop().create_task(work, context=self.context.copy())


def current_process():
    return _PROCESS.get()


@contextlib.contextmanager
def running_as(process):
    token = _PROCESS.set(process)
    try:
        yield
    finally:
        _PROCESS.reset(token)


class _Task(asyncio.Task):
    """Sets of tasks have the same order in each replay, which they lack if they are hashed by address."""

    def __init__(self, work, number, **options):
        self._number = number
        super().__init__(work, **options)

    def __hash__(self):
        return self._number


class SystemLoop(asyncio.BaseEventLoop):
    """Has no selector, so nothing that runs on it can reach a real network."""

    def __init__(self):
        super().__init__()
        self._now = 0.0
        self._timers = []
        self._numbers = itertools.count()
        self._steps_at_once = 0
        self._tasks = set()
        """Also those of killed processes: the garbage collector would run their `finally` blocks."""

    def time(self):
        return self._now

    def create_task(self, coro, *, name=None, context=None, eager_start=None):
        """Ignores `eager_start`, which aiohttp passes: a callback runs only after the loop has checked its process."""
        task = _Task(coro, next(self._numbers), loop=self, name=name, context=context)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def call_at(self, when, callback, *args, context=None):
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        heapq.heappush(self._timers, (when, next(self._numbers), timer))
        return timer

    def run_in_executor(self, executor, function, *args):
        return self.run_blocking(lambda: function(*args))

    def run_blocking(self, function, not_before=0.0):
        """A future for a call that the product makes in a thread. It takes the time of the machine's disk."""
        future = self.create_future()

        def run():
            if future.cancelled():
                return
            try:
                future.set_result(function())
            except Exception as error:  # noqa: BLE001 - the caller gets it
                future.set_exception(error)

        self.call_at(max(self._now + current_process().computer.disk_s, not_before), run)
        return future

    async def getaddrinfo(self, *args, **options):
        raise socket.gaierror(socket.EAI_NONAME, "the simulation has no name server")

    async def create_connection(self, protocol_factory, *args, sock=None, **options):
        """`sock`: a `network.Stream`."""
        if not hasattr(sock, "attach"):
            raise ConnectionRefusedError("the simulation has no real network")
        return sock, sock.attach(protocol_factory())

    def _write_to_self(self):
        """Threads take turns with the loop, so it never has to be woken."""

    def _run_once(self):
        ready, timers = self._ready, self._timers
        if not ready:
            assert timers, "everything waits, and no timer is set"
            if timers[0][0] > self._now:
                self._now, self._steps_at_once = timers[0][0], 0
        while timers and timers[0][0] <= self._now:
            ready.append(heapq.heappop(timers)[2])
        self._steps_at_once += len(ready)
        assert self._steps_at_once < STEPS_AT_ONCE_MAX, f"time stands still at {ready[-1]}"
        for _ in range(len(ready)):
            handle = ready.popleft()
            if not handle._cancelled:
                process = handle._context.get(_PROCESS)
                if process is None or process.alive:
                    handle._run()


class Thread:
    """Blocking code, such as a command of `shoal`. It takes turns with the loop, so only one of them runs at a time."""

    _own = threading.local()

    def __init__(self, loop, target):
        self._loop, self._target = loop, target
        self._context = contextvars.copy_context()
        self._thread_turn, self._loop_turn = threading.Lock(), threading.Lock()
        self._thread_turn.acquire()
        self._loop_turn.acquire()
        self.result = loop.create_future()

    def start(self):
        threading.Thread(target=self._context.copy().run, args=(self._run,), daemon=True).start()
        self._loop.call_soon(self._resume, context=self._context)

    @classmethod
    def wait(cls, future):
        """In such a thread: let the loop run until the future is done."""
        own = cls._own.thread
        future.add_done_callback(own._resume, context=own._context)
        own._loop_turn.release()
        own._thread_turn.acquire()
        return future.result()

    def _resume(self, _future=None):
        self._thread_turn.release()
        self._loop_turn.acquire()

    def _run(self):
        self._own.thread = self
        asyncio._set_running_loop(self._loop)  # a new connection is accepted in the thread of its client
        self._thread_turn.acquire()
        try:
            self.result.set_result(self._target())
        except Exception as error:  # noqa: BLE001 - the starter gets it
            self.result.set_exception(error)
        finally:
            self._loop_turn.release()
