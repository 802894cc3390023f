"""One run of rsync over a peer stream. Both ends run in a sandbox.

The source runs rsync's daemon mode, read-only and chrooted into the volume. rsync never writes in place: together with
`--sparse`, release 3.2.7 then leaves old bytes where a file ends in zeros.
"""

import asyncio
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from api.errors import Internal
from base import interpreter
from base.supervise import run_alongside
from worker.peers.stream import PeerStream
from worker.volumes import programs, relay, sandbox
from worker.volumes.checksums.index import LARGE_BYTES

VOLUME = "/volume"
"""The tree's path in the sandbox."""
_CONFIG = f"""\
log file = /dev/null
reverse lookup = no
forward lookup = no
[volume]
path = {VOLUME}
use chroot = yes
read only = yes
uid = 0
gid = 0
numeric ids = yes
munge symlinks = no
"""
_OPTIONS = (
    *("--archive", "--hard-links", "--acls", "--numeric-ids", "--sparse"),
    *("--xattrs", "--xattrs"),  # twice for those named user.rsync.%*
    *("--force", "--modify-window=-1"),
)
PREPARED = ("--size-only", "--whole-file")
"""For a copy without outdated files (`worker.volumes.checksums.update`)."""
PREPARED_LIVE = (*PREPARED, f"--max-size={LARGE_BYTES - 1}")
"""A large file that has grown since must not be sent whole."""
_ACCEPT_ALL_NAMES = {"RSYNC_OLD_ARGS": "1"}
"""From 3.2.5 on, rsync checks received names against its list. That takes quadratic time, and rejects some long paths
and names with backslashes. The source may send any path of the volume anyway. Older releases lack `--trust-sender`."""
_PARTIAL, _VANISHED = 23, 24


async def send(stream: PeerStream, directory: Path) -> None:
    """The receiver gets rsync's exit code through rsync's own protocol, and decides what a missing file means."""
    with ExitStack() as stack:
        ours, theirs = map(stack.enter_context, socket.socketpair())
        async with sandbox.run_child(
            ["rsync", "--server", "--daemon", "--config=/rsyncd.conf", "."],
            (*sandbox.READ, "SETUID", "SETGID", "SYS_ADMIN"),
            readable=await asyncio.to_thread(sandbox.tree_at, VOLUME, directory),
            files={"/rsyncd.conf": _CONFIG},
            stdin=theirs.fileno(),
            stdout=theirs.fileno(),
        ) as child:
            theirs.close()
            async with run_alongside(relay.from_stream(stream, ours)) as receiving:
                await relay.to_stream(ours, stream)
                code, errors = await child.result()
                if code not in (0, _PARTIAL, _VANISHED) and errors:
                    raise Internal(f"rsync failed on node {socket.gethostname()}: {programs.first_lines(errors)}")
                await stream.end()
                await receiving


async def receive(
    stream: PeerStream, directory: Path, options: Sequence[str], *, live: bool, counted: relay.Counted, file_list: bytes
) -> None:
    """Make `directory` equal to the sender's. `live`: files may change meanwhile, and a later pass corrects them.

    `file_list`: the only paths to visit, each with a null byte at its end. If it is empty, rsync walks the whole tree.
    """
    options = [*options, "--from0", "--files-from=/file-list"] if file_list else [*options, "--delete"]
    loop = asyncio.get_running_loop()
    with ExitStack() as stack:
        control, theirs = map(stack.enter_context, socket.socketpair())
        shell = interpreter.command("worker.volumes.rsh", theirs.fileno())
        async with sandbox.run_child(
            ["rsync", *_OPTIONS, *options, "--rsh", " ".join(map(_quote, shell)), "source::volume/", f"{VOLUME}/"],
            (*sandbox.WRITE, "MKNOD", "SETFCAP", "SYS_ADMIN"),
            writable={VOLUME: directory},
            files={"/file-list": file_list},
            environment=_ACCEPT_ALL_NAMES if file_list else None,
            pass_fds=[theirs.fileno()],
        ) as child:
            theirs.close()
            readable = asyncio.Event()
            loop.add_reader(control.fileno(), readable.set)
            try:
                await readable.wait()
            finally:
                loop.remove_reader(control.fileno())
            descriptors = socket.recv_fds(control, 1, 2, socket.MSG_CMSG_CLOEXEC)[1]
            if ends := [stack.enter_context(socket.socket(fileno=descriptor)) for descriptor in descriptors]:
                async with run_alongside(relay.to_stream(ends[0], stream)) as sending:
                    await relay.from_stream(stream, ends[1], counted)
                    control.close()
                    await sending
                await stream.end()
            code, errors = await child.result()
    # The pass after the last live one does not tolerate any error, and checksums confirm its result.
    if code and not (live and code in (_PARTIAL, _VANISHED) and "No space left" not in errors):
        raise Internal(f"rsync failed: {programs.first_lines(errors) or f'exit code {code}'}")


def _quote(word: str) -> str:
    """For rsync's own splitting of `--rsh`."""
    return "'" + word.replace("'", "''") + "'"
