"""The web UI during an incident: alerts, runs, who changed what, and long errors on small screens."""

import pytest

from tests.browser import Browser, serve_web_ui
from tests.integration.shoald import running

pytestmark = pytest.mark.root
LONG = "/missing/" + "x" * 240
FITS = """[document.documentElement.scrollWidth - document.documentElement.clientWidth,
  ...[...document.querySelectorAll('section')].map((section) => section.scrollWidth - section.clientWidth)]"""


@pytest.fixture(scope="module")
def api():
    with running() as found:
        api = found.at("1.44")
        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        api.run("image", "true")
        api.ok("POST", "/swarm/alerts/receivers/ops", {"Url": "http://127.0.0.1:1/hook"})
        api.ok("POST", "/swarm/alerts/settings", {"DelaySeconds": 1})
        image = api.ok("GET", "/containers/image/json")["Config"]["Image"]
        mounts = [{"Type": "bind", "Source": LONG, "Target": "/data"}]
        broken = {"ContainerSpec": {"Image": image, "Mounts": mounts}, "RestartPolicy": {"Condition": "none"}}
        labels = {"com.docker.stack.namespace": "shop"}
        api.ok("POST", "/services/create", {"Name": "shop_web", "TaskTemplate": broken, "Labels": labels})
        job = {"ContainerSpec": {"Image": image, "Command": ["sh", "-c", "echo out; echo err >&2"]}}
        schedule = {"shoal.schedule": "@every 10s"}
        body = {"Name": "tick", "TaskTemplate": job, "Mode": {"ReplicatedJob": {}}, "Labels": schedule}
        api.ok("POST", "/services/create", body)
        yield api


async def test_a_fault_is_silenced_and_a_failing_receiver_is_shown(api):
    async with Browser() as browser:
        with serve_web_ui(api.path) as link:
            tab = await browser.open(link, width=390)
            await tab.click("nav a", "Alerts")
            await tab.until_text("failing: cannot reach the server: connection refused")
            await tab.click("button", "Silence for 1 hour")
            await tab.until_text("Silenced missing-tasks/")
            assert await tab.run("!!document.activeElement.closest('section[aria-label=Faults]')")
            (silence,) = api.ok("GET", "/swarm/alerts")["Silences"]
            assert silence["Target"] == "missing-tasks/shop_web"
            await tab.click("button", "End")
            await tab.until_text("Ended the silence of missing-tasks/")
            assert api.ok("GET", "/swarm/alerts")["Silences"] == []
            await tab.fill("form input", "shop")
            await tab.click("form button", "Silence")
            await tab.until_text("Silenced shop until")
            await tab.click("nav a", "History")
            await tab.until("/root \\(ui\\)\\s+(Action )?alerts.silence/.test(document.body.innerText)")
            assert not tab.complaints
    assert [entry["Object"] for entry in api.ok("GET", "/audit", object="shop")["Entries"] if "Stack" in entry] == [
        "shop_web"
    ]


async def test_a_job_lists_its_runs(api):
    async with Browser() as browser:
        with serve_web_ui(api.path) as link:
            tab = await browser.open(link)
            await tab.click("table a", "tick")
            await tab.until("document.querySelector('section[aria-label=Runs]')?.innerText.includes('completed')")
            assert "none of these" not in await tab.run("document.querySelector('section[aria-label=Runs]').innerText")
            await tab.until_text("service.create")
            assert not tab.complaints


@pytest.mark.parametrize("width", [1400, 390])
async def test_a_long_error_widens_no_page(api, width, tmp_path):
    async with Browser() as browser:
        with serve_web_ui(api.path) as link:
            tab = await browser.open(link, width=width)
            await tab.until_text("shop_web is missing")
            (task,) = api.ok("GET", "/tasks", filters='{"service": ["shop_web"]}')
            pages = {
                "": LONG,
                f"service/{task['ServiceID']}": "service.create",
                "service/" + api.ok("GET", "/services/tick")["ID"]: "Last success",
                f"task/{task['ID']}": "Desired state",
                f"node/{task['NodeID']}": LONG,
                "history": "service.create",
                "alerts": "shop_web is missing",
                "stack/shop": "Addresses",
                "stack/shop/logs": "All services",
                "stack/shop/deployments": "No deployments are recorded",
                "stack/shop/settings": "Removal",
                "volumes": "All nodes",
                "payloads": "Secrets and configs",
                "host": "Containers",
            }
            for number, (page, text) in enumerate(pages.items()):
                await tab.run(f"location.hash = '#/{page}'")
                await tab.until_text(text)
                await tab.overview(tmp_path / f"{width}-{number}.png", whole=True)
                assert max(await tab.run(FITS)) <= 0, page


@pytest.fixture(scope="module")
def wide_service(api):
    """Without tasks, so its image need not exist."""
    template = {"ContainerSpec": {"Image": "127.0.0.1:1/a-company/an-image-with-a-long-name:2026-01-31"}}
    ports = [{"TargetPort": 80, "PublishedPort": port} for port in range(38080, 38088)]
    body = {"Name": "a_service_with_a_long_name", "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 0}}}
    api.ok("POST", "/services/create", body | {"EndpointSpec": {"Ports": ports}})
    yield body["Name"]
    api.ok("DELETE", f"/services/{body['Name']}")


async def test_the_table_of_services_fits_beside_the_events_and_on_a_tablet(api, wide_service):
    async with Browser() as browser:
        with serve_web_ui(api.path) as link:
            tab = await browser.open(link)
            await tab.until_text(wide_service)
            await tab.fill("input[type=search]", wide_service)  # the other rows change with time
            await tab.until("document.querySelectorAll('.services tr[data-id]').length === 1")
            for width in (1280, 1180, 900, 660):
                await tab.call(
                    "Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=False
                )
                await tab.until(f"innerWidth === {width}")
                assert max(await tab.run(FITS)) <= 0, width
