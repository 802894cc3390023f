"""What the web UI asks before something stops, and what it shows afterwards, in a browser."""

import pytest

from tests.browser import Browser, serve_web_ui
from tests.support.waiting import DEADLINE_S, until
from tests.support.web_ui import HARM, create_service, open_web_ui, swarm_of_one

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def api():
    with swarm_of_one() as found:
        yield found


def with_volume(name):
    return {"Mounts": [{"Type": "volume", "Source": name, "Target": "/data"}]}


async def cancel_by_keyboard(tab, *texts):
    for text in texts:
        await tab.until_in("dialog", text)
    assert await tab.run("document.activeElement.innerText") == "Cancel"
    await tab.press("Escape")
    await tab.until("!document.querySelector('dialog') && document.activeElement.matches('main button, main input')")


async def test_nothing_stops_a_service_without_a_question(api):
    ports = {"Ports": [{"PublishedPort": 8099, "TargetPort": 80, "PublishMode": "host"}]}
    service = create_service(api, "web", "true", container=with_volume("pages"), EndpointSpec=ports)
    async with open_web_ui(api) as tab:
        await tab.go(f"service/{service}")
        await tab.until_text("1 of 1 tasks running")
        await tab.until("document.querySelector('input[type=number]').value === '1'")
        before = api.ok("GET", "/services/web")["Spec"]
        for field, text, expected in [
            ("Tasks", "0", ["Scale web", "web will be down", "port 8099/tcp"]),
            ("Image", "busybox:1.35", ["Update web", "busybox:1.35", "replaced"]),
            ("Replace all tasks", "", ["Replace all tasks of web", "replaced"]),
            ("Remove web", "", ["Remove web", "1 running task", "port 8099/tcp", "pages"]),
        ]:
            await tab.tab_to(field)
            if text:
                await tab.type(text)
            await tab.press("Enter")
            await cancel_by_keyboard(tab, *expected)
        await tab.click("summary", "Edit labels")
        await tab.fill("textarea", f"note={HARM}")
        await tab.click("button", "Save labels")
        await cancel_by_keyboard(tab, HARM)
        assert api.ok("GET", "/services/web")["Spec"] == before

        (container,) = api.ok("GET", "/containers/json")
        await tab.go(f"container/{container['Id']}")
        await tab.click("button", "Stop")
        await cancel_by_keyboard(tab, "Stop web.1", "8099", "a task of the service web")
        await tab.go("host")
        await tab.click("section[aria-label=Containers] button", "Remove…")
        await cancel_by_keyboard(tab, "a task of the service web")
        assert api.inspect(container["Id"])["State"]["Running"]

        await tab.go(f"service/{service}")
        await tab.until_text("1 of 1 tasks running")
        await tab.until("document.querySelector('input[type=number]').value === '1'")
        await tab.fill("input[type=number]", "0")
        await tab.press("Enter")
        await tab.until_in("dialog", "web will be down")
        await tab.tab_to("Scale")
        await tab.press("Enter")
        await tab.until_text("0 of 0 tasks running")
        until(lambda: not api.ok("GET", "/containers/json", all=1), what="the removal of the task")
        await tab.go("host")
        await tab.until_in("section[aria-label=Volumes]", "web.1", without="Remove…")
        assert "nobody" not in await tab.run("document.querySelector('section[aria-label=Volumes]').innerText")
    api.ok("DELETE", "/services/web")


async def test_a_drain_names_what_stops_and_is_shown_afterwards(api):
    (node,) = api.ok("GET", "/nodes")
    api.ok(
        "POST",
        f"/nodes/{node['ID']}/update",
        node["Spec"] | {"Labels": {"disk": "ssd"}},
        version=node["Version"]["Index"],
    )
    placement = {"Placement": {"Constraints": ["node.labels.disk==ssd"]}}
    create_service(
        api, "db", "true", container=with_volume("rows"), Labels={"shoal.volumes": "stay"}, TaskTemplate=placement
    )

    async def set_availability(value):
        await tab.run(f"document.querySelector('.actions select').value = '{value}'")
        await tab.click("button", "Set")

    async with open_web_ui(api) as tab:
        await tab.until_text("1 service, 1 task running")
        await tab.go(f"node/{node['ID']}")
        await tab.until("document.querySelector('textarea')?.value === 'disk=ssd'")
        await tab.fill("textarea", "disk=hdd")
        await tab.click("button", "Save")
        await cancel_by_keyboard(tab, "db: node.labels.disk==ssd")
        await set_availability("drain")
        await cancel_by_keyboard(tab, "db will be down until this node is active again, because its data is here")
        await tab.until("document.querySelector('.actions select').value === 'active'")
        assert api.ok("GET", "/nodes")[0]["Spec"] == node["Spec"] | {"Labels": {"disk": "ssd"}}
        await set_availability("drain")
        await tab.click("dialog button", "Drain")
        await tab.until_text("db waits for this node")
        assert await tab.run("!!document.querySelector('.verdict.warn')")
        await tab.go("")
        await tab.until_in(".health .verdict", "1 service waits for a drained node")
        await tab.go(f"node/{node['ID']}")
        await tab.until("document.querySelector('.actions select')?.value === 'drain'")
        await set_availability("active")
        await tab.until("!!document.querySelector('.verdict.good')")
    api.ok("DELETE", "/services/db")


REFUSED = "has changed since the dialog was opened"


def set_variable(api, name, value):
    service = api.ok("GET", f"/services/{name}")
    service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = [f"RELEASE={value}"]
    api.ok("POST", f"/services/{name}/update", service["Spec"], version=service["Version"]["Index"])
    return service["Version"]["Index"]


async def test_an_action_is_refused_if_its_dialog_is_outdated(api):
    service = create_service(api, "bird", "true", Mode={"Replicated": {"Replicas": 2}}, Labels={"shoal.canary": "1"})
    async with open_web_ui(api) as tab:
        await tab.go("service/bird")  # a name leads to its service
        await tab.until_text("2 of 2 tasks running")
        set_variable(api, "bird", "two")
        for button, value in [("Promote", "three"), ("Remove", "four")]:
            await tab.click("button", button)
            await tab.until_in("dialog", f"{button} bird")
            outdated = set_variable(api, "bird", value)
            await tab.click("dialog button", button)
            await tab.until_in(".told", REFUSED)
            await tab.click(".told button")
        assert b"out of sequence" in api("POST", f"/services/{service}/promote", version=outdated).body
        assert api.ok("GET", "/swarm/status", service="bird")[0]["Canary"]["Waiting"]
    async with open_web_ui(api, "--reader") as tab:
        await tab.go(f"service/{service}")
        await tab.until_in("section[aria-label='Last update']", "hidden values", without="never updated")
    async with open_web_ui(api) as tab:
        await tab.go(f"service/{service}")
        await tab.click("button", "Promote")
        await tab.until_in("dialog", "RELEASE=four")
        await tab.click("dialog button", "Promote")
        await tab.until_in("main", "2 of 2 tasks running", without="canary waiting")
        api.ok("DELETE", f"/services/{service}")


@pytest.mark.parametrize("gain", [{"EndpointSpec": {"Ports": [{"TargetPort": 80}]}}, {"Labels": {"tier": "live"}}])
async def test_a_stop_is_refused_if_the_stack_has_gained_a_port_or_label_meanwhile(api, gain):
    """Its dialog names the routes, which are labels."""
    labels = {"com.docker.stack.namespace": "gain"}
    create_service(api, "gain_web", "true", Labels=labels, Mode={"Replicated": {"Replicas": 0}})
    try:
        async with open_web_ui(api) as tab:
            await tab.go("stack/gain")
            await tab.click("button", "Stop")
            await tab.until_in("dialog", "stop gain_web")
            service = api.ok("GET", "/services/gain_web")
            spec = service["Spec"] | gain | {"Labels": labels | gain.get("Labels", {})}
            api.ok("POST", "/services/gain_web/update", spec, version=service["Version"]["Index"])
            await tab.click("dialog button", "Stop")
            await tab.until_in(".outcome", "Dismiss")
            assert REFUSED in await tab.run("document.querySelector('.outcome').innerText")
        assert "StoppedAt" not in api.ok("GET", "/services/gain_web")
    finally:
        api.ok("DELETE", "/services/gain_web")


async def test_a_stack_s_removal_promises_only_the_volumes_that_stay(api):
    def list_volumes():
        return {volume["Name"] for volume in api.ok("GET", "/volumes")["Volumes"]}

    others = list_volumes()
    mounts = {"Mounts": [*with_volume("kept_rows")["Mounts"], {"Type": "volume", "Target": "/scratch"}]}
    create_service(api, "kept_db", "true", container=mounts, Labels={"com.docker.stack.namespace": "kept"})
    async with open_web_ui(api) as tab:
        await tab.go("service/kept_db")
        await tab.until_text("1 of 1 tasks running")
        assert len(list_volumes() - others) == 2
        await tab.go("stack/kept")
        await tab.click(".tabs a", "Settings")
        await tab.click("button", "Remove the stack…")
        await tab.until_in("dialog", "Anonymous volumes are deleted")
        text = await tab.run("document.querySelector('dialog').innerText")
        assert "no further backups: kept_rows on" in text
        assert "/scratch" not in text
        await tab.click("dialog button", "Remove")
        await tab.until("!!document.querySelector('.overview')", DEADLINE_S)
    until(lambda: list_volumes() - others == {"kept_rows"})
    api.ok("DELETE", "/volumes/kept_rows")


async def test_a_container_is_stopped_although_it_has_restarted_during_the_question(api):
    body = {"Image": "busybox", "Cmd": ["sleep", "1d"], "StopTimeout": 0}
    container = api.ok("POST", "/containers/create", body)["Id"]
    try:
        api.ok("POST", f"/containers/{container}/start")
        async with open_web_ui(api) as tab:
            await tab.go(f"container/{container}")
            await tab.click("button", "Stop")
            await tab.until_in("dialog", "Its processes are stopped")
            api.ok("POST", f"/containers/{container}/restart")
            await tab.click("dialog button", "Stop")
            await tab.until_in("main", "Start", without="Stop…")
        assert not api.inspect(container)["State"]["Running"]
    finally:
        api.ok("DELETE", f"/containers/{container}", force=1)


async def test_a_prune_removes_only_what_its_dialog_has_listed(api):
    def run_to_its_end(name):
        api.run(name, "true")
        until(lambda: not api.ok("GET", "/containers/json"), what="the end of the container")

    until(lambda: not api.ok("GET", "/containers/json", all=1), what="the removal of earlier tasks")
    run_to_its_end("first")
    async with open_web_ui(api) as tab:
        await tab.go("host")
        await tab.click("section[aria-label=Containers] button", "Remove unused")
        await tab.until_in("dialog", "first")
        run_to_its_end("second")
        await tab.click("dialog button", "Remove")
        await tab.until_in(".told", REFUSED)
        assert len(api.ok("GET", "/containers/json", all=1)) == 2
        await tab.go("history")
        await tab.until("!document.querySelector('.told')")
    api.ok("POST", "/containers/prune")


async def test_a_drain_lists_outages_first_and_starting_tasks_too(api):
    (node,) = api.ok("GET", "/nodes")
    create_service(api, "agent", "true", Mode={"Global": {}})
    check = {"Healthcheck": {"Test": ["CMD", "false"], "StartPeriod": 600 * 10**9}}
    create_service(api, "slowdb", "true", container=with_volume("slow") | check, Labels={"shoal.volumes": "stay"})
    until(lambda: len(api.ok("GET", "/containers/json")) == 2, what="both containers")
    async with open_web_ui(api) as tab:
        await tab.go(f"node/{node['Description']['Hostname']}")
        await tab.until_in("section[aria-label=About]", "manager")
        await tab.run("document.querySelector('.actions select').value = 'drain'")
        await tab.click("button", "Set")
        await tab.until_in("dialog li", "slowdb will be down")
        api.ok("DELETE", "/services/agent")
        await tab.click("dialog button", "Drain")
        await tab.until_in(".told", REFUSED)
    assert api.ok("GET", "/nodes")[0]["Spec"]["Availability"] == "active"
    api.ok("DELETE", "/services/slowdb")


async def test_saving_labels_keeps_those_of_others_and_needs_names(api):
    def set_labels(**labels):
        (node,) = api.ok("GET", "/nodes")
        api.ok(
            "POST", f"/nodes/{node['ID']}/update", node["Spec"] | {"Labels": labels}, version=node["Version"]["Index"]
        )
        return node["ID"]

    async with open_web_ui(api) as tab:
        await tab.go(f"node/{set_labels(old='1')}")
        await tab.until("document.querySelector('textarea')?.value === 'old=1'")
        await tab.fill("textarea", "=oops")
        await tab.click("button", "Save")
        await tab.until_in(".told", "Invalid label =oops")
        await tab.fill("textarea", "mine=2")
        set_labels(old="1", theirs="3")
        await tab.until_in("section[aria-label=About]", "theirs=3")
        await tab.click("button", "Save")
        await tab.until("document.querySelector('textarea').value.includes('theirs=3')")
    assert api.ok("GET", "/nodes")[0]["Spec"]["Labels"] == {"mine": "2", "theirs": "3"}


async def test_the_table_of_services_shows_the_tag(api):
    none = {"Replicated": {"Replicas": 0}}
    for name, image in [("short", "postgres:16.4-alpine"), ("long", "127.0.0.1:1/team/shop/backend-worker:2.14.0")]:
        create_service(api, name, "true", container={"Image": image}, Mode=none)
    async with open_web_ui(api) as tab:
        await tab.until_in("table.services", "postgres:16.4-alpine")
        cells = "[...document.querySelectorAll('td.image')]"
        assert await tab.run(f"{cells}.every((cell) => cell.scrollWidth <= cell.clientWidth && cell.clientWidth > 150)")


async def test_wrong_addresses_and_a_reader_get_a_plain_page(api):
    async with open_web_ui(api, "--reader") as tab:
        for place in (
            "stack/%E0",
            "create/service",
            "constructor",
            "stack",
            "create/x",
            "create/container",
            "service/",
        ):
            is_form = place in ("create/service", "stack", "create/container")
            await tab.go(place)
            await tab.until_in("h1", "Read-only session" if is_form else "Page not found")
            assert not await tab.run("document.querySelectorAll('main button').length")
        await tab.go("alerts")
        await tab.until_text("Only administrators can see alerts")
    async with open_web_ui(api) as tab:
        await tab.go("service/nosuch")
        await tab.until_in("main", "No such service", without="was removed")
        await tab.go("stack/nosuch/settings")
        await tab.until_in("main", "No such stack", without="Remove")


async def test_a_login_link_works_in_a_tab_without_a_session_and_its_end_is_explained(api):
    async with Browser() as browser:
        with serve_web_ui(api.path) as link:
            tab = await browser.open(link.partition("#")[0])
            await tab.until_text("You need a login link")
            await tab.call("Page.navigate", url=link)
            await tab.until_in("#link", "Live")
        await tab.until_in("#link", "The web UI server does not respond", without="engine")
        await tab.until_in("#old", "If shoal open has ended")
