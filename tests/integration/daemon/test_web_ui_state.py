"""What the pages say of addresses, schedules and data, and when their manager gets no response from the leader."""

import json
import re

import pytest

from api.types.labels import STACK_LABEL
from manager.forward import NO_LEADER
from tests.browser import Browser, serve_web_ui
from tests.integration.shoald import running
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root
# As under overload: the manager still knows a leader, so its feed reports nothing, but no read gets a response.
REFUSE_READS = f"""window.realFetch = fetch;
window.fetch = async (path, options) => (/^.api.(nodes|tasks|swarm.(status|stacks|volumes))/.test(path)
  ? Response.json({json.dumps({"message": NO_LEADER})}, {{ status: 503 }}) : realFetch(path, options))"""
TWO_BADGES = """document.querySelector('.services tr[data-id] td:last-child').innerHTML =
  '<span class="badge">canary waiting for promotion</span><span class="badge">12 restarts</span>'"""


@pytest.fixture(scope="module")
def api():
    with running() as found:
        api = found.at("1.44")
        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        api.ok("DELETE", "/swarm/site")  # otherwise the overview warns that the site has no backup
        api.run("image", "true")
        image = api.ok("GET", "/containers/image/json")["Config"]["Image"]

        def create(name, labels, mode, **container):
            template = {"ContainerSpec": {"Image": image, "Command": ["sleep", "1d"], "Init": True, **container}}
            labels = labels | {STACK_LABEL: name.partition("_")[0]}
            api.ok("POST", "/services/create", {"Name": name, "TaskTemplate": template, "Labels": labels, "Mode": mode})

        route = {"shoal.http.host": "a.test", "shoal.http.port": "80", "shoal.http.tls": "off"}
        one, none = ({"Replicated": {"Replicas": count}} for count in (1, 0))
        create("shop_db", {}, one, Mounts=[{"Type": "volume", "Source": "shop_data", "Target": "/data"}])
        create(
            "shop_tick", {"shoal.schedule": "0 3 29 2 *", "shoal.schedule.zone": "Asia/Tokyo"}, {"ReplicatedJob": {}}
        )
        create("old_web", route | {"shoal.http.allow": "192.0.2.1"}, none)
        create("new_web", route | {"shoal.http.priority": "1"}, one, Command=["httpd", "-f"])
        yield api


@pytest.mark.parametrize("page", ["", "stack/shop"])
async def test_no_page_says_no_problems_while_the_leader_does_not_respond(api, page, tmp_path):
    async with Browser() as browser:
        with serve_web_ui(api.path) as link:
            tab = await browser.open(link, width=1280)
            await tab.until_text("No problems", DEADLINE_S)
            await tab.run(REFUSE_READS)
            await tab.run(f"location.hash = '#/{page}'")
            await tab.until_text("gets no response from a leader")
            await tab.overview(tmp_path / "page.png", whole=True)
            text = await tab.run("document.body.innerText")
            assert "State unknown" in text
            assert not re.search("No problems|rpc error", text)
            assert await tab.run("document.getElementById('link').innerText") == "No leader"

            await tab.run("void (window.fetch = realFetch)")
            await tab.until_text("No problems")
            assert await tab.run("document.getElementById('old').hidden")
            assert not tab.complaints


async def test_the_pages_name_protections_taken_addresses_and_time_zones(api, tmp_path):
    async with Browser() as browser:
        with serve_web_ui(api.path) as link:
            tab = await browser.open(link, width=1280)
            await tab.until_text("a.test served by new_web", DEADLINE_S)
            await tab.until_text("Times are in ")
            assert await tab.run(f"{TWO_BADGES}; document.querySelector('td.image').offsetWidth") >= 100
            await tab.overview(tmp_path / "overview.png", whole=True)

            await tab.run("location.hash = '#/stack/old'")
            await tab.until("/a.test allow\\s+served by new_web/.test(document.body.innerText)")
            await tab.overview(tmp_path / "old.png", whole=True)
            await tab.run("location.hash = '#/stack/new'")
            await tab.until_text("no TLS")
            assert not re.search(
                "served by|allow", await tab.run("document.querySelector('[aria-label=Addresses]').innerText")
            )

            await tab.run("location.hash = '#/stack/shop'")
            await tab.until_text("0 3 29 2 * Asia/Tokyo")
            await tab.until_text("not measured")
            await tab.overview(tmp_path / "shop.png", whole=True)
            assert not tab.complaints
