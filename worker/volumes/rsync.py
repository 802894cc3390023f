"""One run of rsync over a peer stream.

The source runs rsync's daemon mode, read-only and chrooted into the volume. So neither the peer nor a container that
swaps a directory for a symbolic link can make it read anything else.

rsync skips files whose size and modification time match, which misses writes through `mmap`, writes within one clock
tick, and programs that set the time back. So the source first lists the files whose inode changed since the last pass,
and the target makes sure that rsync compares their content.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
import stat
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from api.errors import Internal, InvalidArgument
from base.clock import NS
from base.supervise import alongside, to_its_end
from worker.engine.files.openat2 import open_directory
from worker.peers.stream import CHUNK_BYTES, PeerStream
from worker.volumes import programs

_CONFIG = """\
log file = /dev/null
reverse lookup = no
forward lookup = no
[volume]
path = %SHOAL_VOLUME%
use chroot = yes
read only = yes
uid = 0
gid = 0
numeric ids = yes
munge symlinks = no
"""
_OPTIONS = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--numeric-ids", "--delete"),
    *("--inplace", "--no-whole-file", "--modify-window=-1"),
)
_RSH = Path(__file__).with_name("rsh.py")
_PARTIAL, _VANISHED = 23, 24
_PATH_MAX = 1 << 16
_ENTRY = re.compile(rb"(\d{1,20}) (\d{1,20}) (.+)", re.DOTALL)
_HOLE_MIN = 4096


async def send_changed(stream: PeerStream, directory: Path, since_ns: int, *, live: bool) -> None:
    """Blocks, size and path of each file whose inode changed after `since_ns`."""
    argv = ["find", ".", "-ignore_readdir_race", "-type", "f", "-newerct", f"@{since_ns // NS}"]
    argv += ["-printf", r"%b %s %P\0"]
    async with programs.running(argv, cwd=directory, stdout=subprocess.PIPE) as child:
        assert child.process.stdout is not None
        while data := await child.process.stdout.read(CHUNK_BYTES):
            await stream.write(data)
        code, errors = await child.result()
    vanished = live and all(line.endswith("No such file or directory") for line in errors.splitlines())
    if code and not (code == 1 and vanished):
        raise Internal(f"failed to list the changed files: {programs.first_lines(errors) or f'exit code {code}'}")
    await stream.end()


async def receive_changed(stream: PeerStream, directory: Path) -> bool:
    """Returns whether any of the files has holes."""
    rest, sparse = b"", False
    while data := await stream.read():
        *entries, rest = (rest + data).split(b"\0")
        files = [_ENTRY.fullmatch(entry) for entry in entries]
        if len(rest) > _PATH_MAX or not all(files):
            raise InvalidArgument("the list of changed files is malformed")
        sparse = sparse or any(int(each[1]) * 512 + _HOLE_MIN <= int(each[2]) for each in files if each)
        await to_its_end(asyncio.to_thread(_invalidate, directory, [each[3] for each in files if each]))
    return sparse


def _invalidate(directory: Path, paths: Sequence[bytes]) -> None:
    """A file with several links is removed: writing in place would change links that are separate files by now."""
    root = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        for path in paths:
            parent_path, _, name = os.fsdecode(path).rpartition("/")
            with suppress(FileNotFoundError, NotADirectoryError):
                parent = open_directory(root, parent_path)
                try:
                    found = os.stat(name, dir_fd=parent, follow_symlinks=False)
                    if stat.S_ISREG(found.st_mode) and found.st_nlink > 1:
                        os.unlink(name, dir_fd=parent)
                    elif stat.S_ISREG(found.st_mode):
                        os.utime(name, ns=(1, 1), dir_fd=parent, follow_symlinks=False)
                finally:
                    os.close(parent)
    finally:
        os.close(root)


async def send(stream: PeerStream, directory: Path, config: Path) -> None:
    """Once rsync has started, the receiver learns of errors through rsync's own protocol."""
    with ExitStack() as stack:
        ours, theirs = map(stack.enter_context, socket.socketpair())
        if not config.exists() or config.read_text() != _CONFIG:
            config.write_text(_CONFIG)
        argv = ["rsync", "--server", "--daemon", f"--config={config}", "."]
        ends = {"stdin": theirs.fileno(), "stdout": theirs.fileno()}
        async with programs.running(argv, {"SHOAL_VOLUME": str(directory)}, **ends) as child:
            theirs.close()
            async with alongside(_from_stream(stream, ours, lambda count: None)) as receiving:
                await _to_stream(ours, stream)
                code, errors = await child.result()
                if code and errors:
                    raise Internal(f"rsync failed on node {socket.gethostname()}: {programs.first_lines(errors)}")
                await stream.end()
                await receiving


async def receive(
    stream: PeerStream, directory: Path, *, live: bool, sparse: bool, counted: Callable[[int], None]
) -> None:
    """Make `directory` equal to the sender's. `live`: files may change meanwhile, and a later pass corrects them.

    `sparse`: keep holes. The search for them makes the comparison of a large file two thirds slower.
    """
    loop = asyncio.get_running_loop()
    with ExitStack() as stack:
        control, theirs = map(stack.enter_context, socket.socketpair())
        shell = " ".join(_quoted(word) for word in (sys.executable, "-I", "-S", str(_RSH), str(theirs.fileno())))
        argv = ["rsync", *_OPTIONS, *["--sparse"] * sparse, "--rsh", shell, "source::volume/", "./"]
        async with programs.running(argv, cwd=directory, pass_fds=[theirs.fileno()]) as child:
            theirs.close()
            readable = asyncio.Event()
            loop.add_reader(control.fileno(), readable.set)
            try:
                await readable.wait()
            finally:
                loop.remove_reader(control.fileno())
            descriptors = socket.recv_fds(control, 1, 2, socket.MSG_CMSG_CLOEXEC)[1]
            if ends := [stack.enter_context(socket.socket(fileno=each)) for each in descriptors]:
                async with alongside(_to_stream(ends[0], stream)) as sending:
                    await _from_stream(stream, ends[1], counted)
                    control.close()
                    await sending
                await stream.end()
            code, errors = await child.result()
    changed = code == _VANISHED or (code == _PARTIAL and "[receiver]" not in errors and "[generator]" not in errors)
    if code and not (live and changed):
        raise Internal(f"rsync failed: {programs.first_lines(errors) or f'exit code {code}'}")


def _quoted(word: str) -> str:
    """For rsync's own splitting of `--rsh`."""
    return "'" + word.replace("'", "''") + "'"


async def _to_stream(source: socket.socket, stream: PeerStream) -> None:
    loop = asyncio.get_running_loop()
    source.setblocking(False)
    with suppress(ConnectionError):  # rsync has ended
        while data := await loop.sock_recv(source, CHUNK_BYTES):
            await stream.write(data)


async def _from_stream(stream: PeerStream, target: socket.socket, counted: Callable[[int], None]) -> None:
    loop = asyncio.get_running_loop()
    target.setblocking(False)
    target.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * CHUNK_BYTES)
    try:
        while data := await stream.read():
            counted(len(data))
            await loop.sock_sendall(target, data)
    except ConnectionError:  # rsync has ended, and its exit code says why
        pass
    finally:
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)
