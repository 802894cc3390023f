"""Both sides of a copy in a process that runs the code of the last release."""

import asyncio
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, closing

from api.rpc.server import Subject
from worker.peers.stream import PeerStream

PROGRAM = """
import asyncio, socket, sys
from contextlib import nullcontext
from pathlib import Path
from api.rpc.server import Subject
from api.types.volumeorders import ServeOrder
from api.types.volumepeers import Mode, PassRequest
from worker.engine.database.records import Records
from worker.engine.volumes.store import VolumeStore
from worker.peers.stream import PeerStream
from worker.volumes import indexes
from worker.volumes.local import LocalVolumes
from worker.volumes.replica import Replica
from worker.volumes.source import Source

assert Path(indexes.__file__).is_relative_to(Path.cwd())

class Nothing:
    async def list(self, **filters): return []
    def publish(self, *event): pass

async def main(root, tree, descriptor):
    stream = PeerStream(*await asyncio.open_connection(sock=socket.socket(fileno=descriptor)), Subject("", "", ""))
    await (records := Records(root / "engine.db")).open()
    await (store := VolumeStore(records, root, Nothing())).start_up()
    source = Source(LocalVolumes(store, Nothing(), None, root / "frozen"), {"data": tree})
    order = ServeOrder(id="copy", peer="", volumes=[], final=True)
    replica = Replica(root / "copy", "copy", lambda: nullcontext(stream), (0, 0))
    for line in sys.stdin:
        await source.serve_pass(stream, await stream.receive(PassRequest), order)
        await replica.run_pass(Mode(line.strip()))
        print(replica.summaries["data"].digest, flush=True)

asyncio.run(main(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3])))
"""


@asynccontextmanager
async def earlier_peer(release, root, tree):
    """For each mode on its standard input, the process serves a pass of `tree`, and requests one for `root/copy`."""
    root.mkdir()
    ours, theirs = socket.socketpair()
    with theirs:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", PROGRAM, root, tree, str(theirs.fileno())),
            cwd=release, pass_fds=[theirs.fileno()], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip
    reader, writer = await asyncio.open_connection(sock=ours)
    with closing(writer):
        try:
            yield process, PeerStream(reader, writer, Subject("", "", ""))
        finally:
            process.kill()
            await process.communicate()
