"""Stacks in the web UI: what is refused before a command runs."""

import contextlib
import subprocess

import pytest
from aiohttp import web

from api.client import stackcli
from api.client.aio import AsyncClient
from api.errors import Conflict, InvalidArgument, NotFound, Unavailable
from daemon.ui.stacks import StackFile, Stacks

FILE = "services: {web: {image: busybox}}\n"


@pytest.fixture
def history():
    """What the manager has recorded of any stack."""
    return {}


@pytest.fixture
async def writes(tmp_path, history):
    """The paths of the POST requests to a manager at api.sock."""
    paths = []

    async def handle(request):
        if request.method == "POST":
            paths.append(request.path)
            return web.json_response({"ID": "1"}, status=201)
        if request.path.endswith("/revisions"):
            return web.json_response(history)
        return web.json_response([])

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


REVISION = {"Number": 4, "Time": "2026-01-31T14:00:00Z", "Result": "succeeded"}


@pytest.mark.parametrize("verb", ["plan", "deploy"])
@pytest.mark.parametrize(("name", "message"), [("shop", "apt install docker-compose"), ("Shop", "no capital letters")])
async def test_nothing_deploys_where_shoal_deploy_cannot_run(
    stacks, writes, monkeypatch, tmp_path, verb, name, message
):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Conflict, match=message):
        await getattr(stacks, verb)(name, StackFile(file=FILE))
    assert writes == []
    assert message in (await stacks.read_file(name)).refusal


async def test_a_rollback_and_a_removal_are_refused_during_a_deployment(stacks, writes, history):
    history["Lock"] = {"Holder": "bob@ci", "Since": "", "ExpiresAt": ""}
    with pytest.raises(Conflict, match=r"nothing was rolled back: bob@ci is deploying shop.*docker service rollback"):
        await stacks.roll_back("shop", 0, "0" * 64, "ann")
    with pytest.raises(Conflict, match="nothing was removed: bob@ci is deploying shop"):
        await stacks.remove("shop", "ann")
    assert writes == []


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
