"""What happens while the containers of a copy are frozen."""

import asyncio
import contextlib
import os
from types import SimpleNamespace

import pytest

from api.errors import Conflict
from api.types.volumeorders import ServeOrder
from api.types.volumepeers import Mode
from base.clock import NS
from tests.integration.volumes.copies import before_helpers, describe_tree, fill, volume
from worker.volumes import sandbox
from worker.volumes.checksums.index import BLOCK_BYTES
from worker.volumes.replica import Replica
from worker.volumes.source import Source

pytestmark = pytest.mark.root
NAMES = ("data", "logs", "wal")


class Containers:
    """One container that uses every volume. `while_paused` acts on it right after the freeze has begun."""

    def __init__(self):
        self.state, self.while_paused = "running", lambda: None

    async def list(self, filters, all=False):
        return [SimpleNamespace(id="db", state=self.state, mounts=[])] if self.state != "exited" else []

    def get(self, container_id):
        return SimpleNamespace(thawed=asyncio.Event(), launching_execs=0)

    async def pause(self, container_id):
        self.state = "paused"
        self.while_paused()

    async def unpause(self, container_id):
        self.state = "running"


@pytest.fixture
def containers(node, monkeypatch):
    monkeypatch.setattr(node.local, "_containers", found := Containers())
    monkeypatch.setattr(node.local, "_guarded", lambda *arguments: contextlib.nullcontext())
    return found


async def copy_once(node):
    """Returns the replica after a live pass, and the trees by name."""
    trees = {name: await volume(node, name) for name in NAMES}
    for tree in trees.values():
        fill(tree)
    source, order = Source(node.local), ServeOrder(id="copy", peer="", volumes=[*NAMES], max_freeze_ns=120 * NS)
    replica = Replica(node.copies.side_directory("copy"), "copy", lambda: source.connect(order), (0, 0))
    await replica.converge()
    return replica, trees


@pytest.mark.parametrize("state", ["exited", "running"])
async def test_a_container_that_ends_or_wakes_fails_the_pass(node, containers, state):
    replica, _ = await copy_once(node)
    containers.while_paused = lambda: setattr(containers, "state", state)
    with pytest.raises(Conflict, match="during the copy"):
        await replica.run_pass(Mode.FROZEN)
    containers.while_paused = lambda: None
    await replica.run_pass(Mode.FROZEN)


async def test_only_a_changed_volume_starts_programs_during_the_freeze(node, containers, monkeypatch):
    replica, trees = await copy_once(node)
    await replica.run_pass(Mode.LIVE)  # the sparse file is large, so rsync has set no attributes of its directory since
    started, run_child = [], sandbox.run_child

    def record(argv, *arguments, **options):
        if containers.state == "paused":
            started.append(argv[0])
        return run_child(argv, *arguments, **options)

    monkeypatch.setattr(sandbox, "run_child", record)
    await replica.run_pass(Mode.FROZEN)
    assert started == []
    (trees["wal"] / "dir/file").chmod(0o600)
    await replica.run_pass(Mode.FROZEN)
    assert describe_tree(replica.directory / "wal") == describe_tree(trees["wal"]), "the pass has skipped a change"
    assert (started, replica.repaired) == (["rsync", "rsync"], "")


COUNT_CHECKSUMS = """
from worker.volumes.checksums import scan
def sha256(data=b"", real=scan.sha256, count=[]):
    count += [1] * (len(data) == scan.BLOCK_BYTES)
    if len(count) > 3:
        raise ValueError("an unchanged block got a new checksum")
    return real(data)
scan.sha256 = sha256
"""


async def test_only_the_changed_blocks_of_a_large_file_get_a_new_checksum(node, containers, monkeypatch):
    replica, trees = await copy_once(node)
    (file := trees["data"] / "database").write_bytes(os.urandom(40 * BLOCK_BYTES))
    await replica.run_pass(Mode.LIVE)
    with file.open("r+b") as database:
        for block, content in ((3, b"row"), (10, bytes(BLOCK_BYTES)), (39, b"row"), (45, os.urandom(BLOCK_BYTES))):
            os.pwrite(database.fileno(), content, block * BLOCK_BYTES)
    before_helpers(monkeypatch, lambda command, tree: COUNT_CHECKSUMS)
    await replica.run_pass(Mode.FROZEN)
    assert (replica.directory / "data/database").read_bytes() == file.read_bytes(), "the copy has an outdated block"
    assert replica.largest_changes == [(46 * BLOCK_BYTES, "data/database")]
