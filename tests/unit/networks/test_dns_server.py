"""The daemon's side of the embedded DNS, without its process."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from worker.engine.networks.dns import serverlink
from worker.engine.networks.dns.lookup import MESSAGE_BYTES_MAX, LookupRequest, LookupResponse
from worker.engine.networks.dns.serverlink import DnsServers


class Process:
    """Starts nothing. The test connects as each new process does."""

    connected: Callable[[socket.socket], None]

    def __init__(self, *given: Any, **_options: Any) -> None:
        Process.connected = given[-1]

    def start(self) -> None:
        return

    async def close(self) -> None:
        return


def connect() -> tuple[socket.socket, socket.socket]:
    """A new process: its end of the connection, and the daemon's."""
    daemon, process = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    daemon.setblocking(False)
    Process.connected(daemon)
    return process, daemon


async def test_a_process_gets_the_containers_that_the_last_one_never_took(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(serverlink, "Unprivileged", Process)
    monkeypatch.setattr(serverlink, "open_sockets", lambda _namespace: socket.socketpair())
    servers = DnsServers(tmp_path)
    await servers.start("one", tmp_path, lambda asked: LookupResponse(asked.number, ["10.0.0.2"], None, []))
    first, second = connect(), connect()
    _, descriptors, _, _ = socket.recv_fds(second[0], 1, 3)
    questions, *others = (socket.socket(fileno=descriptor) for descriptor in descriptors)
    questions.send(msgspec.msgpack.encode(LookupRequest(7, "web", "")))
    questions.setblocking(False)
    async with asyncio.timeout(5):
        told = await asyncio.get_running_loop().sock_recv(questions, MESSAGE_BYTES_MAX)
    assert msgspec.msgpack.decode(told, type=LookupResponse).addresses == ["10.0.0.2"]
    for each in (questions, *others):
        each.close()
    await servers.close()
    for each in (*first, *second):
        each.close()
