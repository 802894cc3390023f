"""Seeded random file operations between passes of the real rsync. The trees are compared by reading them."""

import asyncio
import itertools
import mmap
import os
import random
import shutil
from contextlib import ExitStack, nullcontext, suppress

import pytest

from api.types.volumeorders import ServeOrder
from api.types.volumepeers import Mode, PassRequest
from tests.integration.volumes.copies import ACL, describe_tree, replica_of, volume
from tests.integration.volumes.earlierpeer import earlier_peer
from tests.releases import RELEASES, unpack
from worker.peers.stream import PeerStream
from worker.volumes.replica import Replica
from worker.volumes.source import CLOCK_SLACK_NS, Source

pytestmark = pytest.mark.root

NAMES = ("a", "b", "a.b", "#[*", os.fsdecode(b"-\n\xff"))
SIZES = (0, 8, 8, 5000, 1 << 20, (1 << 20) + 70_000)
"""Few, so that different files often have the same size."""


class Program:
    """Changes a directory. Each operation is a method; one that the state does not allow is skipped."""

    def __init__(self, root, seed):
        self.root, self.random, self.open, self.maps = root, random.Random(seed), ExitStack(), []

    def run(self, count):
        operations = [getattr(self, name) for name in dir(self) if name.startswith("op_")]
        for _ in range(count):
            with suppress(OSError, IndexError, ValueError):
                self.random.choice(operations)()

    def entries(self, test=lambda path: True):
        found = (
            os.path.join(top, name) for top, folders, files in os.walk(self.root) for name in (*folders, *files)
        )  # fmt: skip
        return sorted(filter(test, found))

    def file(self):
        return self.random.choice(self.entries(lambda path: os.path.isfile(path) and not os.path.islink(path)))

    def directories(self):
        return self.entries(lambda path: os.path.isdir(path) and not os.path.islink(path))

    def free_path(self):
        parent = self.random.choice([str(self.root), *self.directories()])
        path = os.path.join(parent, self.random.choice(NAMES) + self.random.choice(("", "1", "2")))
        self.remove(path)
        return path

    def remove(self, path):
        if os.path.lexists(path):
            (shutil.rmtree if path in self.directories() else os.unlink)(path)

    def create(self, path, size):
        with open(path, "xb") as file:
            file.write(self.random.randbytes(size))
        os.utime(path, ns=(0, 0))  # as in a reproducible build

    def op_create(self):
        self.create(self.free_path(), self.random.choice(SIZES))

    def op_create_directory(self):
        os.mkdir(path := self.free_path())
        self.create(os.path.join(path, "a"), self.random.choice(SIZES))

    def op_create_sparse(self):
        with open(self.free_path(), "xb") as file:
            file.truncate(self.random.choice(SIZES[-3:]))

    def write(self, data_of):
        path = self.file()
        before = os.stat(path)
        start = self.random.randrange(before.st_size)
        with open(path, "r+b") as file:
            file.seek(start)
            file.write(data_of(before.st_size - start))
        if self.random.random() < 0.5:
            os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    def op_overwrite(self):
        self.write(lambda rest: self.random.randbytes(min(rest, 100)))

    def op_end_in_zeros(self):
        self.write(bytes)

    def op_truncate(self):
        size = self.random.choice(SIZES)
        if size > os.stat(path := self.file()).st_size or not self.maps:  # a write beyond the end of a map is fatal
            os.truncate(path, size)

    def op_map(self):
        with open(self.file(), "r+b") as file:
            self.maps.append(self.open.enter_context(mmap.mmap(file.fileno(), 0)))
        self.maps[-1][0] ^= 1

    def op_write_through_maps(self):
        for mapping in self.maps:
            mapping[0] = self.random.randrange(256)

    def op_replace_directory(self):
        os.rename(path := self.random.choice(self.directories()), old := f"{path}.old")
        shutil.copytree(old, path, symlinks=True, copy_function=lambda a, b: self.create(b, os.stat(a).st_size))
        if self.random.random() < 0.5:
            shutil.rmtree(old)

    def op_swap(self):
        first, second = self.random.sample(self.directories(), 2)
        os.rename(first, aside := self.root / "aside")
        os.rename(second, first)
        os.rename(aside, second)

    def op_prepare_and_swap(self):
        """The twin of a directory takes its name, passes after both were written."""
        old = self.random.choice([directory for directory in self.directories() if directory.endswith(".old")])
        self.remove(path := old.removesuffix(".old"))
        os.rename(old, path)

    def op_rename(self):
        os.rename(self.random.choice(self.entries()), self.free_path())

    def op_remove(self):
        self.remove(self.random.choice(self.entries()))

    def op_link(self):
        os.link(self.file(), self.free_path())

    def op_split_link(self):
        shutil.copy2(path := self.file(), copy := self.free_path())
        os.rename(copy, path)

    def op_symlink(self):
        os.symlink(self.random.choice(NAMES), self.free_path())

    def op_change_metadata(self):
        path = self.file()
        os.chown(path, self.random.randrange(3), self.random.randrange(3))
        os.chmod(path, self.random.choice((0o600, 0o4755, 0)))
        os.setxattr(path, "user.note", self.random.randbytes(2))

    def op_change_only_an_xattr(self):
        path = self.random.choice([self.root, *self.entries()])
        os.setxattr(path, "trusted.note", self.random.randbytes(2), follow_symlinks=False)

    def op_remove_xattr(self):
        path = self.random.choice([self.root, self.file(), *self.directories()])
        os.removexattr(path, self.random.choice(sorted(os.listxattr(path))))

    def op_set_default_acl(self):
        os.setxattr(self.random.choice([self.root, *self.directories()]), "system.posix_acl_default", ACL)

    def op_reset_directory_times(self):
        for path in (self.root, *self.directories()):
            os.utime(path, ns=(0, 0))

    def op_rename_directory(self):
        os.rename(self.random.choice(self.directories()), self.free_path())


def differences(first, second):
    one, other = describe_tree(first), describe_tree(second)
    return [path for path in one | other if one.get(path) != other.get(path)]


@pytest.mark.parametrize("seed", range(16))
async def test_a_copy_equals_its_source(node, caplog, rsync, seed):
    source, replica = await volume(node), replica_of(node, final=True)
    program = Program(source, f"{rsync} {seed}")
    with program.open:
        for number in range(4):
            program.run(60)
            if number % 2 == 0:  # files must be this old before a pass relies on their ctime
                await asyncio.sleep(2.1 * CLOCK_SLACK_NS / 1e9)
            if program.random.random() < 0.2:
                replica = replica_of(node, final=True)  # the daemon has restarted
            await replica.run_pass(Mode.LIVE)
            program.run(25)
            await replica.run_pass(Mode.FINAL)
            assert differences(replica.directory / "data", source) == []
    assert not caplog.records, "a pass needed a repair"


@pytest.mark.parametrize("seed", range(3))
async def test_changes_during_an_initial_pass_are_copied(node, caplog, monkeypatch, rsync, seed):
    monkeypatch.setattr("worker.volumes.replica.INITIAL_PASS_BYTES", 0)
    monkeypatch.setattr("worker.volumes.replica.PRESCAN_PAUSE_S", 0)
    source, replica = await volume(node), replica_of(node, final=True)
    program, write, writes = Program(source, f"{rsync} {seed}"), PeerStream.write, itertools.count()

    async def change_and_write(stream, data):
        if next(writes) < 15:
            program.run(3)
        await write(stream, data)

    with program.open:
        program.run(200)
        await asyncio.sleep(1.1 * CLOCK_SLACK_NS / 1e9)
        with monkeypatch.context() as patch:
            patch.setattr(PeerStream, "write", change_and_write)
            await replica.converge()
        await replica.run_pass(Mode.FINAL)
        assert differences(replica.directory / "data", source) == []
    assert not caplog.records, "a pass needed a repair"


async def test_the_digest_of_a_volume_is_the_one_that_earlier_backups_have_stored(node):
    source, replica = await volume(node), replica_of(node, final=True)
    (source / "directory").mkdir()
    (source / "directory/small").write_text("content")
    (source / "large").write_bytes(bytes(range(256)) * 40_000)
    (source / "link").symlink_to("large")
    await replica.run_pass(Mode.FINAL)
    assert replica.summaries["data"].digest == "3c01f02b17a9d4662fba4a9d42c94160be85016a111baae223b32133cfe78d5f"


async def test_few_changes_give_the_same_copy_as_passes_to_and_from_the_last_release(node, caplog, rsync, tmp_path):
    (release := tmp_path / "release").mkdir()
    unpack(RELEASES[0], release)
    source, replica, served = await volume(node), replica_of(node, final=True), Source(node.local)
    order = ServeOrder(id="copy", peer="", volumes=["data"], final=True)
    program = Program(source, rsync)
    async with earlier_peer(release, tmp_path / "old", source) as (process, stream):
        from_old = Replica(tmp_path / "from-old", "copy", lambda: nullcontext(stream), (0, 0))
        with program.open:
            program.run(300)
            await asyncio.sleep(1.1 * CLOCK_SLACK_NS / 1e9)
            for mode in (Mode.LIVE, Mode.FINAL, Mode.FINAL) * 2:
                program.run(6)
                await replica.run_pass(mode)
                process.stdin.write(f"{mode.value}\n".encode())
                await from_old.run_pass(mode)
                await served.serve_pass(stream, await stream.receive(PassRequest), order)
                old_digest = (await process.stdout.readline()).decode().strip()
                if mode is Mode.FINAL:
                    assert replica.summaries["data"].digest == old_digest  # backups have stored it
                    for copy in (replica.directory, from_old.directory, tmp_path / "old/copy"):
                        assert differences(copy / "data", source) == [], copy
    assert not caplog.records, "a pass needed a repair"
