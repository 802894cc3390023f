"""A node's real volume store without containers, and ways to fill and compare directories."""

import os
import stat
import struct
import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager

from api.types.volumeorders import ServeOrder
from base import interpreter
from tests.support.volume_store import EventRecorder
from worker.engine.database.records import Records
from worker.engine.volumes.store import VolumeStore
from worker.volumes import sandbox
from worker.volumes.local import LocalVolumes
from worker.volumes.node import NodeVolumes
from worker.volumes.replica import Replica
from worker.volumes.source import Source

# user::rw-, user:1234:r--, group::r--, mask::r--, other::---
ACL = struct.pack("<I", 2) + b"".join(
    struct.pack("<HHi", *entry) for entry in ((1, 6, -1), (2, 4, 1234), (4, 4, -1), (16, 4, -1), (32, 0, -1))
)
CAP_NET_BIND_SERVICE = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)
_COMMANDS = ("prescan", "serve", "prepare", "check")
_HELPER = """
import os, sys, time
sys.path += {path}
from worker.volumes.checksums import main

def run_command(name, tree, *arguments, run=main.run_command):
    exec({codes}[name], {{"os": os, "time": time, "tree": tree}})
    run(name, tree, *arguments)

main.run_command = run_command
sys.exit(main.main())
"""


class NoContainers:
    async def list(self, filters, all=False):
        return []


@asynccontextmanager
async def node_in(tmp_path):
    records = Records(tmp_path / "engine.db")
    await records.open()
    store = VolumeStore(records, tmp_path, EventRecorder())
    await store.start_up()
    yield NodeVolumes(LocalVolumes(store, NoContainers(), None, tmp_path / "frozen"), tmp_path / "cache")
    await store.close()
    await records.close()


async def volume(node, name="data"):
    return (await node.local.store.ensure(name, "", {}, {"team": "shop"})).mountpoint


def replica_of(node, **order):
    serve = ServeOrder(id="copy", peer="", volumes=["data"], **order)
    source = Source(node.local)
    return Replica(node.copies.side_directory("copy"), "copy", lambda: source.connect(serve), (0, 0))


def fill(root):
    (root / "dir").mkdir()
    (root / "dir/file").write_text("content")
    os.link(root / "dir/file", root / "link")
    (root / "acl").write_text("acl")
    os.setxattr(root / "acl", "system.posix_acl_access", ACL)
    (root / "program").write_text("program")
    os.chown(root / "program", 70000, 999)
    (root / "program").chmod(0o4750)
    os.setxattr(root / "program", "security.capability", CAP_NET_BIND_SERVICE)
    os.setxattr(root / "acl", "user.rsync.%stat", b"100644 0,0 5:5")
    os.setxattr(root / "program", "user.note", b"\0\xff")
    (root / os.fsdecode(b"new\nline \xff --delete")).write_text("odd name")
    (root / "outside").symlink_to("/etc/passwd")
    os.mkfifo(root / "fifo")
    os.mknod(root / "null", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    with open(root / "sparse", "wb") as file:
        file.seek(8 << 20)
        file.write(b"end")
    os.chown(root, 999, 999)
    root.chmod(0o700)


def describe_tree(root):
    found = {}
    for path in (root, *root.rglob("*")):
        info = path.lstat()
        content = path.read_bytes() if stat.S_ISREG(info.st_mode) else os.readlink(path) if path.is_symlink() else None
        names = os.listxattr(path, follow_symlinks=False)
        xattrs = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
        facts = (info.st_mode, info.st_uid, info.st_gid, info.st_nlink, info.st_rdev, info.st_mtime_ns)
        found[str(path.relative_to(root))] = (facts, xattrs, content)
    return found


@contextmanager
def mounted(directory, *arguments):
    directory.mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", *arguments, directory], check=True)
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


def before_helpers(monkeypatch, code_for):
    """Each command of a checksum helper first runs `code_for(command, tree)`, with the tree's path as `tree`. Returns
    a list that gets all sandboxed processes."""
    processes, run_child = [], sandbox.run_child

    @asynccontextmanager
    async def run(argv, *arguments, **options):
        if interpreter.LAUNCHER in argv:
            codes = {name: code_for(name, options["readable"].get("/read/0")) for name in _COMMANDS}
            argv = [argv[0], "-c", _HELPER.format(path=[interpreter.ROOT, *sys.path], codes=codes)]
        async with run_child(argv, *arguments, **options) as child:
            processes.append(child.process)
            yield child

    monkeypatch.setattr(sandbox, "run_child", run)
    return processes
