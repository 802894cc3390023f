"""Takes the containers' sockets over from the DNS processes of earlier daemons, so that no question is lost at a
restart or an upgrade. `protocol.py` describes the steps."""

import logging
import os
import signal
import socket
import struct
import time
from contextlib import suppress
from pathlib import Path

from worker.engine.files.descriptors import open_descriptor
from worker.engine.networks.dns import protocol

log = logging.getLogger(__name__)

RESPONSE_S = 5.0
HANDOVER_S = 30.0
"""For all sockets of one process, which is not trusted."""
_CREDENTIALS = struct.Struct("3i")


class Handover:
    """Blocking."""

    def __init__(self) -> None:
        self.sockets: dict[str, list[socket.socket]] = {}
        """The UDP and the TCP socket, by the name of the namespace file. A caller that removes an entry owns it."""
        self._connections: dict[Path, socket.socket] = {}

    def begin(self, directory: Path) -> None:
        """The old processes keep serving. A process that does not respond is killed."""
        for path in sorted(directory.glob("*.sock")):
            connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            connection.settimeout(RESPONSE_S)
            try:
                _connect_unix_socket(connection, path)
                self._receive(connection)
            except OSError as error:
                if isinstance(error, TimeoutError):
                    _kill_previous_process(connection)
                connection.close()
                path.unlink(missing_ok=True)
            else:
                self._connections[path] = connection

    def _receive(self, connection: socket.socket) -> None:
        deadline = time.monotonic() + HANDOVER_S
        while time.monotonic() < deadline:
            packet, sockets = protocol.receive_nowait(connection)
            kinds = [(sock.family, sock.type) for sock in sockets]
            name = packet.decode(errors="replace")
            if kinds == [(socket.AF_INET, socket.SOCK_DGRAM), (socket.AF_INET, socket.SOCK_STREAM)]:
                sockets, self.sockets[name] = self.sockets.get(name, []), sockets
            for sock in sockets:
                sock.close()
            if packet == protocol.HANDOVER_END:
                return
            if not packet:
                raise ConnectionResetError
        raise TimeoutError

    def finish(self) -> None:
        """Tell the old processes to exit."""
        for path, connection in self._connections.items():
            with suppress(OSError):
                connection.send(protocol.HANDOVER_END)
            path.unlink(missing_ok=True)
        self.close()

    def close(self) -> None:
        """Idempotent."""
        for sock in (*self._connections.values(), *(sock for pair in self.sockets.values() for sock in pair)):
            sock.close()
        self._connections, self.sockets = {}, {}


def _connect_unix_socket(connection: socket.socket, path: Path) -> None:
    """Through a descriptor, because the path may be too long for a socket address."""
    with open_descriptor(path, os.O_PATH) as descriptor:
        connection.connect(f"/proc/self/fd/{descriptor}")


def _kill_previous_process(connection: socket.socket) -> None:
    pid = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))[0]
    if pid > 0:
        log.warning("killing the previous DNS process, which does not respond pid=%d", pid)
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)
