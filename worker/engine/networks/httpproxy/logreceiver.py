"""Receives the access log from HAProxy's processes, and writes it to files.

HAProxy keeps lines in a ring buffer until it can send them. So neither a slow disk nor a stopped daemon delays a
request, and lines are lost only once that buffer is full.

HAProxy inherits the listening socket, only to keep it open while no daemon runs: version 2.6 repeats a refused
connection without a pause.
"""

import asyncio
import contextlib
import logging
import os
import socket
import time
from collections.abc import Mapping
from pathlib import Path

from base.supervise import OnFailure, TaskOwner
from base.unprivileged import User
from worker.engine.networks.httpproxy import config, logformat
from worker.engine.networks.httpproxy.logfiles import LogFiles

log = logging.getLogger(__name__)

READ_BYTES = 1 << 20
BATCH_BYTES = 16 << 10
BATCH_S = 0.1
"""The pause after less than `BATCH_BYTES`, so that the daemon does not wake up for each request."""
CLOSE_S = 1.0
FORMER_NAMES_MAX = 10_000


class LogReceiver:
    def __init__(self, listener: socket.socket, files: LogFiles) -> None:
        listener.setblocking(False)
        self._files = files
        self._names: dict[bytes, bytes] = {}
        self._error = ""
        self._listener = listener
        self._owner = TaskOwner("access-log")
        self._owner.supervise(self._accept, name="accept", on_failure=OnFailure.RESTART)

    async def close(self) -> None:
        """Leaves the listening socket open."""
        await self._owner.close()

    def learn_task_names(self, task_names: Mapping[str, str]) -> None:
        """By server name. A request can end after its task is gone, so earlier names are kept."""
        if len(self._names) > len(task_names) + FORMER_NAMES_MAX:
            self._names = {}
        self._names |= {f"\t{server}\t".encode(): f"\t{name}\t".encode() for server, name in task_names.items()}

    async def _accept(self) -> None:
        """A failure closes all connections, and HAProxy opens them again."""
        async with asyncio.TaskGroup() as group:
            while True:
                connection, _ = await asyncio.get_running_loop().sock_accept(self._listener)
                group.create_task(self._receive(connection), name="access-log/receive")

    async def _receive(self, connection: socket.socket) -> None:
        rest = b""
        with connection, contextlib.suppress(ConnectionError):
            try:
                while data := await asyncio.get_running_loop().sock_recv(connection, READ_BYTES):
                    lines, newline, rest = (rest + data).rpartition(b"\n")
                    rest = rest[-logformat.LINE_BYTES_MAX :]
                    await asyncio.to_thread(self._write, lines + newline)
                    if len(data) < BATCH_BYTES:
                        await asyncio.sleep(BATCH_S)
            except asyncio.CancelledError:  # HAProxy does not send again what the socket has taken
                await asyncio.to_thread(self._drain_connection, connection, rest)
                raise

    def _drain_connection(self, connection: socket.socket, data: bytes) -> None:
        """HAProxy closes its side in turn, and sends the next line on a new connection."""
        deadline_s = time.monotonic() + CLOSE_S
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_WR)
            connection.settimeout(CLOSE_S)
            while time.monotonic() < deadline_s and (more := connection.recv(READ_BYTES)):
                data += more
        self._write(data[: data.rfind(b"\n") + 1])

    def _write(self, lines: bytes) -> None:
        try:
            if lines:
                self._files.append(logformat.with_task_names(lines, self._names))
                self._error = ""
        except OSError as error:
            if str(error) != self._error:
                log.error("cannot write the access log, dropping its lines error=%s", error)
            self._error = str(error)


def listen(directory: Path) -> socket.socket:
    """`directory`: of the proxy. Raises OSError."""
    root = directory / config.CHROOT
    root.mkdir(mode=0o555, exist_ok=True)
    path = root / config.LOG_SOCKET
    path.unlink(missing_ok=True)
    with contextlib.ExitStack() as on_failure:
        listener = on_failure.enter_context(socket.socket(socket.AF_UNIX))
        descriptor = os.open(root, os.O_PATH | os.O_CLOEXEC)  # the path of a unix socket is limited to 107 bytes
        try:
            listener.bind(f"/proc/self/fd/{descriptor}/{path.name}")
        finally:
            os.close(descriptor)
        path.chmod(0o600)
        os.chown(path, User.HTTP_PROXY, -1)
        listener.listen()
        on_failure.pop_all()
    return listener
