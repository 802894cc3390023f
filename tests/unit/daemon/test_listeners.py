"""Sockets that open this machine to everybody, and ports for unprivileged processes."""

import asyncio
import json
import socket
from pathlib import Path
from typing import Any

import pytest

from api.errors import Conflict
from api.server.app import App
from api.server.reservedports import ReservedPorts
from daemon import listeners
from daemon.config import settings as daemon_config
from tests.ports import free_port


@pytest.mark.parametrize(
    ("settings", "warnings"),
    [
        ({"hosts": ["tcp://0.0.0.0:2375"]}, 2),
        ({"hosts": ["tcp://0.0.0.0:2375"], "tls": False}, 1),
        ({"hosts": ["tcp://0.0.0.0:2375"], "tlsverify": False}, 1),
        ({"hosts": ["tcp://127.0.0.1:2375"]}, 0),
    ],
)
async def test_a_tcp_listener_without_tls_warns_before_it_opens(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    settings: dict[str, Any],
    warnings: int,
) -> None:
    opened = []

    async def listen_on(_app: object, _factory: object, address: str, _port: int) -> None:
        opened.append((address, len([record for record in caplog.records if record.levelname == "WARNING"])))

    monkeypatch.setattr(listeners, "listen_on", listen_on)  # nothing is opened by a test
    monkeypatch.setattr(listeners, "SECOND_THOUGHTS_S", 0.01)
    (tmp_path / "daemon.json").write_text(json.dumps(settings))
    found = daemon_config.load(["--config-file", str(tmp_path / "daemon.json")])
    await listeners.listen(App([], server_name="x"), found)
    assert opened == [(found.hosts[0].split(":")[1][2:], warnings)]


async def test_a_port_that_the_last_process_still_holds_is_waited_for() -> None:
    before = socket.create_server(("127.0.0.1", 0))
    port = before.getsockname()[1]
    async with asyncio.TaskGroup() as group:
        opening = group.create_task(listeners.open_sockets("127.0.0.1", port))
        done, _ = await asyncio.wait([opening], timeout=0.2)
        assert not done
        before.close()
    (found,) = opening.result()
    with found:
        assert found.getsockname() == ("127.0.0.1", port)


async def test_a_port_of_somebody_else_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listeners, "LEAVING_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(Conflict, match=f"failed to listen on tcp://127.0.0.1:{port}: Address already in use"):
            await listeners.open_sockets("127.0.0.1", port)


@pytest.mark.parametrize("content", ["", "file"])
async def test_a_directory_in_the_place_of_the_socket_is_set_aside(tmp_path: Path, content: str) -> None:
    path, app = tmp_path / "s.sock", App([], server_name="x")
    path.mkdir()
    if content:
        (path / content).touch()
    await listeners.listen(app, daemon_config.Config(hosts=(f"unix://{path}",)))
    assert path.is_socket()
    await app.close()
    assert [found.name for found in tmp_path.glob("*/*")] == ([content] if content else [])


async def test_a_reserved_port_refuses_clients_and_other_servers_until_the_api_listens() -> None:
    port, app = free_port(), App([], server_name="x")
    config = daemon_config.Config(hosts=(f"tcp://127.0.0.1:{port}",))
    reserved = ReservedPorts(config.hosts)
    with pytest.raises(OSError, match="in use"):
        socket.create_server(("127.0.0.1", port))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))
    await listeners.listen(app, config, reserved=reserved)
    socket.create_connection(("127.0.0.1", port)).close()
    await app.close()
