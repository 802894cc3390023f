"""The peer channel over real sockets and certificates."""

import asyncio
import gc
import os
import socket
from contextlib import asynccontextmanager

import grpc
import pytest

from api.errors import Forbidden, NotSupported, Unavailable
from api.types.cluster import SwarmInit, SwarmJoin
from api.types.peers import PeerAddress, PeerHello
from base.clock import SystemClock
from base.supervise import run_alongside
from ca import certificates
from ca.identity import Identity
from tests.support.waiting import DEADLINE_S
from tests.unit.daemon.nodes import Node
from tests.unit.manager.swarm import free_addr
from worker.peers import channel
from worker.peers.channel import PeerChannel

CLOCK = SystemClock()
ROOT = certificates.create_root(CLOCK.now_ns())


def identity(node_id, root=ROOT, trusts=ROOT, cluster_id="swarm", age_ns=0):
    key = certificates.new_key()
    pem = certificates.issue(
        root, key.public_key(), node_id=node_id, role="worker", cluster_id=cluster_id, now_ns=CLOCK.now_ns() - age_ns
    )
    return Identity.from_pem(pem, certificates.key_pem(key), trusts.certificate_pem)


async def echo(stream):
    await stream.send(PeerHello(service=stream.peer.node_id))
    while data := await stream.read():
        await stream.write(data)
    await stream.end()


async def refuse(stream):
    raise Forbidden("not for you")


async def echoed(stream, data):
    async def send():
        await stream.write(data)
        await stream.end()

    async with run_alongside(send()):
        chunks = []
        while chunk := await stream.read():
            chunks.append(chunk)
    return b"".join(chunks)


@asynccontextmanager
async def pair(server_identity, client_identity):
    port = int(free_addr().rpartition(":")[2])
    server, client = (
        PeerChannel(lambda identity=identity: identity, list, None, CLOCK, port)
        for identity in (server_identity, client_identity)
    )
    server.serve("echo", echo)
    server.serve("refuse", refuse)
    async with run_alongside(server.run("127.0.0.1")):
        await server.listening.wait()
        yield client, port


B = PeerAddress(node_id="b", addr="127.0.0.1")


async def test_two_workers_exchange_messages_and_data():
    data = os.urandom(3 << 20)
    async with pair(identity("b"), identity("a")) as (client, _), client.connect(B, "echo") as stream:
        assert (await stream.receive(PeerHello)).service == "a"
        assert await echoed(stream, data) == data


async def test_the_error_of_a_handler_reaches_the_client():
    async with pair(identity("b"), identity("a")) as (client, _):
        for service, error in (("refuse", Forbidden), ("unknown", NotSupported)):
            with pytest.raises(error):
                async with client.connect(B, service) as stream:
                    await stream.receive(PeerHello)


OTHER_ROOT = certificates.create_root(CLOCK.now_ns())
STRANGERS = {
    "another CA": {"root": OTHER_ROOT},
    "another swarm": {"cluster_id": "other"},
    "expired": {"age_ns": 100 * certificates.DAY_NS},
}


@pytest.mark.parametrize("side", ["server", "client"])
@pytest.mark.parametrize("stranger", STRANGERS)
async def test_both_sides_refuse_an_invalid_certificate(side, stranger):
    server, client = (
        identity(name, **STRANGERS[stranger] if role == side else {})
        for name, role in (("b", "server"), ("a", "client"))
    )
    async with pair(server, client) as (channel, _):
        with pytest.raises(Unavailable, match="failed to connect to node b"):
            async with channel.connect(B, "echo"):
                pass


async def test_another_node_at_the_address_is_refused():
    async with pair(identity("c"), identity("a")) as (client, _):
        with pytest.raises(Unavailable, match="another node answered"):
            async with client.connect(B, "echo"):
                pass


async def test_cancellation_at_any_point_of_the_handshake_leaves_no_transport():
    server, client = identity("b"), identity("a")

    async def use(channel):
        async with channel.connect(B, "echo") as stream:
            await stream.receive(PeerHello)

    def transports():
        kind = asyncio.selector_events._SelectorTransport
        return {
            instance for instance in gc.get_objects() if type(instance).__base__ is kind and instance._sock is not None
        }

    before = transports()
    gc.disable()  # a leaked transport must still be there to be found
    try:
        for steps in range(30):
            async with pair(server, client) as (channel, _), run_alongside(use(channel)):
                for _ in range(steps):
                    await asyncio.sleep(0)
        for _ in range(5):  # transports close in later iterations of the loop
            await asyncio.sleep(0)
        assert transports() <= before
    finally:
        gc.enable()


async def test_idle_connections_do_not_lock_nodes_out(monkeypatch):
    monkeypatch.setattr("worker.peers.channel.HANDSHAKES_MAX", 4)
    async with pair(identity("b"), identity("a")) as (client, port):
        idle = [socket.create_connection(("127.0.0.1", port)) for _ in range(8)]
        async with client.connect(B, "echo") as stream:
            assert (await stream.receive(PeerHello)).service == "a"
        for connection in idle:
            connection.close()


async def test_a_manager_relays_between_nodes_that_do_not_reach_each_other(tmp_path):
    addr, data = free_addr(), os.urandom(1 << 20)
    async with Node(tmp_path / "m").up() as manager, Node(tmp_path / "w").up() as worker:
        await manager.init(SwarmInit(listen_addr=addr, advertise_addr=addr))
        token = str((await manager.manager().control.get_cluster()).join_tokens.worker)
        own = free_addr()
        await worker.join(SwarmJoin(join_token=token, remote_addrs=[addr], listen_addr=own, advertise_addr=own))
        worker.member.peers.serve("echo", echo)
        worker.member.peers.serve("refuse", refuse)
        peer = PeerAddress(node_id=worker.member.identity.node_id)
        async with manager.member.peers.connect(peer, "echo") as stream:
            assert (await stream.receive(PeerHello)).service == manager.member.identity.node_id
            assert await echoed(stream, data) == data
        with pytest.raises(Forbidden, match="not for you"):
            async with manager.member.peers.connect(peer, "refuse") as stream:
                await stream.receive(PeerHello)


async def test_a_silent_manager_does_not_hide_a_node_that_is_reachable_again(monkeypatch):
    monkeypatch.setattr(channel, "RELAY_S", 0.05)
    monkeypatch.setattr(channel, "HANDSHAKE_S", 600)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        managers = [f"127.0.0.1:{silent.getsockname()[1]}"]
        async with pair(identity("b"), own := identity("a")) as (_, port):
            client = PeerChannel(lambda: own, lambda: managers, grpc.aio.insecure_channel, CLOCK, port)
            with pytest.raises(TimeoutError):  # as during a partition
                async with asyncio.timeout(0.5), client.connect(PeerAddress(node_id="b", addr="127.0.0.2"), "echo"):
                    pass
            async with asyncio.timeout(DEADLINE_S), client.connect(B, "echo") as stream:
                assert (await stream.receive(PeerHello)).service == "a"


async def test_a_released_port_is_free_at_once_and_is_taken_back_later(monkeypatch):
    monkeypatch.setattr(channel, "LISTEN_RETRY_S", 0.01)
    port = int(free_addr().rpartition(":")[2])
    server = PeerChannel(None, list, None, CLOCK, port)
    async with asyncio.timeout(DEADLINE_S), run_alongside(server.run("127.0.0.1")):
        await server.listening.wait()
        server.listening.clear()
        server.release_port(port)
        socket.create_server(("127.0.0.1", port)).close()
        await server.listening.wait()
