"""Links and handlers by themselves: bounds, chunks, and breaks that are told."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import grpc
import pytest

from api.rpc.client import CHANNEL_OPTIONS
from api.rpc.methods import Method, Shape
from api.rpc.server import Peer, chain_only, make_service_handler, new_server
from raft.core.messages import Heartbeat, InstallSnapshot, Message, Snapshot
from raft.transport import link
from raft.transport.grpc import MANAGERS, GrpcTransport
from raft.transport.methods import QUEUE_MESSAGES, SNAPSHOT, Ack, SnapshotChunk
from tests.support.waiting import eventually
from tests.unit.raft.certificates import Authority
from tests.unit.raft.group import handlers_ended


@dataclass
class Events:
    received: list[Message] = field(default_factory=list)
    lost: list[int] = field(default_factory=list)
    dropped: list[int] = field(default_factory=list)
    snapshots: list[tuple[int, bool]] = field(default_factory=list)

    def receive(self, message: Message) -> None:
        self.received.append(message)

    def connection_lost(self, peer: int) -> None:
        self.lost.append(peer)

    def on_unreachable(self, peer: int) -> None:
        self.dropped.append(peer)

    def snapshot_done(self, peer: int, *, delivered: bool) -> None:
        self.snapshots.append((peer, delivered))


class End:
    """One transport with its server."""

    def __init__(self, raft_id: int, authority: Authority) -> None:
        self.raft_id = raft_id
        self.identity = authority.issue(f"node-{raft_id}")
        self.events = Events()

    async def start(self) -> None:
        self.server = new_server()
        self.addr = f"127.0.0.1:{self.server.add_secure_port('127.0.0.1:0', self.identity.server())}"
        self.transport = GrpcTransport(channel_factory=self.channel, own_addr=self.addr)
        self.server.add_generic_rpc_handlers((make_service_handler(self.transport.handlers(), verify=chain_only),))
        await self.server.start()
        run = self.transport.run(self.raft_id, self.events)
        self.running = asyncio.get_running_loop().create_task(run)
        await asyncio.sleep(0)

    def channel(self, addr: str) -> grpc.aio.Channel:
        return self.identity.channel(addr, CHANNEL_OPTIONS)

    async def stop(self) -> None:
        await self.server.stop(None)
        self.running.cancel()
        await asyncio.wait([self.running])


@pytest.fixture
async def ends() -> AsyncIterator[tuple[End, End]]:
    authority = Authority()
    one, two = End(1, authority), End(2, authority)
    for end in (one, two):
        await end.start()
    one.transport.set_peers({2: two.addr})
    two.transport.set_peers({1: one.addr})
    yield one, two
    await one.stop()
    await two.stop()
    await handlers_ended()


def beat(number: int, *, to: int = 2, sender: int = 1) -> Heartbeat:
    return Heartbeat(to=to, sender=sender, term=1, commit=number)


async def test_messages_arrive_in_order(ends: tuple[End, End]) -> None:
    one, two = ends
    sent = [beat(number) for number in range(700)]
    one.transport.send(sent)
    await eventually(lambda: len(two.events.received) == 700)
    assert two.events.received == sent


async def test_a_dead_peer_costs_a_bounded_queue(ends: tuple[End, End]) -> None:
    one, two = ends
    await two.stop()
    one.transport.send(beat(number) for number in range(QUEUE_MESSAGES + 100))
    assert one.events.dropped == [2] * 100
    await eventually(lambda: len(one.events.dropped) > 100)  # and what was queued is given up
    assert not one.transport._links[2]._queue


async def test_a_broken_connection_is_reported_on_both_sides(ends: tuple[End, End]) -> None:
    one, two = ends
    one.transport.send([beat(1), beat(2)])
    two.transport.send([beat(1, to=1, sender=2)])
    await eventually(lambda: two.events.received and one.events.received)
    await two.stop()
    await eventually(lambda: one.events.lost)
    assert set(one.events.lost) == {2}


async def test_a_snapshot_larger_than_a_message_arrives_whole(ends: tuple[End, End]) -> None:
    one, two = ends
    message = InstallSnapshot(
        to=2, sender=1, term=3, snapshot=Snapshot(index=9, term=2, data=bytes(range(256)) * 40_000)
    )
    one.transport.send([message])
    await eventually(lambda: one.events.snapshots)
    assert one.events.snapshots == [(2, True)]
    assert two.events.received == [message]


async def test_a_snapshot_to_a_dead_peer_is_reported(ends: tuple[End, End]) -> None:
    one, two = ends
    await two.stop()
    one.transport.send([InstallSnapshot(to=2, sender=1, term=3, snapshot=Snapshot(index=9, term=2, data=b"x"))])
    await eventually(lambda: one.events.snapshots)
    assert one.events.snapshots == [(2, False)]


async def test_a_snapshot_that_stands_still_is_given_up(ends: tuple[End, End], monkeypatch: pytest.MonkeyPatch) -> None:
    """However long the whole takes: that depends on the link."""
    monkeypatch.setattr(link, "SNAPSHOT_STEP_S", 0.3)
    one, two = ends
    taken: list[SnapshotChunk] = []

    async def take_one(stream: AsyncIterator[SnapshotChunk], peer: Peer) -> Ack:
        taken.append(await anext(stream))
        await asyncio.get_running_loop().create_future()
        raise AssertionError

    stuck = new_server()
    port = stuck.add_secure_port("127.0.0.1:0", two.identity.server())
    stuck.add_generic_rpc_handlers((make_service_handler({SNAPSHOT: (MANAGERS, take_one)}, verify=chain_only),))
    await stuck.start()
    one.transport.set_peers({2: f"127.0.0.1:{port}"})
    one.transport.send([InstallSnapshot(to=2, sender=1, term=3, snapshot=Snapshot(index=9, term=2, data=b"x"))])
    await eventually(lambda: one.events.snapshots)
    assert (len(taken), one.events.snapshots) == (1, [(2, False)])
    await stuck.stop(None)


@pytest.mark.parametrize("digest", [b"", b"wrong"])
async def test_an_incomplete_snapshot_is_refused(ends: tuple[End, End], digest: bytes) -> None:
    one, two = ends
    head = InstallSnapshot(to=2, sender=1, term=3, snapshot=Snapshot(index=9, term=2))
    channel = one.channel(two.addr)
    chunks = [SnapshotChunk(head=head), SnapshotChunk(data=b"half"), SnapshotChunk(digest=digest)]
    with pytest.raises(grpc.aio.AioRpcError, match="the snapshot is incomplete"):
        await channel.stream_unary(SNAPSHOT.path)(iter([SNAPSHOT.encode(chunk) for chunk in chunks]))
    await channel.close()
    assert two.events.received == []


async def test_a_member_without_an_address_is_answered_where_it_calls_from(ends: tuple[End, End]) -> None:
    one, two = ends
    two.transport.set_peers({})
    one.transport.send([beat(1)])
    await eventually(lambda: two.events.received)
    two.transport.send([beat(5, to=1, sender=2)])
    await eventually(lambda: one.events.received)


async def test_a_call_that_meets_a_server_shutdown_is_not_an_internal_error(caplog: pytest.LogCaptureFixture) -> None:
    """What the library raises then has no public name but its family's."""

    class Stopped(grpc.aio.BaseError):  # type: ignore[misc]
        pass

    async def meet_it(_request: int, _peer: Peer) -> int:
        raise Stopped

    identity, method = Authority().issue("node-1"), Method("/test/One", int, int, Shape.UNARY)
    server = new_server()
    port = server.add_secure_port("127.0.0.1:0", identity.server())
    server.add_generic_rpc_handlers((make_service_handler({method: (MANAGERS, meet_it)}, verify=chain_only),))
    await server.start()
    async with identity.channel(f"127.0.0.1:{port}", CHANNEL_OPTIONS) as channel:
        with pytest.raises(grpc.aio.AioRpcError):
            await channel.unary_unary(method.path)(method.encode(1), timeout=10)
    await server.stop(None)
    await handlers_ended()
    assert [record for record in caplog.records if record.name == "api.rpc.server"] == []
