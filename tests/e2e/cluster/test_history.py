"""What remains of a service that crashed and was removed."""

from __future__ import annotations

from collections.abc import Iterator
from subprocess import CompletedProcess

import pytest

from lab import swarm as swarms
from lab.lab import Lab, running
from lab.paths import VENV_BIN
from lab.wait import until
from tests.e2e.conftest import RUN
from tests.e2e.services import NS, Swarm, spec

pytestmark = pytest.mark.timeout(300)
HARM = "<img src=x onerror=window.harmed=1>"
CRASH = f'n=$(($(cat /runs/n || echo 0) + 1)); echo $n >/runs/n; echo "panic in run $n: {HARM}" >&2; exit 3'
CRASHES = 3


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """`shop_worker` has crashed on w1 more often than the task history holds, and is removed."""
    with running(f"{RUN}-history", managers=2, workers=1) as found:
        swarms.form(found)
        swarm = Swarm(found)
        found.docker("m1", "swarm", "update", "--task-history-limit=1")
        mounts = [{"Type": "volume", "Source": "runs", "Target": "/runs"}]
        container = {"Mounts": mounts, "Labels": {"com.docker.stack.namespace": "shop"}}
        task = {"Placement": {"Constraints": ["node.hostname==w1"]}, "RestartPolicy": {"Delay": NS // 2}}
        swarm.create(spec("shop_worker", "sh", "-c", CRASH, container=container, task=task))
        swarm.create(spec("web", "sh", "-c", "echo serving; sleep 1d", Mode={"Global": {}}))

        def runs() -> int:
            return int(found.run("w1", "cat", "/var/lib/shoal/volumes/runs/_data/n").stdout or 0)

        until(lambda: runs() > CRASHES, timeout_s=90, what="crashes")
        swarm.running("web", 3)
        swarm.remove("shop_worker")
        until(lambda: "shop_worker" not in found.docker("w1", "ps", "-a"), timeout_s=60, what="no containers")
        yield found


def shoal(lab: Lab, *words: str) -> CompletedProcess[str]:
    return lab.run("m2", str(VENV_BIN / "shoal"), *words)


def test_logs_outlive_their_tasks_and_their_service(lab: Lab) -> None:
    done = shoal(lab, "logs", "shop", "--since=1h", "--grep=panic in run [1-3]:")
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == [f"shop_worker.1@w1 | panic in run {n}: {HARM}" for n in (1, 2, 3)]
    assert "panic in run 1" in shoal(lab, "logs", "shop_worker").stdout
    assert "not found" in shoal(lab, "logs", "never").stderr


@pytest.mark.parametrize("query", ["", "services=web&grep=(", "services=web&tail=-1", "services=web&since=x"])
def test_an_invalid_search_is_refused(lab: Lab, query: str) -> None:
    assert Swarm(lab).call("GET", f"/swarm/logs/search?{query}").status == 400


def test_a_node_that_does_not_respond_is_named(lab: Lab) -> None:
    lab.stop("w1")
    try:
        done = shoal(lab, "logs", "web", "--grep=serving")
    finally:
        lab.start("w1")
    assert (done.returncode, sorted(done.stdout.splitlines())) == (1, ["web@m1 | serving", "web@m2 | serving"])
    assert "node w1: " in done.stderr
    until(lambda: "panic in run 1" in shoal(lab, "logs", "shop").stdout, timeout_s=60, what="the logs of w1")
