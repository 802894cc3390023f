"""The web UI of one host, in a browser."""

import hashlib
import json
import os
import subprocess
import sys
from base64 import b64encode
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from api.types.labels import ANONYMOUS_LABEL
from daemon import VERSION
from tests.browser import Browser, Tab, compute, serve_web_ui
from tests.integration.shoald import Api, running
from tests.support.deploy import docker_with_compose
from tests.support.doctor import doctor
from tests.support.web_ui import VISIT, key_link
from tests.unit.authority import Authority

pytestmark = pytest.mark.root
PORT = 9400
HARM = "<img src=x onerror='window.harmed = 1'><script>window.harmed = 1</script>"


@pytest.fixture(scope="module")
def page_api() -> Iterator[Api]:
    with running("--ui", f"127.0.0.1:{PORT}") as found:
        yield found.at("1.44")


@pytest.fixture
def swarm(page_api: Api) -> None:
    if not page_api.ok("GET", "/info")["Swarm"]["ControlAvailable"]:
        page_api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        page_api.ok("DELETE", "/swarm/site")  # otherwise the overview warns that the site has no backup


@pytest_asyncio.fixture
async def browser() -> AsyncIterator[Browser]:
    async with Browser() as found:
        yield found


async def unharmed(tab: Tab) -> None:
    assert await tab.run("window.harmed") is None
    assert not tab.complaints


async def test_web_ui_shows_containers_of_a_host(page_api: Api, browser: Browser) -> None:
    page_api.run("web", "sh", "-c", f'echo "{HARM}"; sleep 1000', Labels={"note": HARM})
    page_api.run("spent", "false")
    page_api.ok("POST", "/containers/spent/wait")
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.until_text("1 container failed")
        version = page_api.ok("GET", "/version")
        await tab.until_text(f"Shoal {VERSION}, commit {version['GitCommit'] or 'unknown'}")
        await tab.click("a", "web")
        await tab.until_text("note=<img")
        await tab.until("document.querySelector('.log')?.innerText.includes('<script>')")
        await tab.until_text("Memory")
        await compute(tab)

        await tab.click("nav a", "This host")
        await tab.click("section[aria-label=Containers] button", "Remove unused")
        await tab.until("document.querySelector('dialog')?.innerText.includes('1 container would be removed')")
        assert "spent" in await tab.run("document.querySelector('dialog').innerText")
        await tab.click("dialog button", "Remove")
        await tab.until("!document.querySelector('section[aria-label=Containers]').innerText.includes('spent')")
        assert [container["Names"] for container in page_api.ok("GET", "/containers/json", all=1)] == [["/web"]]
        page_api.ok("POST", "/networks/create", {"Name": "empty"})
        await tab.click("section[aria-label=Networks] button", "Remove unused")
        await tab.until("document.querySelector('dialog')?.innerText.includes('1 network would be removed')")
        await tab.click("dialog button", "Cancel")
        assert page_api.ok("GET", "/networks/empty")
        await unharmed(tab)


TYPED = """import(new URL("forms.js", document.querySelector("script[src]").src).href).then(({ present }) => {
  const fields = ["early", "late", "never"].map(() => document.createElement("input"));
  const [early, late, never] = fields;
  early.value = "typed";
  fields.forEach((field) => present(field, "old"));
  late.value = "typed";
  fields.forEach((field) => present(field, "new"));
  return fields.map((field) => field.value);
})"""


async def test_live_updates_do_not_overwrite_typed_text(page_api: Api, browser: Browser) -> None:
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.until_text("Containers")
        assert await tab.run(TYPED) == ["typed", "typed", "new"]


@pytest.mark.parametrize("broken", ["page/chart.js", "session"])
async def test_a_page_whose_parts_did_not_arrive_is_loaded_again(page_api: Api, browser: Browser, broken: str) -> None:
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open("about:blank")
        await tab.call("Network.enable")
        await tab.call("Network.setBlockedURLs", urls=[f"*/{broken}"])
        await tab.call("Page.navigate", url=link)
        await tab.until_text("Loading…")
        await tab.call("Network.setBlockedURLs", urls=[])
        await tab.until_text("Containers")


async def test_the_retry_of_a_style_sheet_does_not_interrupt_the_login(page_api: Api, browser: Browser) -> None:
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open("about:blank")
        await tab.call("Network.enable")
        await tab.call("Network.setBlockedURLs", urls=["*/page/style.css"])
        await tab.call("Fetch.enable", patterns=[{"urlPattern": "*/session"}])  # holds the login back
        await tab.call("Page.navigate", url=link)
        await tab.until("document.readyState === 'complete' && location.port && !location.hash")
        await tab.run("window.failed = 0; addEventListener('error', () => { window.failed++; }, true)")
        await tab.until("window.failed >= 2")
        await tab.call("Network.setBlockedURLs", urls=[])
        await tab.call("Fetch.disable")
        await tab.until_text("Containers")
        await tab.until("getComputedStyle(document.querySelector('header')).display === 'flex'")


@pytest.mark.usefixtures("swarm")
async def test_web_ui_shows_a_service_of_a_swarm_of_one(page_api: Api, browser: Browser) -> None:
    template = {"ContainerSpec": {"Image": "busybox", "Args": ["sleep", "1000"], "StopGracePeriod": 1}}
    spec = {"Name": "shop", "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 1}}, "Labels": {"note": HARM}}
    page_api.ok("POST", "/services/create", spec)

    def replicas() -> int:
        return int(page_api.ok("GET", "/services/shop")["Spec"]["Mode"]["Replicated"]["Replicas"])

    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.until_text("No problems")
        await tab.click("a", "shop")
        await tab.until_text("1 of 1 tasks running")
        await tab.fill("input[type=number]", "3")
        await tab.click("button", "Scale")
        await tab.until_text("3 of 3 tasks running")
        assert replicas() == 3
        await tab.click("button", "Roll back")
        await tab.until("document.querySelector('dialog')?.innerText.includes('Mode.Replicated.Replicas')")
        assert replicas() == 3
        await tab.click("dialog button", "Roll back")
        await tab.until_text("1 of 1 tasks running")
        assert replicas() == 1
        await tab.click("table a", "shop.1")
        await tab.until_text("Memory")
        await compute(tab)
        await unharmed(tab)


async def test_the_web_ui_is_usable_by_keyboard(page_api: Api, browser: Browser) -> None:
    """Goes on with the service of the test before."""
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.until_text("No problems")
        await tab.tab_to("shop")
        await tab.press("Enter")
        await tab.until_text("1 of 1 tasks running")
        await tab.tab_to("Skip to content")
        await tab.press("Enter")
        assert await tab.run("document.activeElement.id") == "content"
        await tab.until_text("1 of 1 tasks running")  # still the same view
        await tab.tab_to("Tasks")
        await tab.type("2")  # what is there is selected, and replaced
        await tab.press("Enter")
        await tab.until_text("2 of 2 tasks running")
        await tab.tab_to("shop.2")
        await tab.press("Enter")
        await tab.until_text("Memory")
        await tab.tab_to("Open a terminal")
        await tab.press("Enter")
        await tab.until("document.querySelector('.screen')?.innerText.includes('#')")
        await tab.press("Tab")  # the shell's
        assert await tab.run("document.activeElement.className") == "keys"
        await tab.press("Tab", shift=True)
        await tab.tab_to("Log")  # what comes after it can be reached, too
        await tab.tab_to("This host")
        await tab.press("Enter")
        await tab.until_text("Volumes")
        await tab.tab_to("Remove unused volumes")
        await tab.press("Enter")
        await tab.until("document.querySelector('dialog')?.open")
        await tab.press("Escape")
        await tab.until("!document.querySelector('dialog')")
        await tab.until("document.activeElement.ariaLabel?.includes('Remove unused volumes')")
        await unharmed(tab)


@pytest.mark.usefixtures("swarm")
async def test_scaling_and_canaries_tell_their_reasons(page_api: Api, browser: Browser) -> None:
    container = {"Image": "busybox", "Args": ["sleep", "1000"], "StopGracePeriod": 1}
    labels = {"shoal.scale": "2-3 cpu=60%", "shoal.canary": "1"}
    spec = {"Name": "busy", "TaskTemplate": {"ContainerSpec": container}, "Mode": {"Replicated": {"Replicas": 1}}}
    page_api.ok("POST", "/services/create", spec | {"Labels": labels})
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.until_text("No problems")
        await tab.click("a", "busy")
        await tab.until_text("from 1 to 2 tasks at")
        await tab.until_text("2 to 3 tasks are allowed")
        await tab.until_text("2 of 2 tasks running")
        now = page_api.ok("GET", "/services/busy")
        now["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["V=2"]
        page_api.ok("POST", f"/services/{now['ID']}/update", now["Spec"], version=now["Version"]["Index"])
        await tab.until_text("The new version is on 1 task. Promote it")
        await unharmed(tab)  # before the removal, after which the open page gets a 404
        page_api.ok("DELETE", "/services/busy")


@pytest.mark.usefixtures("swarm")
async def test_a_failed_backup_shows_in_the_volumes_and_in_doctor(page_api: Api, browser: Browser) -> None:
    mounts = [{"Type": "volume", "Source": "ledger", "Target": "/data"}]
    container = {"Image": "busybox", "Args": ["sleep", "1000"], "StopGracePeriod": 1, "Mounts": mounts}
    labels = {"shoal.backup": "@every 1s", "shoal.backup.repository": "/<b>absent", "shoal.backup.secret": "restic"}
    page_api.ok("POST", "/secrets/create", {"Name": "restic", "Data": b64encode(b"RESTIC_PASSWORD=x").decode()})
    page_api.ok(
        "POST", "/services/create", {"Name": "db", "TaskTemplate": {"ContainerSpec": container}, "Labels": labels}
    )
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.until_text("The backup of db.1 failed")
        assert any("The backup of db.1 failed" in line for line in doctor(page_api)[1]["volumes"])
        await tab.click("nav a", "Data")
        await tab.until_text("backup failed: backup directory /<b>absent does not exist")
        await tab.until_text("ledger")
        page_api.ok("DELETE", "/services/db")
        page_api.ok("DELETE", "/secrets/restic")
        await unharmed(tab)


@pytest.mark.usefixtures("swarm")
async def test_web_ui_doctor_and_api_show_the_same_problem(page_api: Api, browser: Browser) -> None:
    container = {"Image": "busybox", "Args": ["sh", "-c", "exit 3"]}
    template = {"ContainerSpec": container, "RestartPolicy": {"Delay": 100_000_000}}
    spec = {"Name": "broken", "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 1}}}
    page_api.ok("POST", "/services/create", spec)
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.until_text("broken exits with code 3", timeout_s=120)  # 20 s after the first exit at the earliest
        (found,) = page_api.ok("GET", "/swarm/troubles")
        assert (found["About"], found["Name"]) == ("tasks", "broken")
        status, told = doctor(page_api)
        assert (status, len(told["tasks"])) == (1, 1)
        assert told["tasks"][0].startswith("fault: broken exits with code 3")
        page_api.ok("DELETE", "/services/broken")
        await tab.until_text("No problems")
        assert page_api.ok("GET", "/swarm/troubles") == []


SHOP = """version: "3.8"
services:
  web:
    image: busybox
    command: sleep 1000
    stop_grace_period: 1s
    deploy: {replicas: 2}
"""


@pytest.fixture
def compose(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with docker_with_compose() as programs:
        monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
        yield


@pytest.mark.usefixtures("compose", "swarm")
async def test_a_stack_is_deployed_changed_and_removed(page_api: Api, browser: Browser) -> None:
    def replicas() -> dict[str, int]:
        found = page_api.ok("GET", "/services", filters='{"label":["com.docker.stack.namespace=store"]}')
        return {task["Spec"]["Name"]: task["Spec"]["Mode"]["Replicated"]["Replicas"] for task in found}

    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.click("a", "Deploy a stack…")
        await tab.until("document.querySelector('textarea')?.value.includes('services:')")
        await tab.fill("form.stack input", "store")
        await tab.fill("textarea", SHOP + "    colour: red\n")
        await tab.click("button", "Deploy")
        await tab.until_text("colour")  # the CLI's complaint
        tab.complaints.clear()  # the browser notes the refusal, too
        await tab.fill("textarea", SHOP)
        await tab.until_text("shoal deploy reads this file")
        await tab.click("button", "Deploy")
        await tab.until_text("create service store_web")
        assert replicas() == {}
        await tab.click("dialog button", "Deploy")
        await tab.click(".tabs a", "Settings")
        assert replicas() == {"store_web": 2}

        await tab.until("document.querySelector('textarea')?.value.includes('replicas: 2')")
        await tab.fill("textarea", SHOP.replace("replicas: 2", "replicas: 1"))
        await tab.click("button", "Deploy")
        await tab.until_text("deploy.replicas: 2 -> 1")
        await tab.click("dialog button", "Deploy")
        await tab.until_text("Deployed.")
        assert replicas() == {"store_web": 1}
        assert len(page_api.ok("GET", "/configs")) == 1, "the latest file"
        assert {entry["Via"] for entry in page_api.ok("GET", "/audit", object="store")["Entries"]} == {"ui"}
        await tab.click(".tabs a", "Deployments")
        await tab.until("document.querySelector('.revisions')?.innerText.match(/succeeded/g)?.length === 2")

        await tab.click(".tabs a", "Settings")
        await tab.click("button", "Remove the stack…")
        await tab.click("dialog button", "Remove")
        await tab.until("!!document.querySelector('.overview')")
        await tab.until("!document.querySelector('table.services')?.innerText.includes('store_web')")
        assert (replicas(), page_api.ok("GET", "/configs")) == ({}, [])
        await unharmed(tab)


@pytest.mark.usefixtures("swarm")
async def test_objects_are_made_and_removed(page_api: Api, browser: Browser) -> None:
    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.click("a", "New service…")
        await tab.fill("form label:nth-of-type(1) input", "made")
        await tab.fill("form label:nth-of-type(2) input", "busybox")
        await tab.fill("form label:nth-of-type(3) input", "sleep 1000")
        await tab.click("button", "Create")
        await tab.until_text("1 of 1 tasks running")
        assert page_api.ok("GET", "/services/made")["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"] == [
            "sleep",
            "1000",
        ]
        await tab.click("button", "Remove…")
        await tab.click("dialog button", "Remove")
        await tab.until("!document.querySelector('table.services')?.innerText.includes('made')")

        await tab.click("a", "Secrets and configs")
        await tab.fill("form input", "word")
        await tab.fill("form textarea", "ü")
        await tab.click("button", "Create")
        await tab.until_text("nobody")
        (secret,) = page_api.ok("GET", "/secrets")
        assert secret["Spec"]["Name"] == "word"
        await tab.click("td button", "Remove…")
        await tab.click("dialog button", "Remove")
        await tab.until_text("No secrets or configs.")

        await tab.click("nav a", "This host")
        await tab.click("a", "New container…")
        await tab.fill("form label:nth-of-type(1) input", "alone")
        await tab.fill("form label:nth-of-type(2) input", "busybox")
        await tab.fill("form label:nth-of-type(3) input", "sleep 1000")
        await tab.click("button", "Create")
        await tab.until_text("Memory")
        assert page_api.ok("GET", "/containers/alone/json")["State"]["Running"]
        page_api.ok("DELETE", "/containers/alone", force=1)
        await unharmed(tab)


async def test_read_only_web_ui(page_api: Api, browser: Browser) -> None:
    with serve_web_ui(page_api.path, "--read-only") as link:
        tab = await browser.open(link)
        await tab.until_text("Live, read-only")
        await tab.click("nav a", "This host")
        await tab.until("document.querySelector('section[aria-label=Volumes]') !== null")
        assert not await tab.run("[...document.querySelectorAll('main button')].length")
        other = await browser.open(link)  # the same browser has its session still
        await other.until_text("Live, read-only")
        async with Browser() as stranger:
            third = await stranger.open(link)
            await third.until_text("This login link has expired or was already used")


NAME, ADDRESS = "page.example", "10.77.0.1"
FAR = f"ip link add far up type veth peer name near; ip addr add {ADDRESS}/24 dev far; ip link set near up; "
"""An address that is not loopback."""


def page_with_tls(directory: Path, *flags: str) -> AbstractContextManager[Api]:
    """A daemon that serves the page on all addresses, with a certificate for `NAME`."""
    authority = Authority.make()
    authority.write(directory / "ca.pem")
    authority.issue(NAME, directory / "cert.pem", directory / "key.pem")
    names = {"--tlscacert": "ca.pem", "--tlscert": "cert.pem", "--tlskey": "key.pem"}
    files = [word for flag, name in names.items() for word in (flag, str(directory / name))]
    return running("--ui", f"0.0.0.0:{PORT}", *flags, *files, before=FAR)


async def test_remote_access_to_the_web_ui_over_tls(tmp_path: Path) -> None:
    with page_with_tls(tmp_path, "--tls") as api:
        api.at("1.44").run("web", "sleep", "1000")
        link = key_link(api)
        assert link.startswith(f"https://{NAME}:{PORT}/#key=")
        public = x509.load_pem_x509_certificate((tmp_path / "cert.pem").read_bytes()).public_key()
        info = public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        trusted = b64encode(hashlib.sha256(info).digest()).decode()
        async with Browser(beside=api.pid, hosts={NAME: ADDRESS}, trusted=trusted) as browser:
            tab = await browser.open(link)
            await tab.click("a", "web")
            await compute(tab)
            (cookie,) = (await tab.call("Network.getCookies"))["cookies"]
            assert cookie["name"] == f"__Host-shoal-{PORT}"
            assert (cookie["secure"], cookie["httpOnly"], cookie["sameSite"]) == (True, True, "Strict")
            again = await browser.open(
                key_link(api).replace(NAME, ADDRESS)
            )  # another host to the browser, another session
            await again.until_text("web")
            await unharmed(tab)


def test_with_tlsverify_the_web_ui_is_for_those_with_a_certificate(tmp_path: Path) -> None:
    with page_with_tls(tmp_path, "--tlsverify") as api:
        ask = ["curl", "-sS", "--noproxy", "*", "--cacert", str(tmp_path / "ca.pem")]
        ask += ["--resolve", f"{NAME}:{PORT}:{ADDRESS}", f"https://{NAME}:{PORT}/"]
        enter = ["nsenter", "-t", str(api.pid), "-n"]
        known = ["--cert", str(tmp_path / "cert.pem"), "--key", str(tmp_path / "key.pem")]
        assert "<title>Shoal</title>" in subprocess.run([*enter, *ask, *known], capture_output=True, text=True).stdout
        refused = subprocess.run([*enter, *ask], capture_output=True, text=True)
        assert refused.returncode != 0
        assert refused.stdout == ""
        assert "certificate required" in refused.stderr


def test_the_daemon_serves_the_web_ui(page_api: Api) -> None:
    link = key_link(page_api)
    assert link.startswith(f"http://127.0.0.1:{PORT}/#key=")
    enter = ["nsenter", "-t", str(page_api.pid), "-n", sys.executable, "-I", "-c", VISIT, link]
    told: dict[str, Any] = json.loads(subprocess.run(enter, capture_output=True, text=True, check=True).stdout)
    assert told["ID"] == page_api.ok("GET", "/info")["ID"]


@pytest.mark.usefixtures("swarm")
@pytest.mark.parametrize("kind", ["shared", "plain", "guarded", "anonymous"])
async def test_scaling_a_service_with_data_is_checked_before_it_applies(
    page_api: Api, browser: Browser, kind: str
) -> None:
    mount: dict[str, Any] = {"Type": "volume", "Source": kind, "Target": "/data"}
    if kind == "anonymous":
        mount |= {"Source": "rows-{{.Task.Slot}}", "VolumeOptions": {"Labels": {ANONYMOUS_LABEL: "/data"}}}
    command = ["sh", "-c", "echo row > /data/rows; echo wrote $((6 * 7)); exec sleep 1000"]
    template = {"ContainerSpec": {"Image": "busybox", "Args": command, "StopGracePeriod": 1, "Mounts": [mount]}}
    labels = {"shared": {"shoal.share-volumes": "true"}, "plain": {}}.get(kind, {"shoal.volumes": "move"})
    is_refused = kind in ("plain", "guarded")
    page_api.ok("POST", "/services/create", {"Name": kind, "TaskTemplate": template, "Labels": labels})

    def read_count() -> int:
        return int(page_api.ok("GET", f"/services/{kind}")["Spec"]["Mode"]["Replicated"]["Replicas"])

    with serve_web_ui(page_api.path) as link:
        tab = await browser.open(link)
        await tab.click("a", kind)
        await tab.until_text("1 of 1 tasks running")
        await tab.until_text("wrote 42")
        await tab.fill("input[type=number]", "2")
        await tab.click("button", "Scale")
        if kind == "anonymous":
            await tab.until_text("new replicas start empty")
            assert read_count() == 1
            await tab.click("dialog button", "Scale without that data")
        await tab.until_text("Nothing was scaled" if is_refused else "2 of 2 tasks running")
        assert read_count() == (1 if is_refused else 2)
    page_api.ok("DELETE", f"/services/{kind}")
