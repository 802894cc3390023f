"""What a swarm says of itself: its events on each manager, and what page, `shoal doctor` and metrics find wrong."""

import asyncio
import json
import re
import signal
import time
from base64 import b64encode
from collections.abc import Iterator
from functools import partial
from typing import Any
from urllib.parse import quote

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.paths import VENV_BIN
from tests.browser import Browser, serve_web_ui
from tests.e2e.conftest import RUN
from tests.e2e.managers import MANAGERS, cli, is_settled, leader, sound, until_settled
from tests.failures import promised
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.heartbeat("5s")

METRICS = "127.0.0.1:9323"
DATA = "/var/lib/shoal"
DOCTOR_S = 45.0
"""Detects a check that hangs. The command takes up to 10 s on an idle machine, and over 15 s beside other tests."""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """The worker's disk can be made small."""
    with running(f"{RUN}-see", managers=3, workers=1, registry=False, daemon_args=["--metrics-addr", METRICS]) as found:
        found.stop("w1")
        assert found.run("w1", "mount", "-t", "tmpfs", "-o", "size=64g", "tmpfs", DATA).returncode == 0
        found.start("w1")
        swarm.form(found)
        yield found


@pytest.fixture
def three(lab: Lab) -> Iterator[Lab]:
    with sound(lab) as found:
        yield found


def post(lab: Lab, path: str, body: Any) -> Any:
    answer = cli(lab).http("POST", f"/v1.44{path}", body)
    assert answer.status < 300, answer.body
    return answer.value


def swarm_events(lab: Lab, host: str, since: float) -> list[tuple[str, str, dict[str, str]]]:
    """What a manager has told of the swarm so far: kind, action and attributes."""
    wanted = quote(json.dumps({"scope": ["swarm"]}))
    answer = cli(lab, host).http("GET", f"/v1.44/events?since={since:.9f}&until={time.time():.9f}&filters={wanted}")
    events = [json.loads(line) for line in answer.body.splitlines()]
    return [(event["Type"], event["Action"], event["Actor"]["Attributes"]) for event in events]


def test_each_manager_reports_every_change(three: Lab) -> None:
    since = time.time()
    data = b64encode(b"x").decode()
    network = post(three, "/networks/create", {"Name": "seen-net", "Driver": "overlay"})["Id"]
    payload = {"Name": "seen", "Data": data}
    dependencies = {kind: post(three, f"/{kind}/create", payload)["ID"] for kind in ("secrets", "configs")}
    task = {"ContainerSpec": {"Image": "busybox:latest"}}
    spec = {"Name": "seen-web", "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": 0}}}
    service = post(three, "/services/create", spec)["ID"]
    cli(three).ok("service", "scale", "seen-web=1")
    cli(three).ok("node", "update", "--availability", "pause", "w1")
    cli(three).ok("node", "update", "--availability", "active", "w1")
    for path in (
        f"services/{service}",
        f"networks/{network}",
        *(f"{kind}/{ref}" for kind, ref in dependencies.items()),
    ):
        assert cli(three).http("DELETE", f"/v1.44/{path}").status < 300

    kinds = ("service", "network", "secret", "config")
    expected = {(kind, action) for kind in kinds for action in ("create", "remove")}

    def heard(host: str) -> bool:
        return expected <= {(kind, action) for kind, action, _ in swarm_events(three, host, since)}

    for host in MANAGERS:
        until(partial(heard, host), what=f"all events on {host}")
        updates = [
            (kind, attributes) for kind, action, attributes in swarm_events(three, host, since) if action == "update"
        ]
        assert ("service", {"name": "seen-web", "replicas.old": "0", "replicas.new": "1"}) in updates
        assert ("node", {"name": "w1", "availability.old": "active", "availability.new": "pause"}) in updates


BROKEN = {"Image": "busybox:latest", "Command": ["sh", "-c", "exit 3"]}
ABSENT = {"Image": "127.0.0.1:1/absent:1"}
SLEEPS = {"Image": "busybox:latest", "Command": ["sleep", "1000"], "StopGracePeriod": 1}


def create(lab: Lab, name: str, container: Any, **more: Any) -> Any:
    """Returns the spec."""
    again = {"Delay": 500_000_000}
    spec = {"Name": name, "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": again}} | more
    post(lab, "/services/create", spec)
    return spec


def measured(lab: Lab, host: str) -> set[tuple[str, str]]:
    """What `shoal_trouble` is about, and the name of who is in problem."""
    text = lab.run(host, "curl", "-s", f"http://{METRICS}/metrics").stdout
    return set(re.findall(r'^shoal_trouble\{about="(\w+)",kind="\w*",name="([\w-]+)"\}', text, re.MULTILINE))


async def until_reports_agree(lab: Lab, wrong: dict[tuple[str, str], str]) -> None:
    """Page, doctor and metrics name these problems, and no other. `wrong`: how each sentence begins."""
    first, seen = leader(lab, "m1"), set[tuple[str, str]]()
    assert first is not None
    end = time.monotonic() + DEADLINE_S
    with promised(30):
        while (seen := measured(lab, first)) != set(wrong) and time.monotonic() < end:
            await asyncio.sleep(0.5)
        assert seen == set(wrong)
    _, found = doctor(lab, "m2")
    found.pop("backup", None)  # a site without a backup has a warning, but no metric
    assert set(found) == {about for about, _ in wrong}
    for (about, _), words in wrong.items():
        assert any(text.startswith(words) for text in found[about]), (words, found)
    async with Browser() as browser:
        with serve_web_ui(lab.socket("m3")) as link:
            tab = await browser.open(link)
            for words in wrong.values():
                await tab.until_text(words.strip())


async def test_web_ui_doctor_and_metrics_agree_about_services_and_disks(three: Lab) -> None:
    create(three, "crashes", BROKEN)
    create(three, "imageless", ABSENT)
    nowhere = {"ContainerSpec": SLEEPS, "Placement": {"Constraints": ["node.id==x"]}}
    create(three, "waits", SLEEPS, TaskTemplate=nowhere)
    update = {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000}
    spec = create(three, "stuck", SLEEPS, UpdateConfig=update)
    until(lambda: "1/1" in cli(three).ok("service", "ls", "--filter", "name=stuck"), what="its task")
    spec["TaskTemplate"]["ContainerSpec"] = BROKEN
    version = cli(three).http("GET", "/v1.44/services/stuck").value["Version"]["Index"]
    post(three, f"/services/stuck/update?version={version}", spec)
    assert three.run("w1", "fallocate", "-l", "200m", f"{DATA}/filler").returncode == 0
    used = int(three.run("w1", "df", "--output=used", "-k", DATA).stdout.split()[-1])
    assert three.run("w1", "mount", "-o", f"remount,size={used + 10_000}k", DATA).returncode == 0
    try:
        await until_reports_agree(
            three,
            {
                ("tasks", "crashes"): "crashes exits with code 3 ",
                ("tasks", "imageless"): "imageless cannot pull its image 127.0.0.1:1/absent:1, ",
                ("tasks", "waits"): "waits is missing 1 task",
                ("tasks", "stuck"): "stuck exits with code 3 ",
                ("updates", "stuck"): "stuck: update paused",
                ("disk", "w1"): "The disk of w1 is 9",
            },
        )

        def looped() -> str | None:
            """What is listed while a task runs, or is about to: between two tasks there is none to tell it."""
            said = cli(three).ok("service", "ps", "--no-trunc", "--format", "{{.Error}}", "crashes")
            return said if re.search(r'^"exits with code 3 .*, \d+ times in \d+ \w+"$', said, re.MULTILINE) else None

        said = until(looped, what="the crash loop to be listed")
        assert '"task: non-zero exit (3)"' in said.splitlines()
    finally:
        three.run("w1", "mount", "-o", "remount,size=64g", DATA)
        three.run("w1", "rm", f"{DATA}/filler")
        cli(three).ok("service", "rm", "crashes", "imageless", "waits", "stuck")
    # The node's own check of its disk is periodic, and later tests need a healthy swarm.
    until(lambda: "disk" not in doctor(three, "m2")[1], what="the end of the disk's warning")


def test_the_remaining_managers_report_the_new_leader(three: Lab) -> None:
    since, first = time.time(), leader(three, "m1")
    assert first is not None
    three.kill(first)
    others = [name for name in MANAGERS if name != first]

    def heard(host: str) -> bool:
        changes = [attributes for _, _, attributes in swarm_events(three, host, since) if "leader.new" in attributes]
        led = {change["name"]: change["leader.new"] for change in changes}
        return led.get(first) == "false" and "true" in led.values()

    for host in others:
        until(partial(heard, host), what=f"the new leader on {host}")

    def reached(host: str) -> list[str]:
        changes = [attributes for _, _, attributes in swarm_events(three, host, since) if attributes["name"] == first]
        return [change["reachability.new"] for change in changes if "reachability.new" in change]

    until(lambda: [reached(host) for host in others] == [["unreachable"]] * 2, what="who is gone")
    three.start(first)
    both = ["unreachable", "reachable"]
    until(lambda: [reached(host) for host in others] == [both] * 2, what="who is back")


def doctor(lab: Lab, host: str) -> tuple[int, dict[str, list[str]]]:
    """Its status, and what it says besides `ok`, by its subject."""
    began = time.monotonic()
    done = lab.run(host, str(VENV_BIN / "shoal"), "doctor", "--json")
    assert time.monotonic() - began < DOCTOR_S
    assert not done.stderr, done.stderr
    found: dict[str, list[str]] = {}
    for finding in json.loads(done.stdout):
        if finding["Level"] != "ok":
            found.setdefault(finding["About"], []).append(finding["What"])
    return done.returncode, found


def test_the_doctor_finds_nothing_wrong_with_a_healthy_swarm(three: Lab) -> None:
    assert {host: doctor(three, host) for host in (*MANAGERS, "w1")} == dict.fromkeys((*MANAGERS, "w1"), (0, {}))


def test_the_doctor_names_lost_and_hanging_nodes(three: Lab) -> None:
    three.kill("w1")
    first = leader(three, "m1")
    victim = next(name for name in MANAGERS if name != first)
    three.kill(victim, signal.SIGSTOP)
    others = [name for name in MANAGERS if name != victim]
    try:
        until(lambda: not is_settled(three, 4, others[0]), what="the swarm to see it")

        def told_dead(host: str) -> bool:
            return any(text.startswith("Node w1 is down") for text in doctor(three, host)[1].get("nodes", []))

        for host in others:
            until(partial(told_dead, host), what=f"the dead node to be told on {host}")
        status, found = doctor(three, others[1])
        assert status == 1
        assert any(f"manager {victim} at" in text for text in found["managers"])
        assert not any("cannot accept changes" in text for text in found["managers"])
        status, found = doctor(three, victim)
        assert (status, list(found)) == (1, ["daemon"])
    finally:
        three.kill(victim, signal.SIGCONT)


def test_the_doctor_reports_a_lost_majority(three: Lab) -> None:
    three.partition(["m1"], ["m2", "m3", "w1"])
    until(lambda: leader(three, "m1") is None, what="m1 to be without a leader")
    status, found = doctor(three, "m1")
    assert status == 1
    assert [text.partition(":")[0] for text in found["managers"]][-1] == "the swarm cannot accept changes"
    assert sum("is unreachable" in text for text in found["managers"]) == 2


async def test_web_ui_doctor_and_metrics_agree_about_a_node_that_fails_and_returns(three: Lab) -> None:
    for _ in range(3):
        three.kill("w1")
        until(lambda: not is_settled(three, 4), what="w1 to be missed")
        three.start("w1")
        until_settled(three, 4)
    # The earlier tests may have taken a manager down as often.
    others = [
        problem["Name"] for problem in cli(three).http("GET", "/swarm/troubles").value if "flapping/" in problem["Key"]
    ]
    await until_reports_agree(three, {("nodes", name): f"Node {name} is flapping: down " for name in ("w1", *others)})
