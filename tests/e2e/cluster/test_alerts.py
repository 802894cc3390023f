"""The drill: ordinary operation sends nothing, and each fault is sent and later resolved.

The receiver runs on the lab's registry host, which no incident touches. Incidents that do not affect each other run at
the same time.
"""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from api.types.overview import FAULT
from base.clock import NS, parse_time
from lab import cgroups, swarm
from lab.lab import Lab, running
from lab.network import REGISTRY
from lab.paths import CGROUP, VENV_BIN
from tests.browser import Browser, serve_web_ui
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.support import alertreceiver
from tests.support.waiting import until

pytestmark = [pytest.mark.heartbeat("5s"), pytest.mark.timeout(900)]
HOOK = f"http://{REGISTRY}:8099/hook"
DATA = "/var/lib/shoal"
SERVE = "echo ok >/tmp/index.html; exec httpd -f -p 80 -h /tmp"
FAIL_REQUESTS = "mkdir /tmp/cgi-bin; cd /tmp/cgi-bin; printf '#!/bin/sh\\necho Status: 500\\necho\\n' >x; chmod +x x; "
HANG_REQUESTS = "mkdir /tmp/cgi-bin; cd /tmp/cgi-bin; printf '#!/bin/sh\\nsleep 1d\\n' >x; chmod +x x; "
SLEEP = ("busybox", "sleep", "1d")
QUICK = ("--stop-grace-period=1s", "--no-resolve-image", "-d")


class Newest(Docker):
    def environment(self) -> dict[str, str]:
        return super().environment() | {"DOCKER_API_VERSION": "1.41"}


class Drill:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.docker = Newest(lab.socket("m1"))
        self.checked = 0

    def sh(self, host: str, script: str) -> str:
        done = self.lab.run(host, "sh", "-c", script)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def alerts(self, words: str) -> str:
        return self.sh("m1", f"{VENV_BIN / 'shoal'} alerts {words}")

    def create(self, name: str, *words: str, on: str = "") -> None:
        where = [f"--constraint=node.hostname=={on}"] if on else []
        self.docker.ok("service", "create", *QUICK, f"--name={name}", *where, *words)

    def update(self, name: str, *words: str) -> None:
        self.docker.ok("service", "update", "-d", "--no-resolve-image", *words, name)

    def messages(self) -> list[dict[str, Any]]:
        """Those that no check has accounted for."""
        lines = self.sh("registry", "cat /run/alerts.jsonl").splitlines()
        return [json.loads(line) for line in lines[self.checked :]]

    def sent_problems(self, status: str) -> list[dict[str, Any]]:
        return [
            problem for message in self.messages() if message["Status"] == status for problem in message["Problems"]
        ]

    def problems(self) -> list[dict[str, Any]]:
        return list(self.docker.http("GET", "/swarm/troubles").value)

    def wait_running(self, *names: str) -> None:
        def runs() -> bool:
            reports = {report["Name"]: report for report in self.docker.http("GET", "/swarm/status").value}
            return all(
                report["RunningTasks"] == report["DesiredTasks"] > 0
                and (report["Rollout"] or {}).get("State") != "updating"
                for report in map(reports.__getitem__, names)
            )

        until(runs, what=f"{names} to run", interval_s=0.5)

    def wait_for(self, status: str, names: Mapping[str, str], timeout_s: float) -> None:
        def all_told() -> bool:
            return names.keys() <= {name_of(problem) for problem in self.sent_problems(status)}

        with suppress(Exception):
            until(all_told, timeout_s=timeout_s, what=status, interval_s=1)
        assert all_told(), json.dumps([self.messages(), self.problems()], indent=1)

    def expect_faults(self, texts: Mapping[str, str], timeout_s: float = 120) -> None:
        """`texts`: by `check:name`, a part of each sentence. Other faults must concern the same objects, or follow."""
        self.wait_for("firing", texts, timeout_s)
        names = {name.partition(":")[2] for name in texts}
        first = {}
        for message in self.messages():
            for problem in message.get("Problems", []):
                first.setdefault(name_of(problem), (message, problem))
        for name, (message, problem) in first.items():
            assert problem.get("Name", "") in names or "Cause" in problem, message["Text"]
            assert texts.get(name, "") in problem["What"], message["Text"]
            assert parse_time(message["Time"]) - parse_time(problem["Since"]) < 120 * NS or "run-overdue" in name

    def expect_resolutions(self, texts: Mapping[str, str], timeout_s: float = 150, *, once: bool = True) -> None:
        """Of all faults since the last call, with the same key and start time."""
        self.wait_for(
            "resolved", dict.fromkeys(map(name_of, self.sent_problems("firing")), "") | dict(texts), timeout_s
        )
        firing, resolved = (
            sorted((problem["Key"], problem["Since"] if once else "") for problem in self.sent_problems(status))
            for status in ("firing", "resolved")
        )
        assert set(firing) == set(resolved), json.dumps(self.messages(), indent=1)
        assert not once or len(resolved) == len(set(resolved))
        self.checked += len(self.messages())

    def expect_silence(self) -> None:
        """A fault that is no longer listed cannot be sent any more, and the queue shows what is on its way."""
        until(lambda: all(problem["Severity"] != FAULT for problem in self.problems()), what="no fault")
        (receiver,) = self.docker.http("GET", "/swarm/alerts").value["Receivers"]
        assert (self.messages(), receiver["Open"], receiver["Queued"]) == ([], [], 0)

    def wait_down(self, host: str) -> dict[str, Any]:
        def look() -> dict[str, Any] | None:
            return next((problem for problem in self.problems() if problem["What"] == f"Node {host} is down"), None)

        return until(look, what=f"{host} to be down", interval_s=0.5)

    def leader(self) -> str:
        rows = self.docker.ok("node", "ls", "--format={{.Hostname}} {{.ManagerStatus}}").splitlines()
        return next(row.split()[0] for row in rows if row.endswith("Leader"))

    @contextmanager
    def background(self, host: str, *argv: str) -> Iterator[None]:
        """The process ends with its standard input."""
        script = ["sh", "-c", '"$@" </dev/null >/dev/null & read _; kill $!', "sh", *argv]
        with subprocess.Popen(self.lab.command(host, script), env=self.lab.environment(), stdin=subprocess.PIPE):
            yield

    def requests(self, *services: str, path: str) -> AbstractContextManager[None]:
        """One for each service every second, through the proxy of m2."""
        curl = f"curl -sm5 -H Host:$site.test http://{self.lab.host('m2').address}{path}"
        return self.background(
            "registry", "sh", "-c", f"while sleep 1; do for site in {' '.join(services)}; do {curl}; done; done"
        )


def name_of(problem: Mapping[str, Any]) -> str:
    return f"{problem['Key'].partition('/')[0]}:{problem.get('Name', '')}"


def route(name: str, port: int = 80) -> tuple[str, ...]:
    return tuple(f"--label=shoal.http.{label}" for label in (f"host={name}.test", f"port={port}", "tls=off"))


@contextmanager
def drill_on(name: str, managers: int) -> Iterator[Drill]:
    with running(f"{RUN}-{name}", managers=managers, workers=1) as lab:
        swarm.form(lab)
        found = Drill(lab)
        found.sh("registry", "touch /run/alerts.jsonl")
        with found.background("registry", sys.executable, alertreceiver.__file__, "8099", "/run/alerts.jsonl"):
            until(lambda: lab.run("m1", "curl", "-s", HOOK).returncode == 0, what="the receiver")
            found.sh("m1", f"echo {HOOK} | {VENV_BIN / 'shoal'} alerts add hook -")
            assert found.alerts("test") == "hook: delivered\n"
            found.checked = 1
            yield found


def test_a_reboot_sends_nothing_and_a_lost_node_one_message_and_one_resolution() -> None:
    with drill_on("alert", managers=1) as drill:
        drill.docker.ok("swarm", "update", "--dispatcher-heartbeat=2s")
        drill.create("db", *SLEEP, on="w1")
        drill.wait_running("db")
        drill.alerts("set --delay 3s")

        drill.lab.shut_down("w1")
        assert drill.wait_down("w1")["Severity"] == "warning"
        drill.lab.start("w1")
        swarm.wait_ready(drill.lab, 2)
        drill.wait_running("db")
        drill.expect_silence()

        drill.lab.power_off("w1")
        drill.expect_faults(lost := {"node-down:w1": "Node w1 is down"})
        listed = drill.alerts("")
        assert "fault    Node w1 is down" in listed
        assert REGISTRY not in listed + drill.alerts("--json")
        drill.lab.start("w1")
        assert len(drill.messages()) == 1
        drill.expect_resolutions(lost)


def test_faults_that_become_outages_are_sent_again() -> None:
    with drill_on("worse", managers=1) as drill:
        drill.docker.ok("swarm", "update", "--dispatcher-heartbeat=2s")
        drill.alerts("set --delay 3s")
        page = "#!/bin/sh\\n[ -e /tmp/lock ] && sleep 1d\\necho Status: 500\\necho\\n"
        program = f"mkdir /tmp/cgi-bin; printf '{page}' >/tmp/cgi-bin/x; chmod +x /tmp/cgi-bin/x; {SERVE}"
        drill.create("web", *route("web"), "busybox", "sh", "-c", program, on="m1")
        drill.create("queue", "--replicas-max-per-node=1", *SLEEP, on="w1")
        drill.wait_running("web", "queue")
        drill.update("queue", "--replicas=2")  # only now: without a running task, the fault would begin as an outage

        def visitors(*paths: str) -> AbstractContextManager[None]:
            curl = f"curl -sm5 -HHost:web.test http://{drill.lab.host('m1').address}$path"
            return drill.background(
                "registry", "sh", "-c", f"while sleep 1; do for path in {' '.join(paths)}; do {curl} & done; done"
            )

        def levels() -> dict[str, str]:
            return {name_of(problem): problem["Level"] for problem in drill.sent_problems("firing")}

        with visitors("/", "/", "/", "/cgi-bin/x"):
            drill.expect_faults(mild := {"http-errors:web": "web fails ", "missing-tasks:queue": "missing 1 task"})
            assert levels() == dict.fromkeys(mild, "degraded")
        drill.sh("m1", "docker exec $(docker ps -qf name=web) touch /tmp/lock")
        drill.lab.power_off("w1")
        with visitors("/cgi-bin/x"):
            outages = dict.fromkeys([*mild, "site-down:web", "node-down:w1"], "down")
            until(lambda: levels() == outages, what="the outages", interval_s=1)
        assert any("got no response" in problem.get("Why", "") for problem in drill.sent_problems("firing"))


# --- the whole drill --------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def whole() -> Iterator[Drill]:
    with drill_on("drill", managers=3) as drill:
        drill.docker.ok("network", "create", "-d", "overlay", "back")
        yield drill


@pytest.fixture
def drill(whole: Drill) -> Iterator[Drill]:
    whole.checked += len(whole.messages())
    yield whole
    if services := whole.docker.ok("service", "ls", "-q").split():
        whole.docker.ok("service", "rm", *services)


def test_ordinary_operation_sends_no_alert(drill: Drill) -> None:
    lab, docker = drill.lab, drill.docker
    drill.alerts("set --delay 10s")
    health = ("--health-cmd=wget -qO- localhost", "--health-interval=2s", "--health-start-period=100s")
    drill.create("slow", *route("slow"), *health, "busybox", "sh", "-c", f"sleep 70; {SERVE}", on="m2")
    drill.create("web", *route("web"), "--replicas=2", "--update-order=start-first", "busybox", "sh", "-c", SERVE)
    drill.create("agent", "--mode=global", "--network=back", *SLEEP)
    drill.create("pinned", *route("pinned"), "busybox", "sh", "-c", SERVE, on="w1")
    drill.create("cache", "--mount=src=cache,dst=/cache", "--replicas=4", *SLEEP)
    drill.create("periodic", "--restart-delay=60s", "busybox", "sleep", "2")
    drill.create("cron", "--mode=replicated-job", "--label=shoal.schedule=* * * * *", "busybox", "true")
    drill.create("job", "--mode=replicated-job", "busybox", "true")
    drill.create("canary", "--label=shoal.canary=1", "--replicas=2", *SLEEP)
    drill.create("moves", "--label=shoal.volumes=move", "--mount=src=moves,dst=/data", *SLEEP, on="m3")
    drill.wait_running("web", "agent", "pinned", "cache", "canary", "moves")
    drill.update("canary", "--env-add=A=1")
    drill.update("moves", "--constraint-rm=node.hostname==m3", "--constraint-add=node.hostname==m2")
    for change in ("--env-add=A=1", "--replicas=0", "--replicas=2"):
        drill.update("web", change)
        if change != "--replicas=0":
            drill.wait_running("web")

    with drill.requests("web", "pinned", path="/"):
        for _ in range(3):
            lab.shut_down("w1")
            assert drill.wait_down("w1")["Severity"] == "warning"
            lab.start("w1")
            swarm.wait_ready(lab, 4)
            drill.wait_running("pinned", "agent")

    # A drain that leaves a site without a node is a fault, and one that leaves another service so is not.
    drill.update("pinned", *(f"--label-rm=shoal.http.{name}" for name in ("host", "port", "tls")))
    docker.ok("node", "update", "--availability=drain", "w1")
    lab.power_off("w1")
    assert drill.wait_down("w1")["Severity"] == "warning"
    lab.start("w1")
    swarm.wait_ready(lab, 4)

    lab.stop(leader := drill.leader())
    lab.start(leader)
    swarm.wait_ready(lab, 4)
    drill.wait_running("slow")
    docker.ok("node", "update", "--availability=drain", "m3")
    lab.shut_down("m3")
    assert drill.wait_down("m3")["Severity"] == "warning"
    lab.start("m3")
    swarm.wait_ready(lab, 4)
    for node in ("w1", "m3"):
        docker.ok("node", "update", "--availability=active", node)
    drill.wait_running("slow", "web", "agent", "pinned", "cache", "moves")
    assert docker.ok("service", "ps", "--format={{.Node}}", "moves").split()[0] == "m2"
    drill.expect_silence()


def test_alerts_for_incidents_of_services(drill: Drill) -> None:
    """With the default delay."""
    drill.alerts("set --delay 30s")
    job, minutely = "--mode=replicated-job", "--label=shoal.schedule=* * * * *"
    drill.create("hangs", job, minutely, *SLEEP)
    drill.create("replaced", job, minutely, "--label=shoal.schedule.overlap=replace", *SLEEP)
    drill.create("hung", *route("hung"), "busybox", "sh", "-c", HANG_REQUESTS + SERVE)
    drill.create("oom", "--limit-memory=16m", "busybox", "sh", "-c", "sleep 40; exec tail /dev/zero")
    drill.create("slow-crash", "busybox", "sh", "-c", "sleep 45; exit 3")
    drill.create("crash", "busybox", "sh", "-c", "sleep 2; exit 3")
    drill.create("cron", job, minutely, "--restart-condition=none", "busybox", "false")
    drill.create("errors", *route("errors"), "busybox", "sh", "-c", FAIL_REQUESTS + SERVE)
    drill.create("port", *route("port", 81), "--label=shoal.port-check=false", "busybox", "sh", "-c", SERVE)
    drill.create("sick", *route("sick"), "--health-cmd=false", "--health-interval=20s", *SLEEP)
    drill.create("image", f"{REGISTRY}:5000/absent:1")
    drill.create("rollback", "--update-failure-action=rollback", *SLEEP)
    syslog = ("--log-driver=syslog", f"--log-opt=syslog-address=tcp://{REGISTRY}:8514")
    listen = "import socket, time; s = socket.create_server(('', 8514)); time.sleep(600)"
    with drill.background("registry", sys.executable, "-c", listen):
        drill.create("logs", *syslog, "busybox", "sh", "-c", "while sleep 1; do date; done")
        drill.wait_running("logs", "errors", "port", "rollback", "hung")
    drill.update("rollback", "--args=false")
    incidents = {
        "run-overdue:hangs": "The scheduled run of hangs has not ended",
        "no-success:replaced": "No scheduled run of replaced has succeeded",
        "site-down:hung": "The site hung.test is down",
        "crash-loop:oom": "oom runs out of memory after 4",
        "crash-loop:slow-crash": "slow-crash exits with code 3 after 4",
        "crash-loop:crash": "crash exits with code 3 after ",
        "run-failed:cron": "The last run of cron failed",
        "http-errors:errors": "errors fails 100% of its requests",
        "site-down:errors": "The site errors.test is down",
        "route:port": "Requests for port get a 503",
        "site-down:sick": "The site sick.test is down",
        "crash-loop:image": "image cannot pull its image",
        "update:rollback": "The update of rollback failed, and was rolled back",
        "log-receiver:logs": "logs: the syslog receiver of its logs is unreachable",
    }
    with drill.requests("errors", "port", path="/cgi-bin/x"), drill.requests("hung", path="/cgi-bin/x"):
        drill.expect_faults(incidents, timeout_s=300)
        drill.lab.stop(leader := drill.leader())  # a new leader repeats nothing
        drill.lab.start(leader)
        swarm.wait_ready(drill.lab, 4)
        for name in ("errors", "hung"):
            drill.update(name, "--args=sh -c '" + SERVE + "'")
        drill.update("port", "--label-add=shoal.http.port=80")
        drill.update("sick", "--no-healthcheck", "--args=sh -c '" + SERVE + "'")
        drill.update("image", "--image=busybox", "--args=sleep 1d")
        drill.update("logs", "--log-driver=json-file")
        for name in ("oom", "slow-crash", "crash"):
            drill.update(name, "--args=sleep 1d")
        for name in ("hangs", "cron", "replaced"):
            drill.update(name, "--args=true", "--force")
        drill.update("rollback", "--env-add=FIXED=1")
        drill.expect_resolutions(incidents)


def test_alerts_for_incidents_of_hosts(drill: Drill) -> None:
    lab = drill.lab
    drill.alerts("set --delay 10s")
    drill.create("agent", "--mode=global", "--network=back", *SLEEP)
    disk = "dst=/data,src=small,volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=size=10m"
    drill.create("db", f"--mount={disk}", *SLEEP, on="m2")
    drill.wait_running("agent", "db")
    lab.stop("w1")
    drill.sh("w1", f"mkdir /run/old && cp -a {DATA}/swarm /run/old && mount -t tmpfs -o size=8g,nr_inodes=1m x {DATA}")
    drill.sh("w1", f"cp -a /run/old/swarm {DATA}")
    drill.lab.start("w1")
    swarm.wait_ready(lab, 4)

    drill.sh("m2", "docker exec $(docker ps -qf name=db) sh -c 'head -c 10200000 /dev/zero >/data/big'")
    drill.sh("w1", f"fallocate -l 100m {DATA}/filler")
    used_kb, used_inodes = map(int, drill.sh("w1", f"df -k --output=used,iused {DATA}").split()[-2:])
    drill.sh("w1", f"mkdir {DATA}/many && cd {DATA}/many && seq 5000 | xargs touch")
    drill.sh("w1", f"mount -o remount,size={used_kb + 6000}k,nr_inodes={used_inodes + 5300} {DATA}")
    drill.sh(
        "m3",
        "nft 'add table inet drill; add chain inet drill in { type filter hook input priority -10; }; "
        "add rule inet drill in udp dport 4789 drop'",
    )
    incidents = {
        "volume-disk:m2": "the disk of volume small is 9",
        "disk:w1": "The disk of w1 is 9",
        "inodes:w1": "inodes are free",
        "overlay:m3": "Node m3 is unreachable on overlay networks",
    }
    drill.expect_faults(incidents)
    drill.sh("m2", "docker exec $(docker ps -qf name=db) rm /data/big")
    drill.sh("w1", f"mount -o remount,size=8g,nr_inodes=1m {DATA}")
    drill.sh("m3", "nft delete table inet drill")
    drill.expect_resolutions(incidents)


def test_alerts_for_a_host_at_its_memory_limit(drill: Drill) -> None:
    drill.alerts("set --delay 10s")
    hierarchy = next(hierarchy for hierarchy in cgroups.hierarchies() if hierarchy.v2 or "memory" in hierarchy.options)
    limit = (
        hierarchy.mount / CGROUP / drill.lab.name / "m3" / ("memory.max" if hierarchy.v2 else "memory.limit_in_bytes")
    )
    drill.sh("m3", "mkdir /run/big && mount -t tmpfs -o size=2g x /run/big && fallocate -l 1g /run/big/file")
    measure = 'from worker.engine.reserve.usage import *; print(cgroup_memory(find_groups("/")).used)'
    used = int(drill.sh("m3", f"{sys.executable} -c '{measure}'"))  # includes about 3 % for this process
    limit.write_text(str(used))
    try:
        drill.expect_faults(incident := {"memory:m3": "% of the memory"})
    finally:
        limit.write_text("max" if hierarchy.v2 else "-1")
        drill.sh("m3", "umount /run/big")
    drill.expect_resolutions(incident)


async def expect_old_state(socket: Path, picture: Path) -> None:
    async with Browser() as browser:
        with serve_web_ui(socket) as link:
            tab = await browser.open(link, width=1400)
            await tab.until_text("This manager has had no leader since")
            await tab.until("document.querySelectorAll('.node.down').length === 2")
            await tab.until_text("0/1")
            await tab.overview(picture, whole=True)
            await tab.click("nav a", "Alerts")
            await tab.until("/Sent to hook.*shop.test is down/s.test(document.body.innerText)")


@pytest.mark.timed
def test_alerts_for_lost_nodes(drill: Drill, tmp_path: Path) -> None:
    lab = drill.lab
    drill.alerts("set --delay 10s")
    drill.create("agent", "--mode=global", "--network=back", *SLEEP)
    drill.create("db", *route("db"), "busybox", "sh", "-c", SERVE, on="w1")
    drill.wait_running("agent", "db")

    began = time.monotonic()
    lab.power_off("w1")
    drill.expect_faults(worker := {"node-down:w1": "Node w1 is down"})
    assert time.monotonic() - began < 120
    drill.expect_faults(worker | {"site-down:db": "The site db.test is down"})
    assert drill.messages()[-1]["Title"] == "[shoal] Fault: The site db.test is down; Node w1 is down"
    lab.start("w1")
    drill.expect_resolutions(worker)

    leader = drill.leader()
    drill.docker = Newest(lab.socket(survivor := "m2" if leader == "m1" else "m1"))
    lab.power_off(leader)
    drill.expect_faults(manager := {f"node-down:{leader}": f" {leader} is "})
    assert "one more manager ends the quorum" in drill.sent_problems("firing")[0]["Why"]

    (second,) = {"m1", "m2", "m3"} - {leader, survivor}
    drill.create("shop", *route("shop"), "busybox", "sh", "-c", SERVE, on=second)
    drill.wait_running("shop")
    lab.power_off(second)
    lost = {"no-leader:": f"{survivor} has no leader, and cannot reach", f"node-down:{second}": " is unreachable"}
    drill.expect_faults(both := manager | lost | {"site-down:shop": f"The site shop.test is down at {survivor}"})
    assert "--force-new-cluster" not in drill.messages()[-1]["Text"]
    began = time.monotonic()
    assert drill.problems()[0]["Key"] == "no-leader"
    assert time.monotonic() - began < 5
    asyncio.run(expect_old_state(lab.socket(survivor), tmp_path / "leaderless.png"))
    lab.start(second)
    lab.start(leader)
    drill.expect_resolutions(both, once=False)  # the old leader and the survivor have both told of the first manager
    past = [entry["Text"] for entry in drill.docker.http("GET", "/swarm/timeline?kind=problem").value["Entries"]]
    assert any(text.startswith("The site shop.test is down") for text in past)
    assert any(text.endswith(("is unreachable", "is down")) and second in text for text in past)
