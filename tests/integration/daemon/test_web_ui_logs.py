"""The log viewer and the terminal of the web UI, in a browser."""

import json

import pytest

from api.types.labels import STACK_LABEL
from tests.support.deploy import Project
from tests.support.waiting import until
from tests.support.web_ui import HARM, create_service, open_web_ui, swarm_of_one

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def api():
    with swarm_of_one() as found:
        yield found


PRINT = rf"""report() {{ printf '\033[31mERROR\033[0m disk full %s\n' "$1"; }}
report old; seq 400; echo '{HARM}'; touch /in; tail -f /in | while read -r word; do report $word; done"""


def running_task(api, service):
    def find():
        tasks = api.ok("GET", "/tasks", filters=json.dumps({"service": [service]}))
        return next((task for task in tasks if task["Status"]["State"] == "running"), None)

    return until(find, what="a running task")


@pytest.mark.parametrize("tty", [False, True], ids=["plain", "tty"])
async def test_every_log_is_shown_and_searched_as_text(api, tmp_path, tty):
    stack = f"tty{tty:d}"
    labels = {STACK_LABEL: stack}
    service = create_service(api, f"{stack}_app", PRINT, container={"TTY": tty, "Labels": labels}, Labels=labels)
    task = running_task(api, service)
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    places = [f"stack/{stack}/logs", f"service/{service}", f"task/{task['ID']}", f"container/{container}"]
    async with open_web_ui(api) as tab:
        for number, place in enumerate(places):
            await tab.go(place)
            await tab.until_in(".log", HARM, without="full old")  # that line is too old for the first look
            await tab.fill("input[type=search]", "error disk FULL")
            await tab.until_in(".log", "ERROR disk full old", without=HARM)
            api.exec(container, "sh", "-c", f"echo new{number} >>/in")
            await tab.until_in(".log", f"ERROR disk full new{number}")
            assert await tab.run("document.querySelector('.log').innerText.match(/disk full/g).length") == number + 2
            await tab.fill("input[type=search]", "31m")
            await tab.until_in(".logstate", "No earlier line matches")
    project = Project(api, tmp_path)
    project.directory.mkdir()
    assert project.command("logs", stack, "--grep", "^ERROR disk full old$").count("disk full") == 1


async def test_a_last_line_without_a_newline_is_shown_and_a_download_has_all_lines(api):
    once = {"RestartPolicy": {"Condition": "none"}}
    service = create_service(api, "crash", "seq 2500; printf 'fatal: no config'; exit 1", TaskTemplate=once)
    async with open_web_ui(api) as tab:
        await tab.go(f"service/{service}")
        await tab.until_in(".log", "fatal: no config")
        await tab.run("URL.createObjectURL = (file) => { window.saved = file; return 'data:,'; }")
        await tab.click("button", "Download")
        lines = (await tab.until("window.saved?.text()")).splitlines()
    assert [line.split(" ", 2)[2] for line in lines] == [*map(str, range(1, 2501)), "fatal: no config"]


async def test_the_terminal_goes_on_after_a_sequence_with_a_colon(api):
    task = running_task(api, create_service(api, "curly", "true"))
    async with open_web_ui(api) as tab:
        await tab.go(f"task/{task['ID']}")
        await tab.click("button", "Open a terminal")
        await tab.until_in(".screen", "#")
        await tab.type(r"printf '\033[4:3m\033[38;5;1m%s\033[0m\n' $((6 * 7))")
        await tab.press("Enter")
        await tab.until_in(".screen .ink1:not(.bold)", "42")


async def test_a_terminal_that_is_left_ends_its_processes(api):
    task = running_task(api, create_service(api, "shell", "true"))
    container = task["Status"]["ContainerStatus"]["ContainerID"]

    def commands():
        return sorted(row[-1] for row in api.ok("GET", f"/containers/{container}/top")["Processes"])

    async def start_commands(tab):
        await tab.click("button", "Open a terminal")
        await tab.until_in(".screen", "#")
        await tab.type("sleep 111 & sleep 222")
        await tab.press("Enter")
        until(lambda: {"sleep 111", "sleep 222"} <= set(commands()), what="both commands")

    def wait_for_their_end():
        until(lambda: commands() == ["sleep 1d"], what="the end of the shell and its commands")

    async with open_web_ui(api) as tab:
        await tab.go(f"task/{task['ID']}")
        await start_commands(tab)
        await tab.reload()
        wait_for_their_end()
        await start_commands(tab)
        await tab.go(f"container/{container}")
        wait_for_their_end()
        await start_commands(tab)
    wait_for_their_end()  # shoal open has ended
