"""The web UI of a swarm of five, in a browser: what is asked for there happens, and what happens is seen."""

import re
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from api.types.labels import STACK_LABEL
from lab.lab import Lab
from tests.browser import Browser, compute, serve_web_ui
from tests.e2e.services import Swarm, spec
from tests.failures import promised
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.heartbeat("5s")

HARM = "<img src=x onerror='window.harmed = 1'>"
SEEN_S = 2.0
"""From the change in the store to the picture."""
IMAGE = "document.querySelector('section[aria-label=About] dd').innerText"


@pytest_asyncio.fixture
async def browser() -> AsyncIterator[Browser]:
    async with Browser() as found:
        yield found


def node_of(swarm: Swarm, name: str) -> str:
    return next(str(node["ID"]) for node in swarm.get("/nodes") if node["Description"]["Hostname"] == name)


async def test_a_service_is_scaled_updated_and_rolled_back(swarm_lab: Lab, browser: Browser) -> None:
    swarm = Swarm(swarm_lab, "m2")
    swarm.create(spec("web", Mode={"Replicated": {"Replicas": 2}}, Labels={"note": HARM}))
    swarm.running("web", 2)
    with serve_web_ui(swarm_lab.socket("m2")) as link:
        tab = await browser.open(link)
        await tab.until_text("5 nodes, 1 service, 2 tasks running")
        await tab.click("table a", "web")
        await tab.until_text("2 of 2 tasks running")
        await tab.fill("input[type=number]", "5")
        await tab.click("button", "Scale")
        await tab.until_text("5 of 5 tasks running")
        assert len(swarm.running("web", 5)) == 5

        await tab.fill("input[type=text]", "busybox:1.35")
        await tab.click("button", "Update")
        await tab.click("dialog button", "Update")
        await tab.until("document.querySelector('.detail').innerText.includes('TaskTemplate.ContainerSpec.Image')")
        await tab.until(f"{IMAGE} === 'busybox:1.35'")
        await tab.click("button", "Roll back")
        await tab.click("dialog button", "Roll back")
        await tab.until(f"{IMAGE} === 'busybox'")
        assert swarm.service("web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].startswith("busybox")
        await tab.until_text("note=<img")
        here = node_of(swarm, "m2")

        def back_elsewhere() -> list[str]:
            """Tasks that the rollback has made: these stay."""
            tasks = [task for task in swarm.tasks("web", "running") if task["DesiredState"] == "running"]
            images = {task["ID"]: task["Spec"]["ContainerSpec"]["Image"] for task in tasks if task["NodeID"] != here}
            return [task_id for task_id, image in images.items() if not image.startswith("busybox:1.35")]

        task_id = swarm.until(back_elsewhere, "web", "a task of the old image on another node")[0]
        await tab.click(f'a[href="#/task/{task_id}"]')
        await compute(tab)
        assert await tab.run("window.harmed") is None
        assert not tab.complaints


async def test_the_web_ui_shows_the_progress_of_an_update(swarm_lab: Lab, browser: Browser) -> None:
    swarm = Swarm(swarm_lab, "m1")
    careful = {"Parallelism": 1, "Delay": 600 * 10**9}
    made = spec("web", Mode={"Replicated": {"Replicas": 3}}, UpdateConfig=careful, RollbackConfig=careful)
    swarm.create(made)
    swarm.running("web", 3)
    with serve_web_ui(swarm_lab.socket("m3")) as link:
        tab = await browser.open(link)
        await tab.click("table a", "web")
        await tab.until_text("3 of 3 tasks running")
        await tab.fill("input[type=text]", "busybox:1.35")
        await tab.click("button", "Update")
        await tab.click("dialog button", "Update")
        await tab.until_text("updating, 1 of 3 tasks done")
        await tab.click("nav a", "Swarm")
        await tab.until_text("web: updating, 1 of 3 tasks done")
        await tab.click("table a", "web")
        await tab.click("button", "Roll back")
        await tab.click("dialog button", "Roll back")
        await tab.until_text("rolling back, 3 of 3 tasks done")
        await tab.fill("input[type=text]", "127.0.0.1:1/none")  # nobody serves it
        await tab.click("button", "Update")
        await tab.click("dialog button", "Update")
        await tab.until_text("update paused at 0 of 3 tasks")
        await tab.until_text("due to failure or early termination of task")
        assert not tab.complaints


async def test_the_web_ui_handles_a_manager_that_stops_and_returns(swarm_lab: Lab, browser: Browser) -> None:
    swarm = Swarm(swarm_lab, "m1")
    swarm.call("DELETE", "/swarm/site")  # otherwise the overview warns that the site has no backup
    with serve_web_ui(swarm_lab.socket("m2")) as link:
        tab = await browser.open(link)
        tile = f"document.querySelector('a[data-id=\"{node_of(swarm, 'm3')}\"]')"
        await tab.until(f"/CPU: \\d+ % used/.test({tile}?.querySelector('.bar')?.title)")
        swarm_lab.kill("m3")
        await tab.until_text("Manager m3 is unreachable")
        swarm_lab.start("m3")
        await tab.until_text("Manager m3 is back")
        await tab.until_text("No problems")
        await tab.click("a", "m3")
        await tab.until("/ GB of /.test(document.querySelector('section[aria-label=Usage]')?.innerText)")
        assert not tab.complaints


async def test_tasks_of_a_lost_node_are_seen_to_move(swarm_lab: Lab, browser: Browser) -> None:
    swarm = Swarm(swarm_lab, "m1")
    swarm.create(spec("web", Mode={"Replicated": {"Replicas": 10}}))
    swarm.running("web", 10)
    lost = node_of(swarm, "w1")
    with serve_web_ui(swarm_lab.socket("m1")) as link:
        tab = await browser.open(link)
        await tab.until_text("10 tasks running")
        tile = f"document.querySelector('a[data-id=\"{lost}\"]')"
        await tab.until(f"{tile}?.ariaLabel?.includes('2 of 2 tasks run')")
        swarm_lab.power_off("w1")

        def moved() -> bool:
            return lost not in [task["NodeID"] for task in swarm.running("web", 10)]

        swarm.until(moved, "web", "the tasks of w1 to run elsewhere")
        with promised(SEEN_S):
            await tab.until_text("Node w1 is down")
        assert "down" in await tab.run(f"{tile}?.ariaLabel")
        with promised(SEEN_S):
            await tab.until_text("10 tasks running")
        assert not tab.complaints


async def test_a_manager_that_is_cut_off_calls_no_stack_healthy(swarm_lab: Lab, browser: Browser) -> None:
    labels = f"--label={STACK_LABEL}=cut"
    swarm_lab.docker(
        "m1", "service", "create", "-q", "--name=cut_web", labels, "--stop-grace-period=1s", "busybox", "sleep", "1d"
    )
    with serve_web_ui(swarm_lab.socket("m2")) as link:
        tab = await browser.open(link)
        await tab.click(".stacks a", "cut")
        await tab.until_text("No problems", DEADLINE_S)
        swarm_lab.partition(["m2"], ["m1", "m3"])
        try:
            await tab.until_text("State unknown", DEADLINE_S)
            await tab.until("performance.getEntriesByType('resource').some((each) => each.responseStatus === 503)")
            assert not re.search("No problems|rpc error", await tab.run("document.body.innerText"))
        finally:
            swarm_lab.heal()
        await tab.until_text("No problems", DEADLINE_S)
    swarm_lab.docker("m1", "service", "rm", "cut_web")


async def test_a_service_s_log_goes_on_after_a_restart_of_the_daemon(swarm_lab: Lab, browser: Browser) -> None:
    script = "touch /in; echo before; tail -f /in"
    flags = ("-q", "--name=talk", "--constraint=node.hostname==w2", "--stop-grace-period=1s")
    swarm_lab.docker("m1", "service", "create", *flags, "busybox", "sh", "-c", script)
    with serve_web_ui(swarm_lab.socket("m2")) as link:
        tab = await browser.open(link)
        await tab.click("table a", "talk")
        await tab.until_in(".log", "before")
        swarm_lab.stop("m2")
        await tab.until_in(".logstate", "Connecting again")
        await tab.until_in("#link", "The engine does not respond")
        container = swarm_lab.docker("w2", "ps", "-q", "--filter=name=talk").strip()
        swarm_lab.docker("w2", "exec", container, "sh", "-c", "echo after >>/in")
        swarm_lab.start("m2")
        await tab.until_in(".log", "after")
        assert await tab.run("document.querySelector('.log').innerText.match(/before/g).length") == 1
        assert not await tab.run("document.querySelector('.logstate').innerText")
    swarm_lab.docker("m1", "service", "rm", "talk")


async def test_a_move_is_offered_only_where_it_is_possible(swarm_lab: Lab, browser: Browser) -> None:
    for name, constraint in (("free", "node.role==worker"), ("pinned", "node.hostname==w1")):
        flags = ("-q", f"--name={name}", f"--constraint={constraint}", f"--mount=src={name},dst=/data")
        flags += ("--label=shoal.volumes=move", "--stop-grace-period=1s")
        swarm_lab.docker("m1", "service", "create", *flags, "busybox", "sleep", "1d")
    swarm = Swarm(swarm_lab, "m1")
    (source,) = (task["NodeID"] for task in swarm.running("free", 1))
    with serve_web_ui(swarm_lab.socket("m1")) as link:
        tab = await browser.open(link)
        await tab.click("nav a", "Data")
        await tab.until_in("main", "pinned.1")
        await tab.click("button", "Move…")
        await tab.until_in("dialog", "Move free.1")
        assert await tab.run("[...document.querySelectorAll('td button')].map((each) => each.ariaLabel)") == [
            "Move… free.1"
        ]
        (target,) = await tab.run("[...document.querySelectorAll('dialog option')].map((each) => each.value)")
        assert {source, target} == {node_of(swarm, "w1"), node_of(swarm, "w2")}
        await tab.click("dialog button", "Move")
        swarm.until(lambda: [task["NodeID"] for task in swarm.tasks("free", "running")] == [target], "free", "the move")
    swarm_lab.docker("m1", "service", "rm", "free", "pinned")


async def test_a_task_stays_with_its_volume_on_the_busier_node(swarm_lab: Lab, browser: Browser) -> None:
    def create(name: str, *flags: str) -> None:
        flags += ("-q", f"--name={name}", "--stop-grace-period=1s")
        swarm_lab.docker("m1", "service", "create", *flags, "busybox", "sleep", "1d")

    swarm = Swarm(swarm_lab, "m1")
    create("old_db", f"--label={STACK_LABEL}=old", "--mount=src=old_rows,dst=/data")
    (first,) = swarm.running("old_db", 1)
    create("load", "--replicas=2", f"--constraint=node.id=={first['NodeID']}")
    with serve_web_ui(swarm_lab.socket("m1")) as link:
        tab = await browser.open(link)
        await tab.go("service/old_db")
        await tab.click("button", "Replace all tasks")
        await tab.click("dialog button", "Replace")
        await tab.until("!document.querySelector('dialog')")
        swarm.until(lambda: swarm.running("old_db", 1)[0]["ID"] != first["ID"], "old_db", "another task")
        assert swarm.running("old_db", 1)[0]["NodeID"] == first["NodeID"]

        await tab.go("stack/old")
        await tab.click("button", "Stop")
        await tab.click("dialog button", "Stop")
        await tab.until_in(".outcome", "Stopped.")
        await tab.click("button", "Start")
        await tab.until_in(".outcome", "Started.")
        assert swarm.running("old_db", 1)[0]["NodeID"] == first["NodeID"]
    swarm_lab.docker("m1", "service", "rm", "old_db", "load")


async def test_the_page_of_data_marks_the_data_of_a_lost_node(swarm_lab: Lab, browser: Browser) -> None:
    flags = ("-q", "--name=kept", "--constraint=node.hostname==w2", "--mount=src=kept,dst=/data")
    flags += ("--label=shoal.volumes=move", "--stop-grace-period=1s")
    swarm_lab.docker("m1", "service", "create", *flags, "busybox", "sleep", "1d")
    with serve_web_ui(swarm_lab.socket("m1")) as link:
        tab = await browser.open(link)
        await tab.click("nav a", "Data")
        await tab.until_in("main", "kept.1", without="is down")
        swarm_lab.power_off("w2")
        await tab.until_in("div.data td .problem", "its node is down")
        await tab.until_in("section[aria-label=Problems]", "Node w2 is down")
    swarm_lab.start("w2")
    swarm_lab.docker("m1", "service", "rm", "kept")
