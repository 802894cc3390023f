"""The page of a stack that `shoal deploy` has deployed, in a browser."""

import asyncio
import hashlib
import json
import os
from collections.abc import AsyncIterator, Iterator

import pytest

from api.client.aio import AsyncClient
from api.errors import InvalidArgument, ShoalError
from api.types.labels import STACK_LABEL
from daemon.ui.stacks import StackFile, Stacks
from tests.browser import Browser, serve_web_ui
from tests.integration.shoald import Api, running
from tests.support.deploy import Project, docker_with_compose

pytestmark = pytest.mark.root
HARM = "<img src=x onerror=window.harmed=1>"
SHOP = f"""
services:
  web:
    image: busybox
    init: true
    restart: always
    command: [sh, -c, "if [ $$RELEASE = bad ]; then echo 'panic: {HARM}'; exit 3; fi; echo serving; sleep 1d"]
    environment: {{RELEASE: good, PASSWORD: first-value}}
    deploy:
      update_config: {{failure_action: pause, monitor: 3s}}
  db:
    image: busybox
    init: true
    restart: always
    command: [sh, -c, "echo 'ready for queries (3+4)'; touch /data/live; tail -f /data/live"]
    volumes: ["data:/data"]
  report:
    image: busybox
    command: ["true"]
    restart: "no"
    deploy:
      labels: {{shoal.schedule: "0 3 29 2 *"}}
volumes:
  data:
"""
VISIBILITY = """Object.defineProperty(document, "hidden", { value: %s, configurable: true });
performance.clearResourceTimings();
document.dispatchEvent(new Event("visibilitychange"))"""
FEED_ENDED = "performance.getEntriesByType('resource').some((each) => each.name.endsWith('/feed'))"
LONG_CELLS = """{
  const row = document.querySelector("table.services tbody tr:last-child");
  row.querySelector("td a").textContent = "shop-staging_worker";
  row.querySelector(".ports").append(document.createElement("a"));
  row.querySelector(".ports a").textContent = "www.staging.shop.example.com/admin";
  row.querySelector(".badge").textContent = "The update failed, and was rolled back";
  row.querySelector(".why").textContent = `update paused due to failure or early termination of task ${"0".repeat(25)}`;
}"""
TABLE_FITS = """const table = document.querySelector("table.services");
table.offsetWidth <= table.parentElement.clientWidth"""
WORDS_STAY_WHOLE = """{
  const data = document.querySelector("section[aria-label=Data]");
  data.querySelector("tbody td:last-child").textContent = "a long status ".repeat(40);
  [...data.querySelectorAll("a")].find((link) => link.innerText === "shop_db.1").getClientRects().length === 1;
}"""
BLOG = """
services:
  web:
    image: busybox
    init: true
    restart: always
    command: [sleep, 1d]
    environment: {RELEASE: "%d"}
    volumes: ["data:/data"]
    configs: [settings]
    deploy:
      update_config: {monitor: 1s}
volumes:
  data:
configs:
  settings: {content: text}
"""


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running() as found:
        api = found.at("1.44")
        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield api


def revisions(api: Api) -> list[tuple[str, int]]:
    return [
        (revision["Result"], revision["RollbackTo"])
        for revision in api.ok("GET", "/swarm/stacks/shop/revisions")["Revisions"]
    ]


async def test_a_broken_deployment_is_found_read_and_rolled_back(api: Api, tmp_path) -> None:
    project = Project(api, tmp_path)
    project.write({"compose.yaml": SHOP})
    project.deploy("shop")
    project.replace("compose.yaml", "RELEASE: good, PASSWORD: first-value", "RELEASE: bad, PASSWORD: second-value")
    project.replace("compose.yaml", "monitor: 3s", "monitor: 4s")
    project.deploy("shop", status=1)

    async with Browser() as browser:
        with serve_web_ui(api.path, "--reader") as link:
            tab = await browser.open(link)
            await tab.click(".stacks a", "shop")
            await tab.click(".tabs a", "Deployments")
            await tab.click("summary", "Changes: web")
            await tab.until_in(".revisions details", "deploy.update_config.monitor", without="environment.")
            buttons = await tab.run("[...document.querySelectorAll('main button')].map((each) => each.innerText)")
            assert not [text for text in buttons if text.startswith(("Roll back", "Return", "Back up", "Remove"))]
            assert "Settings" not in await tab.run("document.querySelector('.tabs').innerText")
            assert not tab.complaints

        with serve_web_ui(api.path) as link:
            tab = await browser.open(link)
            await tab.resize(1280, 900)
            # The row names the paused update as its reason only until the crash loop is detected.
            await tab.until_in("table.services", "exits with code 3")
            await tab.until_in("table.services", "update paused at")
            assert await tab.run(f"{{ {LONG_CELLS}; {TABLE_FITS} }}")
            await tab.click(".stacks li.bad a", "shop")
            await tab.until_in("section[aria-label=Problems]", "shop_web")
            await tab.until_in("section[aria-label=Data]", "shop_data")
            await tab.until_in("section[aria-label=Jobs]", "29 Feb")
            assert await tab.run(WORDS_STAY_WHOLE)

            await tab.click("a", "Read the logs")
            await tab.until_in(".log", f"panic: {HARM}")
            await tab.until_in(".log", "ready for queries")
            project.command("exec", "shop_db", "--", "sh", "-c", "echo a new line >>/data/live")
            await tab.until_in(".log", "a new line")
            await tab.run(VISIBILITY % "true")
            await tab.until(FEED_ENDED)
            project.command("exec", "shop_db", "--", "sh", "-c", "echo while hidden >>/data/live")
            await tab.run(VISIBILITY % "false")
            await tab.until_in(".log", "while hidden", without="removed")
            await tab.fill("input[type=search]", "QUERIES (3+")
            await tab.press("Enter")  # empties the pane, so the line has to come from the node's search
            await tab.until_in(".log", "ready for queries", without="panic")
            await tab.run("location.hash = '#/stack/shop'")
            await tab.click("a[aria-label='Logs of shop_db']")
            await tab.until_in(".log", "ready for queries", without="panic")

            await tab.click(".tabs a", "Settings")
            await tab.until_text("The swarm has no Compose file of this stack")
            assert not await tab.run("document.querySelector('textarea').offsetParent")

            await tab.click(".tabs a", "Deployments")
            await tab.click("summary", "Changes: web")
            await tab.until_in(".revisions details", "environment.PASSWORD: changed", without="-value")
            await tab.run(f"location.hash = '#/service/{api.ok('GET', '/services/shop_web')['ID']}'")
            await tab.until_text("Replace all tasks")
            await tab.click("button:enabled", "Roll back")  # a service's button leads to the rollback of its stack
            await tab.until_in("dialog", "environment.RELEASE: changed")
            assert revisions(api) == [("succeeded", 0), ("failed", 0)]
            await tab.click("dialog button", "Roll back")
            await tab.until_in(".outcome", "shop is back at revision 1")
            await tab.until_in(".verdict", "2 of 2 tasks running")
            assert revisions(api) == [("succeeded", 0), ("failed", 0), ("succeeded", 1)]
            assert "RELEASE=good" in api.ok("GET", "/services/shop_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
            assert (await tab.run("window.harmed"), tab.complaints) == (None, [])

            await tab.click("button", "Roll back")  # the command's own refusal
            await tab.until_in(".outcome", "shop is back at revision 1, and has no earlier release")


@pytest.fixture
async def stacks(api: Api, monkeypatch) -> AsyncIterator[Stacks]:
    with docker_with_compose() as directory:
        monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
        client = AsyncClient(str(api.path))
        made = Stacks(str(api.path), client)
        yield made
        await made.close()
        await client.close()


async def test_only_the_confirmed_plan_is_carried_out(api: Api, stacks: Stacks) -> None:
    def variables() -> list[str]:
        return list(api.ok("GET", "/services/blog_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"])

    first, second, third = (StackFile(file=BLOG % release) for release in (1, 2, 3))
    await stacks.deploy("blog", first, "ann", (await stacks.plan("blog", first)).digest)
    await stacks.deploy("blog", second, "ann")  # a program need not ask for a plan
    deployment, rollback = await stacks.plan("blog", third), await stacks.plan_rollback("blog", 0)

    task = {"ContainerSpec": {"Image": "busybox"}}
    added = {"Name": "blog_added", "Labels": {STACK_LABEL: "blog"}, "Mode": {"Replicated": {"Replicas": 0}}}
    api.ok("POST", "/services/create", added | {"TaskTemplate": task})
    with pytest.raises(InvalidArgument, match="no longer the one that you confirmed"):
        await stacks.deploy("blog", third, "ann", deployment.digest)
    with pytest.raises(InvalidArgument, match="no longer the one that you confirmed"):
        await stacks.roll_back("blog", 0, rollback.digest, "ann")
    assert variables() == ["RELEASE=2"]
    api.ok("DELETE", "/services/blog_added")  # it still exists, and without it the plan is valid again
    await stacks.deploy("blog", third, "ann", deployment.digest)

    rollback = await stacks.plan_rollback("blog", 0)
    both = (stacks.roll_back("blog", 0, rollback.digest, user) for user in ("ann", "bob"))
    results = await asyncio.gather(*both, return_exceptions=True)
    assert sum(isinstance(result, ShoalError) for result in results) == 1, results
    assert variables() == ["RELEASE=2"]

    deployment, service = await stacks.plan("blog", third), api.ok("GET", "/services/blog_web")
    service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["RELEASE=fixed"]  # the plan's lines stay the same
    api.ok("POST", "/services/blog_web/update", service["Spec"], version=service["Version"]["Index"])
    with pytest.raises(InvalidArgument, match="no longer the one that you confirmed"):
        await stacks.deploy("blog", third, "ann", deployment.digest)

    stop, removal = await stacks.plan_stop("blog"), await stacks.plan_removal("blog")
    api.ok("POST", "/services/create", added | {"TaskTemplate": task})
    with pytest.raises(InvalidArgument, match="no longer the one that you confirmed"):
        await stacks.stop("blog", "ann", stop.services)
    with pytest.raises(InvalidArgument, match="no longer the one that you confirmed"):
        await stacks.remove("blog", "ann", removal.services)
    assert variables() == ["RELEASE=fixed"]
    await stacks.remove("blog", "ann", (await stacks.plan_removal("blog")).services)
    assert "blog_web" not in [service["Spec"]["Name"] for service in api.ok("GET", "/services")]
    await stacks.remove("blog", "ann")  # an absent stack is no error


async def test_a_failure_to_store_the_file_says_that_the_stack_is_deployed(api: Api, stacks: Stacks) -> None:
    text = "services: {web: {image: busybox, deploy: {replicas: 0}}}"
    taken = f"lone_compose-{hashlib.sha256(text.encode()).hexdigest()[:12]}"
    api.ok("POST", "/configs/create", {"Name": taken, "Data": "eA=="})
    with pytest.raises(ShoalError, match="stack is deployed, but its compose file could not be stored"):
        await stacks.deploy("lone", StackFile(file=text))
    api.ok("DELETE", "/services/lone_web")


async def test_the_page_explains_a_failure_and_offers_the_rollback_for_a_problem(api: Api, tmp_path) -> None:
    web = {"image": "busybox", "init": True, "restart": "always", "command": ["sleep", "1d"]}
    web["deploy"] = {"update_config": {"failure_action": "continue", "monitor": "1s"}}
    project = Project(api, tmp_path)
    project.write({"compose.yaml": json.dumps({"services": {"web": web}})})
    project.deploy("notes")
    path = "/swarm/stacks/notes"
    failure = {"Reason": ["notes_job: failed"], "Log": [f"panic: {HARM}"], "NotDeployed": ["notes_web"]}
    spec = api.ok("GET", "/services/notes_web")["Spec"]
    spec["Labels"]["note"] = "planned"
    api.ok("POST", f"{path}/lock", {"Token": "t", "Holder": "ci"})
    api.ok("POST", f"{path}/revisions", {"Token": "t", "Data": {}, "Services": [spec]})
    api.ok("POST", f"{path}/result", {"Token": "t", "Result": "failed", "Failure": failure})
    api.ok("DELETE", f"{path}/lock", token="t")

    async with Browser() as browser:
        with serve_web_ui(api.path) as link:
            tab = await browser.open(link)
            await tab.click(".stacks a", "notes")
            await tab.until_in(".failure", "notes_job: failed")
            await tab.until_in(".failure", f"panic: {HARM}")
            await tab.click(".tabs a", "Deployments")
            await tab.until_in(".revisions .failure", "Not deployed: notes_web")
            await tab.click("summary", "Changes: none")
            await tab.until_in(".revisions details", "No setting has changed", without="Updated")

            await tab.click(".tabs a", "Overview")
            project.write({"compose.yaml": json.dumps({"services": {"web": web | {"command": ["false"]}}})})
            project.deploy("notes", "--detach")
            await tab.until_in(".stackpage", "A problem began with revision 3", without="panic")
            await tab.until_in("section[aria-label=Problems]", "shoal rollback notes")
            await tab.click("button", "Roll back")
            await tab.click("dialog button", "Roll back")
            await tab.until_in(".outcome", "notes is back at revision 1")
            await tab.until_in(".stackpage", "1 of 1 task running", without="A problem began")
            assert (await tab.run("window.harmed"), tab.complaints) == (None, [])
