"""Runs ssh for restic, outside of restic's sandbox.

Root's SSH configuration can name any file or program of the host, so ssh needs the host. restic needs only the
session: it gets neither the keys nor a network.
"""

import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from typing import Final, NamedTuple

from api.rules.volumes.backups import Credentials
from base import interpreter
from base.supervise import run_alongside
from worker.engine.runtime.bubblewrap import memory_file
from worker.volumes import programs

_DESCRIPTORS: Final = 3


class Sessions(NamedTuple):
    option: str
    """For restic's command line."""
    descriptor: int
    """restic has to inherit it."""
    errors: list[str]
    """What ssh has printed in each session that has ended."""


@asynccontextmanager
async def serve_sessions(login: str, port: int, credentials: Credentials) -> AsyncIterator[Sessions]:
    """Open a session whenever restic asks for one. Raises NotSupported without ssh."""
    programs.require("ssh")
    with ExitStack() as stack:

        def store(content: str) -> str:
            descriptor = memory_file(content)
            stack.callback(os.close, descriptor)
            return f"/proc/{os.getpid()}/fd/{descriptor}"

        ssh = ["ssh", "-oBatchMode=yes", "-oConnectTimeout=20", "-oServerAliveInterval=15", f"-p{port}"]
        # A failure is reported with its first lines, which must not be a server's banner or a warning of ssh.
        ssh.append("-oLogLevel=ERROR")
        if credentials.ssh_key:
            ssh += ["-oIdentitiesOnly=yes", f"-i{store(credentials.ssh_key)}"]
        if credentials.known_hosts:
            ssh += ["-oStrictHostKeyChecking=yes", f"-oUserKnownHostsFile={store(credentials.known_hosts)}"]
        ours, theirs = map(stack.enter_context, socket.socketpair(type=socket.SOCK_SEQPACKET))
        ours.setblocking(False)
        # restic splits the command at spaces, and the option is a field of CSV, in which `"` has a meaning.
        command = " ".join(f"'{word}'" for word in interpreter.command("worker.volumes.sftpcommand", theirs.fileno()))
        sessions = Sessions(f"--option=sftp.command={command}", theirs.fileno(), [])
        async with run_alongside(_serve_sessions(ours, [*ssh, "-s", login, "sftp"], sessions.errors)):
            yield sessions


async def _serve_sessions(requests: socket.socket, ssh: list[str], errors: list[str]) -> None:
    """Old releases of restic open a second session after the first. None has two at a time."""
    while True:
        descriptors = await _receive_descriptors(requests)
        try:
            if len(descriptors) == _DESCRIPTORS:
                async with programs.run_child(ssh, stdin=descriptors[0], stdout=descriptors[1], cwd="/") as child:
                    code, output = await child.result()
                    if code:
                        errors.append(output)
        except OSError as error:
            errors.append(f"ssh cannot be started: {error}\n")
        finally:
            # Only now does restic notice the end, so it cannot exit before ssh's reason is known.
            for descriptor in descriptors:
                os.close(descriptor)


async def _receive_descriptors(requests: socket.socket) -> list[int]:
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    loop.add_reader(requests.fileno(), is_readable.set)
    try:
        while True:
            await is_readable.wait()
            is_readable.clear()
            with suppress(BlockingIOError):
                descriptors = socket.recv_fds(requests, 1, _DESCRIPTORS)[1]
                for descriptor in descriptors:
                    os.set_inheritable(descriptor, False)
                return descriptors
    finally:
        loop.remove_reader(requests.fileno())
