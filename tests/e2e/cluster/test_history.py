"""What remains of a service that crashed and was removed."""

import json
import time
from collections.abc import AsyncIterator, Iterator
from subprocess import CompletedProcess
from urllib.parse import quote

import pytest
import pytest_asyncio

from base.clock import parse_time
from lab import swarm as swarms
from lab.lab import Lab, running
from lab.paths import VENV_BIN
from tests.browser import Browser, Tab, serve_web_ui
from tests.e2e.conftest import RUN
from tests.e2e.services import NS, Json, Swarm, spec
from tests.support.waiting import until

HARM = "<img src=x onerror=window.harmed=1>"
CRASH = (
    "n=$(($(cat /runs/n || echo 0) + 1)); echo $n >/runs/n; date +%s >/runs/at$n; "
    f'echo "panic in run $n: {HARM}" >&2; exit 3'
)
CRASHES = 3
PHONE = 390
SERVICE_EVENTS = quote('{"type":["service"]}')


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """`shop_worker` has crashed on w1 more often than the task history holds, and is removed. `stuck` has no node."""
    with running(f"{RUN}-history", managers=2, workers=1) as found:
        swarms.form(found)
        swarm = Swarm(found)
        found.docker("m1", "swarm", "update", "--task-history-limit=1")
        mounts = [{"Type": "volume", "Source": "runs", "Target": "/runs"}]
        container = {"Mounts": mounts, "Labels": {"com.docker.stack.namespace": "shop"}}
        task = {"Placement": {"Constraints": ["node.hostname==w1"]}, "RestartPolicy": {"Delay": NS // 2}}
        swarm.create(spec("shop_worker", "sh", "-c", CRASH, container=container, task=task))
        swarm.create(spec("stuck", task={"Placement": {"Constraints": ["node.hostname==none"]}}))
        route = {"shoal.http.host": "web.test", "shoal.http.port": "80", "shoal.http.tls": "off"}
        route["shoal.port-check"] = "false"  # nothing listens, so that its requests count as errors
        swarm.create(spec("web", "sh", "-c", "echo serving; sleep 1d", Mode={"Global": {}}, Labels=route))

        def runs() -> int:
            return int(found.run("w1", "cat", "/var/lib/shoal/volumes/runs/_data/n").stdout or 0)

        until(lambda: runs() > CRASHES, what="crashes")
        swarm.running("web", 3)
        swarm.remove("shop_worker")
        until(lambda: "shop_worker" not in found.docker("w1", "ps", "-a"), what="no containers")
        yield found


@pytest_asyncio.fixture
async def tab(lab: Lab) -> AsyncIterator[Tab]:
    async with Browser() as browser:
        with serve_web_ui(lab.socket("m2")) as link:
            found = await browser.open(link)
            yield found
            assert await found.run("window.harmed") is None
            assert not found.complaints


def shoal(lab: Lab, *words: str) -> CompletedProcess[str]:
    return lab.run("m2", str(VENV_BIN / "shoal"), *words)


def test_logs_outlive_their_tasks_and_their_service(lab: Lab) -> None:
    done = shoal(lab, "logs", "shop", "--since=1h", "--grep=panic in run [1-3]:")
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == [f"shop_worker.1@w1 | panic in run {n}: {HARM}" for n in (1, 2, 3)]
    assert "panic in run 1" in shoal(lab, "logs", "shop_worker").stdout
    assert "not found" in shoal(lab, "logs", "never").stderr


@pytest.mark.parametrize(
    ("path", "status"),
    [
        *((f"logs/search?{query}", 400) for query in ("", "services=a&grep=(", "task=a&tail=-1", "stack=a&since=x")),
        *((f"timeline?{query}", 400) for query in ("kind=x", "limit=1001", "until=x", "service=%00")),
        ("timeline?service=%ff&since=99999999999", 200),
        ("rates", 400),
        ("rates?service=never", 404),
        ("rates?node=never", 404),
        ("rates?service=shop_worker&node=w1&since=1", 200),
    ],
)
def test_history_endpoints_validate_their_query_parameters(lab: Lab, path: str, status: int) -> None:
    assert Swarm(lab).call("GET", f"/swarm/{path}").status == status


async def test_the_service_page_has_charts_at_once_and_is_not_green_beside_errors(lab: Lab, tab: Tab) -> None:
    def errors() -> bool:
        lab.run("w1", "curl", "-sm2", "-HHost:web.test", f"http://{lab.host('m1').address}/")
        return any(Swarm(lab).get("/swarm/rates?service=web")["ErrorsPerSecond"])

    until(errors, what="a sample with errors")
    assert Swarm(lab).get("/swarm/rates?service=web")["MemoryBytes"][-1] > 0
    await tab.until("document.querySelector('.services a[href=\"http://web.test\"]')?.innerText")
    await tab.click("table a", "web")
    await tab.until_text("100 % of the requests in the last 5 minutes had a status of 5xx")
    assert (
        await tab.run("[...document.querySelectorAll('.charts path')].map((e) => e.getTotalLength() > 0)") == [True] * 4
    )
    assert not await tab.run("!!document.querySelector('.verdict.good')")


async def test_a_canary_is_promoted_and_a_failed_one_is_explained(lab: Lab, tab: Tab) -> None:
    swarm, two = Swarm(lab), {"Mode": {"Replicated": {"Replicas": 2}}, "UpdateConfig": {"Monitor": NS // 10}}
    mounts = [{"Type": "volume", "Source": "app-data", "Target": "/data"}]
    swarm.create(spec("app", container={"Mounts": mounts}, **two))
    swarm.running("app", 2)
    await tab.click("table a", "app")
    await tab.until("document.querySelector('section[aria-label^=Data]')?.innerText.includes('app-data')")
    await tab.click("summary", "Edit labels")
    await tab.fill("textarea", "shoal.canary=1")
    await tab.click("button", "Save labels")
    await tab.click("dialog button", "Update")
    await tab.until_text("changed label shoal.canary")
    await tab.fill("input[type=text]", "busybox:1.35")
    await tab.click("button", "Update")
    await tab.click("dialog button", "Update")
    await tab.until("document.querySelectorAll('section[aria-label=Tasks] .badge').length === 1")
    await tab.click("button", "Promote")
    await tab.click("dialog button", "Promote")
    await tab.until_text("Canary promoted")
    swarm.until(lambda: swarm.update_state("app") == "completed", "app", "the update")
    swarm.update("app", spec("app", "sh", "-c", "echo broken; exit 1", Labels={"shoal.canary": "1"}, **two))
    await tab.until_text("The last update was rolled back automatically")
    assert "never updated" not in await tab.run("document.body.innerText")
    await tab.click(".facts a", "Its log")
    await tab.until("document.querySelector('h1')?.innerText.startsWith('app.')")
    await tab.until("document.querySelector('.log')?.innerText.includes('broken')")
    swarm.remove("app")


async def test_jobs_that_have_ended_are_not_missing_tasks(lab: Lab, tab: Tab) -> None:
    swarm, once = Swarm(lab), {"RestartPolicy": {"Condition": "none"}}
    await tab.until_text("Services")
    for name, command in (("migrate", "true"), ("broken", "false")):
        swarm.create(spec(name, command, task=once))
    for text in ("migrate\tCompleted", "broken\tFailed"):
        await tab.until(
            f"document.querySelector('.services')?.innerText.replace(/\\s+/g, '\\t').includes({json.dumps(text)})"
        )
    assert "migrate" not in await tab.run("document.querySelector('.health').innerText")
    for name in ("migrate", "broken"):
        swarm.remove(name)


def test_the_history_survives_a_restart_of_all_managers(lab: Lab) -> None:
    swarm = Swarm(lab)

    def history() -> tuple[list[Json], bytes]:
        entries = swarm.get("/swarm/timeline?limit=1000")["Entries"]
        events = swarm.docker.http("GET", f"/v1.41/events?since=1&until={until_s}&filters={SERVICE_EVENTS}").body
        return [entry for entry in entries if entry["Name"] in ("shop_worker", "stuck")], events

    def problems() -> list[bool]:
        return [entry["Ongoing"] for entry in swarm.get("/swarm/timeline?service=stuck&kind=problem")["Entries"]]

    until(lambda: problems() == [True], what="a problem")
    until_s = int(time.time())
    swarm.remove("stuck")
    until(lambda: problems() == [False], what="the end of the problem")
    before, rates = history(), swarm.get("/swarm/rates?node=m1")["MemoryBytes"]
    for act in (lab.stop, lab.start):
        for host in ("m1", "m2", "w1"):
            act(host)
    swarms.wait_ready(lab, 3)
    entries, events = after = history()
    assert after == before
    assert any(entry["Ended"] for entry in entries)
    assert {"create", "failed", "remove"} < {entry["Action"] for entry in entries}
    assert b'"name":"shop_worker"' in events
    assert set(rates) <= set(Swarm(lab).get("/swarm/rates?node=m1")["MemoryBytes"])
    assert "shop_worker.1 failed on w1: task: non-zero exit (3)" in shoal(lab, "timeline", "--node=w1", "-n1000").stdout
    assert "service shop_worker removed" in shoal(lab, "timeline", "shop", "-n1000").stdout
    assert "no entries about a service or stack named sho" in shoal(lab, "timeline", "sho").stderr


async def test_the_web_ui_shows_the_first_crash_and_output_of_a_removed_service(lab: Lab, tab: Tab) -> None:
    await tab.resize(PHONE, 800)
    await tab.click("nav a", "History")
    await tab.click("table a", "shop_worker")
    await tab.until_text("This service was removed")
    assert await tab.run("document.documentElement.scrollWidth") <= PHONE
    await tab.click("a", "Its log")
    await tab.until("document.querySelector('h1')?.innerText === 'shop_worker.1'")
    printed = await tab.until("document.querySelector('.log')?.innerText")
    assert printed.count("panic") == 1
    assert f"panic in run 1: {HARM}" in printed
    assert "non-zero exit (3)" in await tab.run("document.querySelector('.verdict').innerText")
    first, second = (int(lab.run("w1", "cat", f"/var/lib/shoal/volumes/runs/_data/at{n}").stdout) for n in (1, 2))
    assert first <= parse_time(await tab.run("document.querySelector('.verdict time').dateTime")) // NS <= second


def test_a_node_that_does_not_respond_is_named(lab: Lab) -> None:
    lab.stop("w1")
    done = shoal(lab, "logs", "web", "--grep=serving")
    assert (done.returncode, set(done.stdout.splitlines())) == (1, {"web@m1 | serving", "web@m2 | serving"})
    assert "node w1: " in done.stderr
    assert [node["Node"] for node in Swarm(lab).get("/swarm/rates?service=web")["Missing"]] == ["w1"]
