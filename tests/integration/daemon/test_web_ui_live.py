"""What a stack's page says is live, and the notes of the overview, in a browser."""

import pytest

from tests.browser import Browser, serve_web_ui
from tests.integration.shoald import running
from tests.support.team import Clone
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]
SUBJECT = "Open the shop <img src=x onerror=window.harmed=1>"
SHOP = """
services:
  uploads-of-the-customers:
    image: busybox
    init: true
    restart: always
    command: [sh, -c, '[ "$$API_KEY" != crash ] && exec sleep 1d']
    environment: {API_KEY: "${API_KEY}"}
    secrets: [token]
    volumes: ["data:/data"]
    deploy:
      update_config: {order: start-first, monitor: 500ms}
      labels: {shoal.share-volumes: "false"}
secrets:
  token: {file: token.txt}
volumes:
  data:
"""
LIVE = "(document.querySelector('section[aria-label=Live]')?.innerText ?? '')"
NOTE = "document.querySelector('table.services .why')"


@pytest.fixture
def ann(tmp_path):
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield Clone(found.at("1.44"), tmp_path, "ann", "shop")


async def test_the_page_says_that_the_services_run_different_commits(ann):
    service = "{image: busybox, init: true, command: [sleep, 1d], deploy: {update_config: {monitor: 100ms}}}"
    text = f"services: {{web: {service}, worker: {service}}}"
    first = ann.commit({"compose.yaml": text}, "First")
    ann.deploy()
    second = ann.commit({"compose.yaml": text.replace("1d", "2d")}, "Second")
    ann.deploy("shop", "web")
    async with Browser() as browser:
        with serve_web_ui(ann.api.path, "--reader") as link:
            tab = await browser.open(link)
            await tab.click(".stacks a", "shop")
            await tab.until(f"{LIVE}.includes('{second} Second (web)')", DEADLINE_S)
            text = await tab.run(LIVE)
            assert "the services run different commits" in text
            assert f"{first} First (worker)" in text
            assert not tab.complaints


async def test_the_page_has_the_commit_its_deployer_and_the_names_of_the_values(ann):
    commit = ann.commit({"compose.yaml": SHOP}, SUBJECT)
    ann.write({".env": "API_KEY=hidden-key\nUNUSED=hidden-too\n", "token.txt": "hidden-token"})
    ann.env("import")
    assert "corrupts a database" in ann.deploy()

    async with Browser() as browser:
        with serve_web_ui(ann.api.path) as link:
            tab = await browser.open(link, width=1300)
            await tab.until(f"Boolean({NOTE})", DEADLINE_S)
            assert await tab.run(f"{NOTE}.closest('td').clientWidth") >= 240
            assert await tab.run("document.documentElement.scrollWidth <= innerWidth")

            await tab.click(".stacks a", "shop")
            await tab.until(f"{LIVE}.includes('.env: API_KEY, UNUSED')", DEADLINE_S)
            text = await tab.run(LIVE)
            assert f"{commit} {SUBJECT}" in text
            assert "ann" in text
            assert "token.txt" in text
            assert "hidden-" not in await tab.run("document.body.innerText")
            assert not await tab.run("window.harmed")

            ann.clone("bob").env("set", "API_KEY=hidden-new")
            await tab.until(f"/Deployed by\\s+ann.*Values changed by\\s+bob/s.test({LIVE})", DEADLINE_S)

            ann.env("unset", "UNUSED")
            shared = ann.commit({"compose.yaml": SHOP.replace('"false"', '"true"')}, "Share the uploads")
            assert "corrupts a database" not in ann.deploy()
            await tab.until(f"{LIVE}.includes('{shared} Share the uploads') && !{LIVE}.includes('UNUSED')", DEADLINE_S)
            await tab.until("!document.body.innerText.includes('corrupts a database')", DEADLINE_S)

            ann.commit({"compose.yaml": SHOP.replace("${API_KEY}", "crash")}, "Break the shop")
            ann.deploy(status=1)
            await tab.until(f"{LIVE}.includes('(failed)')", DEADLINE_S)
            assert f"{shared} Share the uploads" in await tab.run(LIVE)
            assert not tab.complaints

        with serve_web_ui(ann.api.path, "--reader") as link:
            tab = await browser.open(link)
            await tab.click(".stacks a", "shop")
            await tab.until(f"{LIVE}.includes('not shown to readers')", DEADLINE_S)
            assert shared in await tab.run(LIVE)
            assert not tab.complaints
