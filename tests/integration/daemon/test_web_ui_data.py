"""The web UI's answer to "what would I lose?", in a browser."""

import json
import shutil

import pytest

from tests.integration.shoald import running
from tests.support.deploy import Project
from tests.support.waiting import DEADLINE_S
from tests.support.web_ui import create_service, open_web_ui

pytestmark = pytest.mark.root

ROWS = """[...document.querySelectorAll('.data tbody tr')].map((row) => row.innerText.replace(/\\s+/g, ' '))"""


@pytest.fixture
def api():
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


async def until_row(tab, *texts):
    await tab.until(f"{ROWS}.some((row) => {json.dumps(texts)}.every((text) => row.includes(text)))", DEADLINE_S)


async def test_all_data_is_listed_with_its_snapshot_or_the_reason_for_none(api, tmp_path):
    directory, file, repository = tmp_path / "pg", tmp_path / "app.db", tmp_path / "repository"
    for path in (directory, repository):
        path.mkdir()
    for path in (directory / "rows", file):
        path.write_bytes(bytes(range(256)) * 400)
    base = {"image": "busybox", "init": True, "command": "sleep 1d", "deploy": {"update_config": {"monitor": "300ms"}}}
    services = {
        "db": base | {"volumes": [f"{directory}:/pg"]},
        "lite": base | {"volumes": [f"{file}:/app.db"]},
        "cache": base | {"volumes": ["cache:/cache"], "labels": {"shoal.disposable": "true"}},
    }
    project = Project(api, tmp_path)
    text = json.dumps({"services": services, "volumes": {"cache": {}}})
    project.write({"compose.yaml": text, "backup.env": "RESTIC_PASSWORD=secret"})
    project.deploy("shop")
    create_service(api, "loose", "true", container={"Mounts": [{"Type": "volume", "Target": "/scratch"}]})

    async with open_web_ui(api) as tab:
        await tab.until_in(".health", "The site has no backup", without="No problems")
        await tab.until_in(".stacks li.warn", "shop")
        printed = project.command("status", "--all").splitlines()
        warnings = [line.removeprefix("warning: ").partition(". Hint")[0] for line in printed if "Hint: " in line]
        assert len(warnings) >= 2
        for warning in warnings:
            await tab.until_in(".health", warning.partition(": ")[0][1:])

        await tab.click("nav a", "Data")
        await tab.until_in("section[aria-label='Backup of the site']", "none")
        await until_row(tab, str(directory), "kB", "shop_db.1", "no backup", "shoal site set")
        await until_row(tab, "shop_cache.1", "disposable")
        await until_row(tab, "(anonymous, at /scratch)", "loose.1", "no backup", "mount a named volume")

        (directory / "more").write_bytes(bytes(range(256)) * 8000)
        await tab.click("button", "Measure sizes")
        await until_row(tab, str(directory), "MB")

        flags = (f"--repository={repository}", "--credentials=backup.env", "--key-file=site.key", "--yes")
        project.command("site", "set", *flags)
        await tab.until_in("section[aria-label='Backup of the site']", str(repository), without="none")
        await tab.click("button[aria-label='Snapshots shop_lite.1']")
        await tab.until_text("shoal volume restore shop_lite")
        await tab.click("button[aria-label='Back up shop_lite.1']")
        await tab.until("document.body.innerText.match(/shoal volume restore shop_lite/g).length === 2", DEADLINE_S)
        snapshot = api.ok("GET", "/swarm/volumes", service="shop_lite")["Volumes"][0]["Backup"]["Snapshot"]
        await until_row(tab, str(file), "kB", snapshot[:8])

        await tab.go("stack/shop")
        await tab.until_in("section[aria-label=Problems]", "the repository is on the same disk")

        await tab.go("volumes")
        shutil.move(repository, tmp_path / "away")
        await tab.click("button[aria-label='Back up shop_db.1']")
        await until_row(tab, str(directory), "backup failed")
        await tab.go("")
        await tab.until_in(".stacks li.bad", "shop")
    async with open_web_ui(api, "--reader") as tab:
        await tab.go("volumes")
        await tab.until_in("section[aria-label='Backup of the site']", "Last check")
        await until_row(tab, "(anonymous, at /scratch)", "loose.1")
