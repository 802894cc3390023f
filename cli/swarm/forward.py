"""`shoal forward SERVICE PORT`: a local port that leads to a port of a task, which need not be published."""

import argparse
import contextlib
import select
import socket
import struct
import threading
from collections.abc import Sequence

from api.client.client import Client, segment
from api.client.tls import CHUNK_BYTES
from api.errors import Conflict, InvalidArgument, ShoalError
from api.types.labels import STACK_LABEL
from cli import output
from cli.parser import SERVICE, Parser
from cli.swarm.common.connection import connect
from cli.swarm.common.services import add_task_arguments, running_task, service_named
from cli.swarm.common.terminal import exiting_on_signals

CONNECTS_AT_ONCE = 4
"""Beyond 10 connections, each needs an SSH login, and by default sshd drops some of more than 10 unfinished logins."""


def main(words: Sequence[str]) -> str:
    """Runs until Ctrl-C."""
    parser = Parser(
        "forward",
        "Forward a local TCP port to a port of a running task, until Ctrl-C. The port need not be published.",
        ["shop_db 5432", "shop_web 8080:80", "shop_web 0:80 --slot 2"],
    )
    parser.add_argument("service", metavar=SERVICE, help="name or ID")
    parser.add_argument(
        "port", metavar="[LOCAL:]PORT", help="the task's port, after a different local one; 0 picks one"
    )
    parser.add_argument("--address", default="127.0.0.1", help="the local address to listen on (default 127.0.0.1)")
    add_task_arguments(parser)
    parser.add_target()
    args = parser.parse(words)
    local, port = ports_of(args.port)
    with exiting_on_signals(), connect(args, changes=True) as client:
        forwarder = _Forwarder(client, args, port)
        with _listen(args.address, local) as listener:
            address = f"[{args.address}]" if ":" in args.address else args.address
            output.print_line(f"forwarding {address}:{listener.getsockname()[1]} to port {port} of {args.service}")
            while True:
                threading.Thread(target=forwarder.serve, args=(listener.accept()[0],), daemon=True).start()


def ports_of(text: str) -> tuple[int, int]:
    """The local port and the task's. Raises InvalidArgument."""
    parts = text.split(":")
    if len(parts) > 2 or not all(part.isdecimal() and int(part) < 1 << 16 for part in parts) or not int(parts[-1]):
        raise InvalidArgument(f"invalid port {text}: use PORT or LOCAL:PORT, such as 5432 or 8080:80")
    return int(parts[0]), int(parts[-1])


def _listen(address: str, port: int) -> socket.socket:
    try:
        return socket.create_server((address, port), family=socket.AF_INET6 if ":" in address else socket.AF_INET)
    except OSError as error:
        raise Conflict(f"cannot listen on port {port}: {error.strerror}. Choose another with LOCAL:PORT") from None


def _require_stack(client: Client, service: str) -> None:
    """Raises Forbidden for a certificate of another stack. A trial connection would reach the task's program."""
    labels = service_named(client, service).spec.get("Labels") or {}
    if stack := labels.get(STACK_LABEL):
        client.request("GET", f"/swarm/stacks/{segment(stack)}/revisions")


class _Forwarder:
    """Keeps to one task, and chooses again when that fails."""

    def __init__(self, client: Client, args: argparse.Namespace, port: int) -> None:
        self._client, self._args, self._port = client, args, port
        task = running_task(client, args)
        _require_stack(client, str(task.service_id))
        self._task = task.id
        self._lock = threading.Lock()
        self._turns = threading.Semaphore(CONNECTS_AT_ONCE)

    def serve(self, local: socket.socket) -> None:
        with local:
            try:
                with self._turns:
                    remote = self._connect()
                with remote:
                    local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    _copy_both_ways(local, remote)
            except ShoalError as error:
                output.warn(error.message)
                with contextlib.suppress(OSError):  # a reset, which no client takes for an empty response
                    local.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            except OSError:
                pass  # either side has reset the connection

    def _connect(self) -> socket.socket:
        task = self._task
        try:
            return self._client.hijack(f"/containers/task/{task}/connect", port=self._port)
        except ShoalError:
            with self._lock:
                self._task = running_task(self._client, self._args).id
            if self._task == task:
                raise
        return self._client.hijack(f"/containers/task/{self._task}/connect", port=self._port)


def _copy_both_ways(client: socket.socket, server: socket.socket) -> None:
    """Copy in both directions until the server's output ends. The end of one side's output is passed on.

    Raises OSError.
    """
    other = {client: server, server: client}
    pending = dict.fromkeys(other, b"")  # by receiver
    reading = set(other)
    for end in other:
        end.setblocking(False)
    while server in reading:
        moved = False
        for source, sink in other.items():
            with contextlib.suppress(BlockingIOError):
                if source in reading and not pending[sink]:
                    pending[sink], moved = source.recv(CHUNK_BYTES), True
                    if not pending[sink]:
                        reading.remove(source)
                        with contextlib.suppress(OSError):
                            sink.shutdown(socket.SHUT_WR)
                if pending[sink]:
                    try:
                        pending[sink], moved = pending[sink][sink.send(pending[sink]) :], True
                    except BrokenPipeError, ConnectionResetError:
                        pending[sink] = b""  # what the other side has sent still counts
                        reading.remove(source)
        if not moved:
            sources = [end for end in reading if not pending[other[end]]]
            select.select(sources, [end for end in other if pending[end]], [])
