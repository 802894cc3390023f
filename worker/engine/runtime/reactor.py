"""The event loop of a monitor: descriptors with their handlers, and children with their waiters.

Standard library only. Invariants: no handler is called for a descriptor dropped by an earlier handler of the same turn.
The end of an unclaimed child is remembered until the container's process is known.
"""

import _signal  # type: ignore[import-not-found]
import os
import select
import signal
from collections.abc import Callable

_ENVIRONMENT = dict(os.environb)
"""Made before monitors are forked: `os.environ` would be encoded again in the memory of each."""
_IGNORED = (_signal.SIGINT, _signal.SIGTERM, _signal.SIGHUP, _signal.SIGPIPE, _signal.SIGCHLD, _signal.SIGXFSZ)
"""By the zygote, or by Python itself."""
_WAIT_MAX_S = 86_400
"""epoll cannot wait for 25 days, but an image can give its health check such a timeout."""
_EVENTS_MAX = 32
"""For one turn. Without a limit, each turn allocates room for 1,023."""
IN, OUT, GONE = select.EPOLLIN, select.EPOLLOUT, select.EPOLLHUP | select.EPOLLERR


class Reactor:
    """A monitor's only loop; single-threaded."""

    def __init__(self, program: str) -> None:
        """`program` runs the commands of `spawn`."""
        self._program = program
        self._epoll = select.epoll()
        self._handlers: dict[int, Callable[[int], None]] = {}
        self._children: dict[int, Callable[[int], None]] = {}
        self._unclaimed: dict[int, int] | None = {}

    def turn(self, timeout: float) -> None:
        """Wait at most `timeout` seconds (negative: without end) and handle the events."""
        for fd, events in self._epoll.poll(min(timeout, _WAIT_MAX_S), _EVENTS_MAX):
            handler = self._handlers.get(fd)  # an earlier handler of this turn may have dropped the descriptor
            if handler is not None:
                handler(events)

    def __contains__(self, fd: int) -> bool:
        return fd in self._handlers

    def add(self, fd: int, events: int, handler: Callable[[int], None]) -> None:
        self._handlers[fd] = handler
        self._epoll.register(fd, events)

    def change(self, fd: int, events: int) -> None:
        self._epoll.modify(fd, events)

    def drop(self, fd: int) -> None:
        del self._handlers[fd]
        self._epoll.unregister(fd)

    def watch_children(self) -> None:
        """From now on a turn ends when a child does."""
        read_end, write_end = os.pipe()
        os.set_blocking(read_end, False)
        os.set_blocking(write_end, False)
        signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
        _signal.signal(_signal.SIGCHLD, lambda *_: None)  # the enums of `signal` would cost a monitor 70 KB

        def awake(_: int) -> None:
            os.read(read_end, 4096)
            self._reap_children()

        self.add(read_end, IN, awake)

    def _reap_children(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            claim = self._children.pop(pid, None)
            if claim is not None:
                claim(status)
            elif self._unclaimed is not None:
                self._unclaimed[pid] = status

    def spawn(self, argv: list[str], stdio: tuple[int, int, int], ended: Callable[[int], None]) -> None:
        """Run the OCI runtime with default signals and only these descriptors; `ended` gets the wait status. Raises
        OSError."""
        actions = [(os.POSIX_SPAWN_DUP2, fd, number) for number, fd in enumerate(stdio)]
        pid = os.posix_spawnp(
            self._program,
            argv,
            _ENVIRONMENT,
            file_actions=actions,
            setsigmask=[],
            setsigdef=_IGNORED,
        )
        self._children[pid] = ended

    def spawn_silent(self, argv: list[str], ended: Callable[[int], None]) -> None:
        """The same, without input and output."""
        null = os.open("/dev/null", os.O_RDWR | os.O_CLOEXEC)
        try:
            self.spawn(argv, (null, null, null), ended)
        finally:
            os.close(null)

    def claim_process(self, pid: int, ended: Callable[[int], None], *, more: bool = False) -> None:
        """`pid` is the container's process, which may have ended before its pid file was read. Unless `more` processes
        will be claimed, every other child that ends from now on is an orphan of the container."""
        early = self._unclaimed or {}
        if not more:
            self._unclaimed = None
        if pid in early:
            ended(early.pop(pid))
        else:
            self._children[pid] = ended

    def forget_unclaimed(self) -> None:
        """The children that have ended so far were orphans."""
        self._unclaimed = {}
