"""The patch of gRPC's wake-up socket applies, or fails loudly. gRPC starts once, so each case has its own process."""

import subprocess
import sys

import pytest

from lab.paths import ROOT

PROGRAM = """
import asyncio, socket, grpc
from api.errors import Internal
from api.rpc import wakeups

async def main():
    {before}
    for _ in range(2):
        try:
            wakeups.prepare()
        except Internal as error:
            print(error.message)
    {after}

asyncio.run(main())
"""
COUNT_READS = """reads, receive = [], wakeups._Bell.recv
    wakeups._Bell.recv = lambda *arguments: reads.append(1) or receive(*arguments)
    server = grpc.aio.server()
    await server.start()
    await server.stop(None)
    print("read" if reads else "not read")"""


def run(before="", after=""):
    command = [sys.executable, "-c", PROGRAM.format(before=before, after=after)]
    return subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout


def test_the_installed_grpc_reads_its_events_through_our_socket():
    assert run(after=COUNT_READS) == "read\n"


@pytest.mark.parametrize(
    "before",
    [
        pytest.param("grpc.aio.init_grpc_aio()", id="started before"),
        pytest.param("grpc.aio.init_grpc_aio = lambda: None", id="makes no pair"),
        pytest.param("grpc.aio.init_grpc_aio = lambda: socket.socketpair()[0].detach()", id="reads the descriptor"),
    ],
)
def test_a_patch_without_effect_is_an_error(before):
    assert run(before=before).count("did not take shoald's wake-up socket") == 2
