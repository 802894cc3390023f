"""Chromium visits a Vite app while its version changes, with the HAProxy of Debian 12 and of Debian 13."""

import asyncio
import json
import os
import shutil
import subprocess
from collections.abc import Coroutine, Iterator
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.paths import HTTP_TOOLS, NEWER_HTTP_TOOLS, TOOLS
from tests.browser import Browser, Tab
from tests.e2e.conftest import RUN
from tests.integration.shoald import Api
from tests.support.deploy import Project
from tests.support.https import OUTSIDE, get, wait_served
from tests.support.swarm_cli import containers
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.timed  # a page has three seconds to get its files from the last task of its version

NODES = ("m1", "w1")
URL = "http://shop.test/"
VERSIONS = range(1, 5)
CANARY_VISITS = 20
DOCKERFILE = """\
FROM busybox
COPY dist/ /www/
CMD ["sh", "-c", "trap exit TERM; httpd -h /www; sleep 1d & wait"]
"""


@pytest.fixture(scope="module")
def builds(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Has a directory with Vite's output for each version."""
    source = shutil.copytree(Path(__file__).with_name("vite"), tmp_path_factory.mktemp("vite") / "app")
    node, npm = TOOLS / "node/bin/node", TOOLS / "node/lib/node_modules/npm/bin/npm-cli.js"
    subprocess.run([node, npm, "ci", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=source, check=True)
    for version in VERSIONS:
        command = [node, "node_modules/vite/bin/vite.js", "build", "--outDir", f"v{version}"]
        subprocess.run(command, cwd=source, env=os.environ | {"VITE_VERSION": str(version)}, check=True)
    return source


@pytest.fixture(params=[HTTP_TOOLS, NEWER_HTTP_TOOLS], ids=["debian12", "debian13"])
def lab(request: pytest.FixtureRequest) -> Iterator[Lab]:
    with running(f"{RUN}-static", managers=1, workers=1) as lab:
        for node in NODES:
            lab.stop(node)
            lab.start(node, env={"PATH": f"{request.param}:{lab.environment()['PATH']}"})
        swarm.form(lab)
        yield lab
        processes = lab.run("w1", "sh", "-c", "cat /proc/[0-9]*/cmdline").stdout
        assert f"/{request.param.parent.name}/" in processes, "the proxy was that of the parameter"


class Site:
    def __init__(self, lab: Lab, builds: Path, directory: Path) -> None:
        self.lab, self.builds = lab, builds
        self.project = Project(Api(lab.socket("m1")), directory)

    def deploy(self, version: int, replicas: int, *flags: str, node: str = "", **labels: str) -> None:
        route = {"http.host": "shop.test", "http.port": "80", "http.tls": "off"}
        deploy = {
            "replicas": replicas,
            "labels": {f"shoal.{name}": value for name, value in (route | labels).items()},
            "placement": {"constraints": [f"node.hostname=={node}"] if node else []},
        }
        services = {"web": {"build": ".", "restart": "always", "deploy": deploy}}
        self.project.write({"compose.yaml": json.dumps({"services": services}), "Dockerfile": DOCKERFILE})
        shutil.rmtree(self.project.directory / "dist", ignore_errors=True)
        shutil.copytree(self.builds / f"v{version}", self.project.directory / "dist")
        self.project.deploy("shop", *flags)

    def wait_for_tasks(self, count: int) -> None:
        """Until the old ones have stopped."""
        until(lambda: sum(map(len, containers(self.lab, "shop_web", NODES).values())) == count, what=f"{count} tasks")

    def browser(self) -> Browser:
        return Browser(beside=self.lab.host(OUTSIDE).init.pid, hosts={"shop.test": self.lab.host("w1").address})


async def load(tab: Tab) -> int:
    """Loads the page without the browser's cache, and returns its version."""
    await tab.call("Network.enable")
    await tab.call("Network.setCacheDisabled", cacheDisabled=True)
    await tab.run("window.isLeft = true")
    await tab.call("Page.navigate", url=URL)
    await tab.until("!window.isLeft && document.readyState === 'complete'", DEADLINE_S)
    assert tab.complaints == []
    assert await tab.run("getComputedStyle(document.querySelector('h1')).color") == "rgb(0, 128, 128)"
    return int((await tab.run("document.querySelector('h1').textContent")).removeprefix("page "))


async def visit(tab: Tab) -> int:
    version = await load(tab)
    assert await tab.run("openCart()") == f"cart {version}"
    return version


async def visit_during(tab: Tab, change: Coroutine[None, None, None]) -> set[int]:
    """Returns the versions of the pages."""
    async with asyncio.TaskGroup() as group:
        versions, changing = [await visit(tab)], group.create_task(change)
        while not changing.done():
            versions.append(await visit(tab))
    return {*versions, await visit(tab)}


async def test_no_request_of_a_browser_fails_while_the_version_changes(lab: Lab, builds: Path, tmp_path: Path) -> None:
    """Without `shoal.assets`, which would hide a failure of the proxy."""
    site = Site(lab, builds, tmp_path)

    def update(version: int, replicas: int) -> None:
        site.deploy(version, replicas)
        site.wait_for_tasks(replicas)

    def roll_back() -> None:
        site.project.command("rollback", "shop")
        site.wait_for_tasks(4)

    def promote() -> None:
        site.project.command("promote", "shop_web")
        state = ("service", "inspect", "--format={{.UpdateStatus.State}}", "shop_web")
        until(lambda: site.project.docker(*state).strip() == "completed", what="the update", interval_s=0.5)
        site.wait_for_tasks(4)

    await asyncio.to_thread(update, 1, 2)
    await asyncio.to_thread(wait_served, lab, "w1", "shop.test")
    async with site.browser() as browser:
        tab = await browser.open("about:blank")
        assert await visit_during(tab, asyncio.to_thread(update, 2, 2)) == {1, 2}
        await asyncio.to_thread(update, 2, 4)
        assert await visit_during(tab, asyncio.to_thread(update, 3, 4)) == {2, 3}
        assert await visit_during(tab, asyncio.to_thread(roll_back)) == {2, 3}
        assert await visit(tab) == 2
        await asyncio.to_thread(site.deploy, 2, 4, canary="1")
        versions = await visit_during(tab, asyncio.to_thread(site.deploy, 4, 4, canary="1"))
        assert versions | {await visit(tab) for _ in range(CANARY_VISITS)} == {2, 4}
        assert await visit_during(tab, asyncio.to_thread(promote)) == {2, 4}
        assert await visit(tab) == 4


async def test_an_open_tab_loads_its_chunk_after_an_update(lab: Lab, builds: Path, tmp_path: Path) -> None:
    site = Site(lab, builds, tmp_path)

    def update(version: int, node: str) -> None:
        site.deploy(version, 2, node=node, assets="/www/assets")
        site.wait_for_tasks(2)

    def served_versions() -> list[int]:
        chunks = {version: next((builds / f"v{version}/assets").glob("cart-*.js")).name for version in VERSIONS}
        return [v for v, name in chunks.items() if get(lab, "w1", "shop.test", path=f"/assets/{name}").status == 200]

    await asyncio.to_thread(update, 1, "m1")
    await asyncio.to_thread(wait_served, lab, "w1", "shop.test")
    async with site.browser() as browser:
        tab = await browser.open("about:blank")
        assert await load(tab) == 1
        await asyncio.to_thread(update, 2, "w1")  # which has to fetch both images
        assert await tab.run("openCart()") == "cart 1"
        assert await visit(tab) == 2
    assert await asyncio.to_thread(served_versions) == [1, 2]
    await asyncio.to_thread(update, 3, "w1")
    assert await asyncio.to_thread(served_versions) == [2, 3]
    await asyncio.to_thread(site.project.command, "rollback", "shop")
    await asyncio.to_thread(site.wait_for_tasks, 2)
    assert await asyncio.to_thread(served_versions) == [1, 2]
