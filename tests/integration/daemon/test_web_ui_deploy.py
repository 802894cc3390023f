"""Compose files that are pasted into the web UI, in a browser."""

import contextlib
import json
import os

import pytest

from api.client.aio import AsyncClient
from api.errors import InvalidArgument
from daemon.ui.stacks import StackFile, Stacks
from lab.paths import NEWER, newer
from tests.support.deploy import HIDE_COMPOSE, INSTALL_COMPOSE, Project, docker_with_compose
from tests.support.waiting import DEADLINE_S
from tests.support.web_ui import HARM, create_service, open_web_ui, swarm_of_one

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def api():
    with swarm_of_one() as found:
        yield found


NAMES = ("api", "cache", "db", "web")
BELOW_HEADER = """document.querySelector('.outcome').getBoundingClientRect().top
    >= document.querySelector('header').getBoundingClientRect().bottom"""
TEXT = "document.querySelector('textarea')?.offsetParent && document.querySelector('textarea').value"


@pytest.fixture
def compose(monkeypatch):
    with docker_with_compose() as programs:
        monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
        yield


@pytest.fixture
def home(monkeypatch, tmp_path):
    """The user has Docker's own CLI, and no plugin yet."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("DOCKER_CONFIG", raising=False)
    monkeypatch.setenv("PATH", f"{newer('docker').parent}:{os.environ['PATH']}")
    return tmp_path


def file_of(names, release=1, **settings):
    service = {"image": "busybox", "init": True, "command": ["sleep", "1d"], "environment": {"RELEASE": str(release)}}
    service |= {"restart": "always", "deploy": {"update_config": {"monitor": "1s"}}} | settings
    return json.dumps({"version": "3.8", "services": dict.fromkeys(names, service)})


def container_of(api, name):
    return api.ok("GET", f"/services/{name}")["Spec"]["TaskTemplate"]["ContainerSpec"]


def change_service(api, name, *, replicas=1, restarts=0, image=""):
    service = api.ok("GET", f"/services/{name}")
    spec = service["Spec"] | {"Mode": {"Replicated": {"Replicas": replicas}}}
    spec["TaskTemplate"]["ForceUpdate"] = restarts
    if image:
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = image
    api.ok("POST", f"/services/{name}/update", spec, version=service["Version"]["Index"])


def roll_back_service(api, name):
    """As `docker service rollback` does."""
    service = api.ok("GET", f"/services/{name}")
    api.ok(
        "POST", f"/services/{name}/update", service["Spec"], version=service["Version"]["Index"], rollback="previous"
    )


async def paste(tab, stack, text):
    await tab.go("stack")
    await tab.fill("form.stack input", stack)
    await tab.fill("textarea", text)
    await tab.click("button", "Deploy")


async def deploy_again(tab, text):
    await tab.until(TEXT)
    await tab.fill("textarea", text)
    await tab.click("button", "Deploy")
    await tab.until_in("dialog", "Deploy")
    await tab.click("dialog button", "Deploy")
    await tab.until_in(".outcome", "Dismiss")
    return await tab.run("document.querySelector('.outcome').innerText")


async def deploy_new(tab, stack, text):
    await paste(tab, stack, text)
    await tab.until_in("dialog", f"Deploy {stack}")
    plan = await tab.run("document.querySelector('dialog').innerText")
    await tab.click("dialog button", "Deploy")
    await tab.until_in(".stackpage .outcome", "Deployed.")
    return plan


@pytest.mark.usefixtures("home")
async def test_without_compose_the_form_says_how_to_get_it(api):
    async with open_web_ui(api, mounts=HIDE_COMPOSE) as tab:
        await tab.go("stack")
        await tab.until_text("Docker Compose 2 or later on the computer that runs shoal open. Install it")
        await tab.fill("form.stack input", "none")
        await tab.press("Enter")  # the form has no button
        assert not await tab.run("document.querySelector('form.stack button.primary').offsetParent")
    assert not [service for service in api.ok("GET", "/services") if service["Spec"]["Name"].startswith("none_")]


@pytest.mark.parametrize("host", ["compose", "own_compose"])
async def test_a_file_of_several_services_is_deployed_again_and_again(api, home, host):
    if host == "own_compose":
        (home / ".docker").mkdir()
        (home / ".docker/cli-plugins").symlink_to(NEWER / "usr/libexec/docker/cli-plugins")
    async with open_web_ui(api, mounts=INSTALL_COMPOSE if host == "compose" else HIDE_COMPOSE) as tab:
        assert f"create service {host}_web" in await deploy_new(tab, host, file_of(NAMES))
        await tab.click(".tabs a", "Settings")
        for release in range(2, 4):
            await tab.click(".outcome button", "Dismiss")
            assert (await deploy_again(tab, file_of(NAMES, release))).startswith("Deployed.")
            assert [container_of(api, f"{host}_{name}")["Env"] for name in NAMES] == [[f"RELEASE={release}"]] * 4
    for name in NAMES:
        api.ok("DELETE", f"/services/{host}_{name}")


@pytest.mark.usefixtures("compose")
async def test_a_pasted_file_outlasts_a_refusal_a_failure_and_a_reload(api):
    crashing = file_of(["web"], command=["sh", "-c", f"exit 3 # {HARM}"])
    async with open_web_ui(api) as tab:
        await paste(tab, "lost", "services: {web: {image: busybox, colour: red}}")
        await tab.until_in(".outcome", "compose.yaml", without="shoald-stack-")
        await tab.reload()
        assert tab.questions == ["beforeunload"]
        await tab.until(f"({TEXT})?.includes('colour') && document.querySelector('form.stack input').value === 'lost'")
        await paste(tab, "lost", "services: {web: {build: .}}")
        await tab.until_in(".outcome", "run shoal deploy in the project's directory", without="--no-build")

        await paste(tab, "lost", crashing)
        await tab.click("dialog button", "Deploy")
        await tab.until_in(".outcome", "The deployment did not succeed")
        await tab.click(".outcome a", "Open the stack lost")
        await tab.until_in(".stackpage", "Revision 1")
    async with open_web_ui(api) as tab:  # another browser, so the swarm has the file
        await tab.go("stack/lost/settings")
        await tab.until_text("The deployment of this file did not succeed")
        assert await tab.run(TEXT) == crashing
        assert (await deploy_again(tab, file_of(["web"]))).startswith("Deployed.")
        await tab.click(".outcome button", "Dismiss")
        assert "did not succeed" in await deploy_again(tab, crashing)
        await tab.reload()
        await tab.click("button", "Show the last one that did")
        assert (await tab.run(TEXT), tab.questions) == (file_of(["web"]), [])
    api.ok("DELETE", "/services/lost_web")


@pytest.mark.usefixtures("compose")
async def test_a_rollback_after_a_change_by_hand_undoes_only_that_change(api):
    async def change_image():
        await tab.go(f"service/{api.ok('GET', '/services/hand_web')['ID']}")
        await tab.until("document.querySelector('input[type=text]')?.value.startsWith('busybox')")
        await tab.fill("input[type=text]", "busybox:1.35")
        await tab.press("Enter")
        await tab.click("dialog button", "Update")
        await tab.until_in("section[aria-label=About] dd", "busybox:1.35")

    def assert_second_release():
        assert not container_of(api, "hand_web")["Image"].startswith("busybox:1.35")
        assert [container_of(api, f"hand_{name}")["Env"] for name in ("db", "web")] == [["RELEASE=2"]] * 2

    async with open_web_ui(api) as tab:
        await deploy_new(tab, "hand", file_of(["db", "web"]))
        await tab.click(".tabs a", "Settings")
        await tab.click(".outcome button", "Dismiss")
        await deploy_again(tab, file_of(["db", "web"], 2))

        await change_image()
        change_service(api, "hand_web", replicas=2)
        await tab.click("button", "Roll back")
        await tab.until_in("dialog", "hand_web", without="RELEASE")
        await tab.click("dialog button", "Roll back")
        await tab.until_in(".outcome", "hand is back at revision 2")
        await tab.click(".outcome button", "Dismiss")
        assert_second_release()
        assert api.ok("GET", "/services/hand_web")["Spec"]["Mode"] == {"Replicated": {"Replicas": 2}}

        await change_image()
        await tab.go("stack/hand/deployments")
        await tab.click("button", "Roll back")
        await tab.until_in("dialog", "hand_web", without="hand_db")
        await tab.click("dialog button", "Roll back")
        await tab.until_in(".outcome", "hand is back at revision")
        assert_second_release()

        change_service(api, "hand_web", replicas=1, restarts=1)  # a rollback keeps both, so it undoes the release
        await tab.go(f"service/{api.ok('GET', '/services/hand_web')['ID']}")
        await tab.click("button:enabled", "Roll back")
        await tab.until_in("dialog", "RELEASE")
        await tab.press("Escape")


@pytest.mark.usefixtures("compose")
async def test_a_change_by_hand_to_the_first_revision_can_be_rolled_back(api):
    async with open_web_ui(api) as tab:
        await deploy_new(tab, "first", file_of(["web"]))
        change_service(api, "first_web", image="busybox:1.35")
        await tab.go("stack/first/deployments")
        await tab.click("section[aria-label=Deployments] button", "Roll back")
        await tab.until_in("dialog", "busybox:1.35")
        await tab.press("Escape")

        await tab.go("payloads")
        await tab.until_in("table", "the stack first, as its Compose file", without="Remove")
    api.ok("DELETE", "/services/first_web")


@pytest.mark.usefixtures("compose")
async def test_a_corrected_file_replaces_the_draft_of_a_failed_one(api):
    async with open_web_ui(api) as tab:
        await paste(tab, "typo", file_of(["web"]))
        await tab.until_in("dialog", "Deploy typo")
        other = create_service(api, "typo_web", "true", Mode={"Replicated": {"Replicas": 0}})  # it takes the name
        await tab.click("dialog button", "Deploy")
        await tab.until_in(".outcome", "The deployment did not succeed")
        api.ok("DELETE", f"/services/{other}")
        await deploy_new(tab, "typo", file_of(["web"], 2))
        await tab.click(".tabs a", "Settings")
        await tab.until_text("The file that was last deployed")
        assert await tab.run(TEXT) == file_of(["web"], 2)
    api.ok("DELETE", "/services/typo_web")


@pytest.mark.usefixtures("compose")
async def test_a_stopped_stack_is_started_with_a_corrected_file(api, tmp_path):
    def list_releases():
        tasks = api.ok("GET", "/tasks", filters=json.dumps({"service": ["fix_web"]}))
        return sorted(task["Spec"]["ContainerSpec"]["Env"][0] for task in tasks)

    project = Project(api, tmp_path)
    project.write({"compose.yaml": file_of(["web"], 2)})
    async with open_web_ui(api) as tab:
        await deploy_new(tab, "fix", file_of(["web"]))
        project.command("stop", "fix", "--yes")
        assert "because fix is stopped" in project.deploy("fix", status=1)
        await tab.go(f"service/{api.ok('GET', '/services/fix_web')['ID']}")
        await tab.until("document.querySelector('input[type=number]')?.value === '1'")
        await tab.fill("input[type=number]", "2")
        await tab.press("Enter")
        await tab.until_text("Saved. fix_web is stopped, and gets the change when it is started.")

        await tab.go("stack/fix/settings")
        await tab.until_text("This stack is stopped, so it takes no deployment")
        await tab.fill("textarea", file_of(["web"], 2))
        await tab.click("button", "Start with this file")
        await tab.until_in("dialog", "RELEASE")
        await tab.click("dialog button", "Start")
        await tab.until_in(".outcome", "Started with this file.")
        assert await tab.run(BELOW_HEADER)
        assert "RELEASE=2" in list_releases()
        assert list_releases().count("RELEASE=1") <= 1, "the former version has not run again"
        project.command("stop", "fix", "--yes")
        await tab.until_in(".stackpage", "Stopped", without="Started with")
    api.ok("DELETE", "/services/fix_web")


@pytest.mark.usefixtures("compose")
async def test_the_form_tells_the_truth_after_a_reload_a_refusal_and_a_rollback(api):
    slow = {"update_config": {"monitor": "5s", "failure_action": "rollback"}}
    async with open_web_ui(api) as tab:
        await deploy_new(tab, "true", file_of(["web"]))
        await tab.click(".tabs a", "Settings")
        await tab.until(TEXT)
        await tab.fill("textarea", live := file_of(["web"], 2, deploy=slow))
        await tab.click("button", "Deploy")
        await tab.click("dialog button", "Deploy")
        await tab.until_text("is deploying this stack")
        await tab.reload()
        await tab.until_in("form.stack", "This file is being deployed")
        await tab.until("!document.querySelector('form.stack div.note')", DEADLINE_S)

        await tab.fill("textarea", file_of(["web"], 3))
        await tab.click("button", "Deploy")
        await tab.until_in("dialog", "RELEASE")
        change_service(api, "true_web", restarts=1)  # only the command notices this
        await tab.click("dialog button", "Deploy")
        await tab.until_in(".outcome", "no longer the one that you confirmed")
    async with open_web_ui(api) as tab:
        await tab.go("stack/true/settings")
        assert await tab.until(TEXT) == live
        assert "did not succeed" in await deploy_again(tab, file_of(["web"], 4, command=["false"], deploy=slow))
        await tab.click(".tabs a", "Overview")
        await tab.until_in("section[aria-label=Services]", "rolled back")
        await tab.until_in("div.note.row", "Revision 3", without="Roll back")
    api.ok("DELETE", "/services/true_web")


@pytest.mark.usefixtures("compose")
async def test_a_secret_that_a_rollback_needs_is_not_unused(api, tmp_path):
    project = Project(api, tmp_path)
    file = json.loads(file_of(["web"], secrets=["key"])) | {"secrets": {"key": {"file": "key"}}}
    async with open_web_ui(api) as tab:
        await tab.go("payloads")
        for value in ("one", "two", "three"):
            project.write({"compose.yaml": json.dumps(file), "key": value})
            project.deploy("keys", "--yes")
        await tab.until("document.body.innerText.match(/the stack keys, for a rollback/g)?.length === 2")
    api.ok("DELETE", "/services/keys_web")


async def test_a_draft_is_shown_when_the_session_has_ended(api):
    async with open_web_ui(api) as tab:
        await tab.go("stack")
        await tab.fill("textarea", HARM)
        await tab.call("Network.clearBrowserCookies")
        await tab.reload()
        await tab.until_text("Cannot open the web UI")
        assert await tab.run(TEXT) == HARM


@pytest.mark.usefixtures("compose")
async def test_a_stack_is_stopped_and_started_with_the_keyboard(api):
    def count_containers():
        return sum(each["Names"][0].startswith("/nap_") for each in api.ok("GET", "/containers/json"))

    async with open_web_ui(api) as tab:
        await deploy_new(tab, "nap", file_of(["db", "web"], ports=["80"]))
        await tab.tab_to("Stop…")
        await tab.press("Enter")
        await tab.until_in("dialog", "stop nap_db: 1 running task ends")
        await tab.press("Escape")
        await tab.until("document.activeElement.innerText === 'Stop…'")
        assert count_containers() == 2
        await tab.press("Enter")
        await tab.until_in("dialog", "stop nap_web")
        await tab.tab_to("Stop")
        await tab.press("Enter")
        await tab.until_in(".outcome", "Stopped.")
        await tab.until_in(".verdict.gone", "Stopped")
        await tab.until_in("section[aria-label=Addresses]", "stopped", without="no task runs")
        assert count_containers() == 0
        await tab.go(f"service/{api.ok('GET', '/services/nap_db')['ID']}")
        await tab.until_in(".verdict.gone", "Stopped")
        await tab.go("")
        await tab.until_in(".stacks li.gone[data-key=nap]", "Stopped")
        assert "nap_" not in await tab.run("document.querySelector('.health').innerText")

        await tab.go("stack/nap")
        await tab.until_text("2 stopped")
        await tab.tab_to("Start")
        await tab.press("Enter")
        assert await tab.run("document.activeElement.id") == "content"
        await tab.until_in(".outcome", "Started.")
        await tab.until_in(".verdict.good", "2 of 2 tasks running")
        assert count_containers() == 2


@pytest.mark.usefixtures("compose")
@pytest.mark.parametrize("is_canary", [True, False])
async def test_a_rejected_version_is_neither_live_nor_offered(api, is_canary):
    stack = "canary" if is_canary else "undone"
    deploy = {"replicas": 2, "update_config": {"monitor": "1s"}, "labels": {"shoal.canary": "1"} if is_canary else {}}
    async with open_web_ui(api) as tab:
        await deploy_new(tab, stack, file_of(["web"], 2, deploy=deploy))
        await tab.click(".tabs a", "Settings")
        await tab.click(".outcome button", "Dismiss")
        await deploy_again(tab, file_of(["web"], 3, deploy=deploy))
        await tab.click(".outcome button", "Dismiss")
        if is_canary:
            await tab.go(f"service/{api.ok('GET', f'/services/{stack}_web')['ID']}")
            await tab.until_text("canary waiting for promotion")
            await tab.click("button:enabled", "Roll back")
            await tab.click("dialog button", "Roll back")
            await tab.until("!document.body.innerText.includes('canary waiting')")
        else:
            roll_back_service(api, f"{stack}_web")
        await tab.go(f"stack/{stack}")
        await tab.until_in("section[aria-label=Live]", "web of revision 2")
        assert await tab.run("document.querySelector('section[aria-label=Live] a').innerText") == "revision 1"
        await tab.until_in("section[aria-label=Services]", "rolled back")
        await tab.click(".tabs a", "Deployments")
        await tab.click("section[aria-label=Deployments] button", "Roll back")
        await tab.until_in(".outcome", "Nothing would change.")
    assert container_of(api, f"{stack}_web")["Env"] == ["RELEASE=2"]
    api.ok("DELETE", f"/services/{stack}_web")


@pytest.mark.usefixtures("compose")
async def test_a_detached_deployment_that_the_swarm_has_rolled_back_is_not_offered(api, tmp_path):
    project = Project(api, tmp_path)
    project.write({"compose.yaml": file_of(["web"])})
    project.deploy("alone")
    project.write({"compose.yaml": file_of(["web"], 2, command=["false"])})
    project.deploy("alone", "--detach")
    async with open_web_ui(api) as tab:
        await tab.go("stack/alone")
        await tab.until_in("section[aria-label=Services]", "rolled back")
        await tab.until_in("section[aria-label=Live]", "web of revision 2")
        await tab.click(".tabs a", "Deployments")
        await tab.click("section[aria-label=Deployments] button", "Roll back")
        await tab.until_in(".outcome", "Nothing would change.")
    api.ok("DELETE", "/services/alone_web")


@pytest.mark.usefixtures("compose")
async def test_a_waiting_deployment_shows_its_reason_and_a_way_out(api):
    never_healthy = {"test": ["CMD", "false"], "interval": "1s", "start_period": "9m"}
    async with open_web_ui(api) as tab:
        await deploy_new(tab, "wait", file_of(["web"]))
        await tab.click(".tabs a", "Settings")
        await tab.until(TEXT)
        await tab.fill("textarea", file_of(["web"], 2, healthcheck=never_healthy))
        await tab.click("button", "Deploy")
        await tab.click("dialog button", "Deploy")
        await tab.until_in("div.note.busy", "To give up this update, run docker service rollback wait_web")
        await tab.until_in("div.note.busy", "health")
        await tab.click(".tabs a", "Overview")
        await tab.until_in("section[aria-label=Problems]", "health")
        roll_back_service(api, "wait_web")
        await tab.until_in(".outcome", "The deployment did not succeed")
    assert container_of(api, "wait_web")["Env"] == ["RELEASE=1"]
    api.ok("DELETE", "/services/wait_web")


@pytest.mark.usefixtures("compose")
@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        ({"image": "busybox:${VER}"}, "Write each value into the file"),
        ({"environment": {"V": "${VER}"}}, "Write each value into the file"),
        ({"environment": {"V": "${VER:?}"}}, "Write each value into the file"),
        ({"env_file": ".env"}, "Write the variables under environment"),
    ],
)
async def test_a_file_without_its_variables_gets_advice_for_the_page(api, settings, advice):
    async with contextlib.AsyncExitStack() as cleanup:
        client = AsyncClient(str(api.path))
        cleanup.push_async_callback(client.close)
        stacks = Stacks(str(api.path), client)
        cleanup.push_async_callback(stacks.close)
        with pytest.raises(InvalidArgument, match=f"{advice}.*run shoal deploy") as refusal:
            await stacks.plan("unset", StackFile(file=file_of(["web"], **settings)))
    assert not [word for word in ("--env-file", "--allow-unset", "stat ") if word in refusal.value.message]


@pytest.mark.usefixtures("compose")
async def test_the_volume_of_a_removed_stack_has_its_commands(api):
    file = json.loads(file_of(["db"], volumes=["data:/data"])) | {"volumes": {"data": {}}}
    async with open_web_ui(api) as tab:
        await deploy_new(tab, "kept", json.dumps(file))
        await tab.until_in("section[aria-label=Data]", "kept_data", without="shoal volume rm")
        await tab.click(".tabs a", "Settings")
        await tab.click("button", "Remove")
        await tab.click("dialog button", "Remove")
        await tab.until("!location.hash.includes('settings')")
        await tab.go("volumes")
        await tab.until_text("its snapshots stay: shoal volume backups kept_db lists them")
        await tab.until_text("shoal volume rm kept_data --node ")
