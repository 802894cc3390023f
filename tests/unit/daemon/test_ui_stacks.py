"""Stacks in the web UI, with the real docker CLI: what is refused before it runs, and what happens if it blocks."""

import asyncio
import contextlib
import errno
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from aiohttp import web

from api.client import stackcli
from api.client.aio import AsyncClient
from api.errors import Conflict, InvalidArgument, NotFound, Unavailable, Upstream
from api.types.volumelocations import LOCATION_LABEL
from base.ipc.channel import Channel
from daemon.ui import stacks as stacks_module
from daemon.ui import wire
from daemon.ui.backend import UiBackend
from daemon.ui.stacks import StackFile, Stacks
from lab.paths import newer
from tests.support.waiting import DEADLINE_S

FILE = "services: {web: {image: busybox}}\n"


@pytest.fixture(autouse=True)
def docker_cli(monkeypatch):
    monkeypatch.setenv("PATH", f"{newer('docker').parent}:{os.environ['PATH']}")


@pytest.fixture
def history():
    """What the manager has recorded of any stack."""
    return {}


@pytest.fixture
def refusals():
    """The manager's errors, by the end of a POST request's path."""
    return {"/configs/create": "no leader"}


@pytest.fixture
async def writes(tmp_path, history, refusals):
    """The paths of the POST requests to a manager at api.sock."""
    paths = []

    async def handle(request):
        if request.path.endswith("/swarm/plan"):
            changes = (await request.json())["Changes"]
            return web.json_response([{"Name": change["Body"]["Name"]} for change in changes])
        if request.method == "POST":
            paths.append(request.path)
            for end, message in refusals.items():
                if request.path.endswith(end):
                    return web.json_response({"message": message}, status=503)
            return web.json_response({"ID": "1"}, status=201)
        if request.path.endswith("/info"):
            return web.json_response({"Swarm": {"ControlAvailable": True}})
        if request.path.endswith("/revisions"):
            return web.json_response(history)
        if "/distribution/" in request.path:
            return web.json_response({"message": "no registry"}, status=404)
        return web.json_response([], headers={"Api-Version": "1.44"})

    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "api.sock")).start()
    yield paths
    await runner.cleanup()


@pytest.fixture
async def stacks(tmp_path, writes):
    api = AsyncClient(str(tmp_path / "api.sock"))
    made = Stacks(str(tmp_path / "api.sock"), api)
    yield made
    await made.close()
    await api.close()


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
@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        pytest.param("n" * 44, FILE, "at most 43 characters", id="long name"),
        pytest.param("shop", FILE + "#" + "é" * 512_000, "smaller than 1024000 bytes", id="large file"),
        pytest.param("shop", " \n", "is empty", id="empty file"),
    ],
)
async def test_a_file_that_cannot_be_stored_is_refused_before_any_change(stacks, writes, verb, name, text, message):
    with pytest.raises(InvalidArgument, match=message):
        await getattr(stacks, verb)(name, StackFile(file=text))
    assert writes == []


async def test_a_failure_to_store_the_file_says_that_the_stack_is_deployed(stacks, writes):
    with pytest.raises(Upstream, match="stack is deployed, but its compose file could not be stored: no leader"):
        await stacks.deploy("n" * 43, StackFile(file=FILE))
    assert any(path.endswith("/services/create") for path in writes)


@pytest.mark.parametrize("verb", ["plan", "deploy"])
async def test_a_blocked_command_occupies_no_default_thread(stacks, pipe, verb):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    async with asyncio.TaskGroup() as group:
        command = group.create_task(getattr(stacks, verb)("shop", pipe.file))
        async with pipe.blocking():
            assert await asyncio.wait_for(asyncio.to_thread(int, "1"), 10) == 1
            command.cancel()
            await pipe.reader_gone()


async def test_commands_beyond_the_limit_are_refused(stacks, pipe, monkeypatch):
    monkeypatch.setattr(stacks_module, "COMMANDS_MAX", 1)
    async with asyncio.TaskGroup() as group:
        group.create_task(stacks.plan("shop", pipe.file))
        async with pipe.blocking():
            with pytest.raises(Unavailable, match="try again later"):
                await stacks.plan("other", StackFile(file=FILE))
    assert "service other_web would be made" in (await stacks.plan("other", StackFile(file=FILE))).lines


async def test_a_command_ends_at_its_deadline(stacks, pipe, monkeypatch):
    monkeypatch.setattr(stackcli, "DEPLOY_S", 0.5)
    with pytest.raises(Unavailable, match="docker stack deploy did not finish within"):
        await stacks.plan("shop", pipe.file)
    assert pipe.open() is None


@pytest.mark.parametrize("verb", ["plan", "deploy"])
async def test_a_blocked_command_ends_with_its_client_or_with_the_web_ui(tmp_path, writes, pipe, verb):
    """A deployment outlives its client: half of it would be worse."""
    async with contextlib.AsyncExitStack() as cleanup:
        backend = UiBackend(str(tmp_path / "api.sock"), read_only=False)
        cleanup.push_async_callback(backend.close)
        secret = backend.sessions.open(backend.sessions.new_key("ann"), "here:1")
        line = await Channel.over(await backend.dial())
        await line.send(wire.ApiRequest(wire.ChangeStack("shop", verb, pipe.file.file), secret, "here:1", "127.0.0.1"))
        async with pipe.blocking():
            line.close()
            if verb == "deploy":
                await cleanup.aclose()
            await pipe.reader_gone()


REVISION = {"Number": 4, "Time": "2026-01-31T14:00:00Z", "Result": "succeeded"}


@pytest.mark.parametrize("verb", ["plan", "deploy"])
@pytest.mark.parametrize(
    "recorded", [{"Revisions": [REVISION]}, {"Present": [{"Name": "shop_db", "Labels": {LOCATION_LABEL: "data"}}]}]
)
async def test_docker_stack_deploy_never_replaces_a_stack_of_shoal_deploy(stacks, writes, history, verb, recorded):
    history.update(recorded)
    with pytest.raises(Conflict, match="shop was deployed with shoal deploy, which cannot run here"):
        await getattr(stacks, verb)("shop", StackFile(file=FILE))
    assert writes == []
    assert "cannot run here" in (await stacks.read_file("shop")).refusal


async def test_a_rollback_and_a_removal_are_refused_during_a_deployment(stacks, writes, history):
    history["Lock"] = {"Holder": "bob@ci", "Since": "", "ExpiresAt": ""}
    with pytest.raises(Conflict, match=r"nothing was rolled back: bob@ci is deploying shop.*docker service rollback"):
        await stacks.roll_back("shop", 0, "0" * 64, "ann")
    with pytest.raises(Conflict, match="nothing was removed: bob@ci is deploying shop"):
        await stacks.remove("shop", "ann")
    assert writes == []


async def test_docker_stack_deploy_follows_only_the_confirmed_plan(stacks, writes):
    plan = await stacks.plan("shop", StackFile(file=FILE))
    with pytest.raises(Conflict, match="no longer the one that you confirmed"):
        await stacks.deploy("shop", StackFile(file=FILE.replace("web", "other")), "ann", plan.digest)
    assert writes == []
    with pytest.raises(Upstream, match="the stack is deployed"):
        await stacks.deploy("shop", StackFile(file=FILE), "ann", plan.digest)


async def test_a_conflict_of_docker_stack_deploy_is_reported_and_not_repeated(stacks, writes, refusals):
    refusals["/services/create"] = "update out of sequence"
    with pytest.raises(Conflict, match="a service of shop was changed during the deployment"):
        await stacks.deploy("shop", StackFile(file=FILE))
    assert sum(path.endswith("/services/create") for path in writes) == 1


async def test_a_revision_is_compared_with_the_last_good_one_without_values(stacks, history):
    def revision(number, result, *variables):
        spec = {"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {"Env": variables}}}
        return REVISION | {"Number": number, "Result": result, "Services": [spec]}

    history["Revisions"] = [
        revision(1, "succeeded", "KEY=one"),
        revision(2, "failed", "KEY=two", "OTHER=1"),
        revision(3, "succeeded", "KEY=two"),
    ]
    (change,) = await stacks.changes("shop", "3")
    assert (change.service, change.verb, change.differences) == ("shop_web", "update", ["environment.KEY: changed"])
    with pytest.raises(NotFound, match="shop has no revision 9"):
        await stacks.changes("shop", "9")


@pytest.mark.parametrize("has_begun", [True, False])
def test_only_a_command_that_has_not_begun_its_revision_has_a_deadline(tmp_path, monkeypatch, has_begun):
    monkeypatch.setattr(stackcli, "DEPLOY_S", 0)
    begun = tmp_path / "begun"
    if has_begun:
        begun.touch()
    outcome = contextlib.nullcontext() if has_begun else pytest.raises(Unavailable, match="did not finish")
    with subprocess.Popen(["echo", "deployed"], stdout=subprocess.PIPE, text=True) as process, outcome:
        assert stackcli._wait_for_output(process, "shoal deploy", None, begun)[0] == "deployed\n"
