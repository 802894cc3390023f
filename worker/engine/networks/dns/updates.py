"""The daemon's queue of updates for the DNS process."""

import asyncio
import socket
from collections import OrderedDict, deque
from collections.abc import Callable, Hashable, Sequence

from worker.engine.networks.dns.protocol import Update, split_into_packets

Describe = Callable[[], tuple[Update, Sequence[socket.socket]]]


class UpdateQueue:
    """For one process. It holds one entry per key, so it stays bounded while the process does not read."""

    def __init__(self, connection: socket.socket) -> None:
        """The caller closes `connection`, after removing its writer from the event loop."""
        self._connection = connection
        self._waiting: OrderedDict[Hashable, Describe] = OrderedDict()
        self._rest: deque[bytes] = deque()
        """The remaining packets of a long update."""
        self._blocked = False

    def put(self, key: Hashable, describe: Describe, *, last: bool = False) -> None:
        """Send an update now if possible. A waiting update with the same key is replaced and keeps its position,
        unless `last`."""
        self._waiting[key] = describe
        if last:
            self._waiting.move_to_end(key)
        if not self._blocked:
            self._flush()

    def _flush(self) -> None:
        loop, descriptor = asyncio.get_running_loop(), self._connection.fileno()
        try:
            while self._rest or self._waiting:
                if self._rest:
                    self._connection.send(self._rest[0])
                    self._rest.popleft()
                    continue
                key, describe = next(iter(self._waiting.items()))
                update, sockets = describe()
                first, *rest = split_into_packets(update)
                assert not (rest and sockets)
                socket.send_fds(self._connection, [first], [sock.fileno() for sock in sockets])
                self._rest.extend(rest)
                del self._waiting[key]
        except BlockingIOError:
            self._blocked = True
            loop.add_writer(descriptor, self._flush)
            return
        except OSError:  # the process has died, and the next one gets everything
            self._waiting.clear()
            self._rest.clear()
        if self._blocked:
            self._blocked = False
            loop.remove_writer(descriptor)
