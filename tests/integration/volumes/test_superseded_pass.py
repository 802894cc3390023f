"""The target repeats a pass, while the source has not noticed that the earlier one has lost its connection."""

import asyncio
import socket
from contextlib import asynccontextmanager, closing

import pytest

from api.errors import Conflict
from api.types.volumeorders import ServeOrder
from api.types.volumepeers import Manifest, Mode, PassRequest
from base.supervise import run_alongside
from tests.integration.volumes.copies import describe_tree, fill, volume
from tests.support.waiting import DEADLINE_S
from worker.peers.stream import CHUNK_BYTES, PeerStream
from worker.volumes.replica import Replica
from worker.volumes.source import Source

pytestmark = pytest.mark.root


async def test_a_final_pass_supersedes_one_whose_target_is_silent(node):
    fill(tree := await volume(node))
    source, order = Source(node.local), ServeOrder(id="copy", peer="", volumes=["data"], final=True)
    passes = []

    async def serve(stream):
        await source.serve_alone(stream, await stream.receive(PassRequest), order)

    @asynccontextmanager
    async def connect():
        ours, theirs = [await asyncio.open_connection(sock=sock, limit=CHUNK_BYTES) for sock in socket.socketpair()]
        with closing(ours[1]), closing(theirs[1]):
            async with run_alongside(serve(PeerStream(*theirs, None))) as served:
                passes.append(served)
                yield PeerStream(*ours, None)

    replica = Replica(node.copies.side_directory("copy"), "copy", connect, (0, 0))
    async with asyncio.timeout(DEADLINE_S), connect() as silent:
        await silent.send(PassRequest(id="copy", mode=Mode.FINAL))
        await silent.receive(Manifest)
        assert not passes[0].done()
        await replica.run_pass(Mode.FINAL)
        with pytest.raises(Conflict, match="has begun another pass"):
            await passes[0]
    assert replica.checked
    assert replica.connections == 1
    assert describe_tree(replica.directory / "data") == describe_tree(tree)
