"""A network controller of the test's own on the real kernel, and what speaks through the networks it makes."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from pathlib import Path

from pyroute2 import IPRoute

from api.types.endpoint import PortBinding
from tests.support.waiting import DEADLINE_S
from worker.engine.database.records import Records
from worker.engine.interfaces import NetworkRequest, Sandbox
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.controller import NetworkController
from worker.engine.syscalls import netns


class EventRecorder:
    def __init__(self) -> None:
        self.all: list[tuple[str, str]] = []

    def publish(self, kind: str, action: str, actor_id: str, attributes: Mapping[str, str]) -> None:
        self.all.append((f"{kind} {action}", attributes["name"]))


def alone(body: Callable[[], Awaitable[None]]) -> None:
    """Run the test body in a network namespace of its own, loopback up."""

    def inside() -> None:
        with IPRoute() as ip:
            ip.link("set", index=1, state="up")
        try:
            asyncio.run(body())  # type: ignore[arg-type]
        finally:
            for pid in relays():
                os.kill(pid, signal.SIGKILL)

    netns.run_in_new_namespace(inside)


def relays() -> list[int]:
    """Relays in the calling thread's network namespace. They run on where containers are left with published ports."""
    here, found = os.stat("/proc/thread-self/ns/net").st_ino, []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if b"/proxy/main.py" in (process / "cmdline").read_bytes() and (process / "ns/net").stat().st_ino == here:
                found.append(int(process.name))
    return found


@contextlib.asynccontextmanager
async def controller(
    root: Path, heard: EventRecorder | None = None, *, config: NetworkConfig | None = None
) -> AsyncIterator[NetworkController]:
    records = Records(root / "engine.db")
    await records.open()
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(records.close)  # also if the start refuses the configuration
        made = NetworkController(records, root / "run", root / "data", heard or EventRecorder(), config)
        await made.start_up()
        stack.push_async_callback(made.close)
        yield made


def request(root: Path, name: str, mode: str = "default", **more: object) -> NetworkRequest:
    directory = root / name
    directory.mkdir(exist_ok=True)
    return NetworkRequest(
        container_id=(name * 64)[:64],
        container_name=name,
        hostname=name,
        mode=mode,
        directory=directory,
        **more,  # type: ignore[arg-type]
    )


@contextlib.contextmanager
def echo(
    sandbox: Sandbox,
    port: int,
    kind: socket.SocketKind = socket.SOCK_STREAM,
    family: socket.AddressFamily = socket.AF_INET,
) -> Iterator[None]:
    """A server in the sandbox that answers what it got, with the client's address before. One of AF_INET6 answers both
    families."""
    assert sandbox.netns is not None
    server = netns.call(sandbox.netns, lambda: socket.socket(family, kind))
    server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    server.bind(("", port))
    server.settimeout(10)

    def serve() -> None:
        with contextlib.suppress(OSError):
            while True:
                if kind == socket.SOCK_DGRAM:
                    data, peer = server.recvfrom(100)
                    server.sendto(peer[0].encode() + b" " + data, peer)
                else:
                    client, peer = server.accept()
                    with client:
                        client.sendall(peer[0].encode() + b" " + client.recv(100))

    if kind == socket.SOCK_STREAM:
        server.listen()
    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            server.shutdown(socket.SHUT_RDWR)
        server.close()
        thread.join()


def ask(address: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM, timeout: float = DEADLINE_S) -> str:
    """Say hello from the calling thread's namespace; what came back."""
    family, _, _, _, target = socket.getaddrinfo(address, port, type=kind, flags=socket.AI_NUMERICHOST)[0]
    with socket.socket(family, kind) as client:
        client.settimeout(timeout)
        client.connect(target)
        client.sendall(b"hello")
        return client.recv(100).decode()


async def ask_from(sandbox: Sandbox, address: str, port: int, timeout: float = DEADLINE_S) -> str:
    assert sandbox.netns is not None
    return await asyncio.to_thread(netns.call, sandbox.netns, lambda: ask(address, port, timeout=timeout))


async def ask_here(address: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> str:
    return await asyncio.to_thread(ask, address, port, kind)


def links() -> set[str]:
    return {link["ifname"] for link in json.loads(subprocess.check_output(["ip", "-j", "link"]))}


def everywhere(port: str) -> list[PortBinding]:
    """The bindings of a port that is published on all addresses of the host."""
    return [PortBinding(host_ip=address, host_port=port) for address in ("0.0.0.0", "::")]


def sole_address(sandbox: Sandbox) -> str:
    (endpoint,) = sandbox.endpoints.values()
    return endpoint.ip_address


def wire(outside: Path, name: str = "wire0", number: int = 99) -> None:
    """A neighbour of the host's at 10.99.0.2 and fd00:99::2 (with the `number` 99) that has the host as its gateway."""
    netns.create(outside)
    with IPRoute() as ip, outside.open() as file:
        ip.link("add", ifname=name, kind="veth", peer={"ifname": "eth0", "net_ns_fd": file.fileno()})
        _connect(ip, name, number, 1)

    def inside() -> None:
        with IPRoute() as ip:
            _connect(ip, "eth0", number, 2)
            ip.route("add", dst="fd00::/16", gateway=f"fd00:{number}::1")
            ip.route("add", dst="default", gateway=f"10.{number}.0.1")

    netns.call(outside, inside)


def _connect(ip: IPRoute, name: str, number: int, host: int) -> None:
    index = socket.if_nametoindex(name)
    ip.addr("add", index=index, address=f"10.{number}.0.{host}", prefixlen=24)
    ip.addr("add", index=index, address=f"fd00:{number}::{host}", prefixlen=64, flags=2)
    ip.link("set", index=index, state="up")
