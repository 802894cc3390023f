"""The commands that the web UI runs: what happens if a Compose file makes one block."""

import asyncio
import contextlib
import errno
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from api.client import stackcli
from api.client.aio import AsyncClient
from api.errors import InvalidArgument, Unavailable
from base.ipc.channel import Channel
from daemon.ui import stacks as stacks_module
from daemon.ui import wire
from daemon.ui.backend import UiBackend
from daemon.ui.stacks import StackFile, Stacks
from tests.support.deploy import docker_with_compose
from tests.support.waiting import DEADLINE_S
from tests.support.web_ui import swarm_of_one

pytestmark = pytest.mark.root

FILE = "services: {web: {image: busybox}}\n"


@pytest.fixture(scope="module")
def api():
    with docker_with_compose() as programs, pytest.MonkeyPatch.context() as patch, swarm_of_one() as found:
        patch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
        yield found


@pytest.fixture
async def stacks(api):
    client = AsyncClient(str(api.path))
    made = Stacks(str(api.path), client)
    yield made
    await made.close()
    await client.close()


class Pipe:
    """A compose file whose `env_file` is a named pipe."""

    def __init__(self, path):
        os.mkfifo(path)
        self.path = path
        self.file = StackFile(file=f"services: {{web: {{image: busybox, env_file: {path}}}}}\n")

    def open(self):
        """The writing end; None while nobody reads."""
        try:
            return os.fdopen(os.open(self.path, os.O_WRONLY | os.O_NONBLOCK), "wb", buffering=0)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return None

    @contextlib.asynccontextmanager
    async def blocking(self):
        """Wait until the CLI reads the pipe, and keep it waiting during the block."""
        async with asyncio.timeout(DEADLINE_S):
            while (writer := self.open()) is None:
                await asyncio.sleep(0.01)
        with writer:
            yield

    async def reader_gone(self):
        async with asyncio.timeout(DEADLINE_S):
            while (writer := self.open()) is not None:
                writer.close()
                await asyncio.sleep(0.01)


@pytest.fixture
def pipe(tmp_path):
    return Pipe(tmp_path / "pipe")


@pytest.mark.parametrize("verb", ["plan", "deploy"])
async def test_a_blocked_command_occupies_no_default_thread(stacks, pipe, verb):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    async with asyncio.TaskGroup() as group:
        command = group.create_task(getattr(stacks, verb)("shop", pipe.file))
        async with pipe.blocking():
            assert await asyncio.wait_for(asyncio.to_thread(int, "1"), DEADLINE_S) == 1
            command.cancel()
            await pipe.reader_gone()


async def test_commands_beyond_the_limit_are_refused(stacks, pipe, monkeypatch):
    monkeypatch.setattr(stacks_module, "COMMANDS_MAX", 1)
    async with asyncio.TaskGroup() as group:
        first = group.create_task(stacks.plan("shop", pipe.file))
        async with pipe.blocking():
            with pytest.raises(Unavailable, match="try again later"):
                await stacks.plan("other", StackFile(file=FILE))
            first.cancel()
    with pytest.raises(InvalidArgument, match="cannot read the Compose file"):  # so the command has run
        await stacks.plan("other", StackFile(file="services: 1"))


async def test_a_command_ends_at_its_deadline(stacks, pipe, monkeypatch):
    monkeypatch.setattr(stackcli, "DEPLOY_S", 5)
    with pytest.raises(Unavailable, match="did not finish within 5 s"):
        await stacks.plan("shop", pipe.file)
    assert pipe.open() is None


@pytest.mark.parametrize("verb", ["plan", "deploy"])
async def test_a_blocked_command_ends_with_its_client_or_with_the_web_ui(api, pipe, verb):
    """A deployment outlives its client: half of it would be worse."""
    async with contextlib.AsyncExitStack() as cleanup:
        backend = UiBackend(str(api.path), read_only=False)
        cleanup.push_async_callback(backend.close)
        secret = backend.sessions.open(backend.sessions.new_key("ann"), "here:1")
        line = await Channel.over(await backend.dial())
        await line.send(wire.ApiRequest(wire.ChangeStack("shop", verb, pipe.file.file), secret, "here:1", "127.0.0.1"))
        async with pipe.blocking():
            line.close()
            if verb == "deploy":
                await cleanup.aclose()
            await pipe.reader_gone()
