"""Prometheus itself reads a daemon's metrics, and the dashboard asks for nothing that there is not."""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from lab.paths import tool
from tests.integration.shoald import Api, running
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root
METRICS, PROMETHEUS = "127.0.0.1:9323", "127.0.0.1:9090"
DOCS = Path(__file__).parents[3] / "docs"
DASHBOARD, ALERTS = DOCS / "grafana-dashboard.json", DOCS / "prometheus-alerts.yml"
CONFIG = f"""
rule_files: ["{ALERTS}"]
global: {{scrape_interval: 1s, scrape_timeout: 1s}}
scrape_configs: [{{job_name: shoal, static_configs: [{{targets: ["{METRICS}"]}}]}}]
"""
ASK = "import sys, urllib.request as u; print(u.urlopen(sys.argv[1], timeout=5).read().decode())"
VARIABLES = {"$instance": ".*", "$__rate_interval": "1m"}
"""Grafana fills them in."""


class Prometheus:
    """One that reads the daemon, in its network namespace."""

    def __init__(self, api: Api) -> None:
        self._enter = ["nsenter", "-t", str(api.pid), "-n"]

    def ask(self, expression: str) -> list[dict[str, Any]]:
        """What it answers now. Raises CalledProcessError while it does not, and for what is no expression."""
        return list(self.get(f"query?{urlencode({'query': expression})}")["result"])

    def get(self, path: str) -> dict[str, Any]:
        """The data of a response. Raises CalledProcessError for any other status than 200."""
        url = f"http://{PROMETHEUS}/api/v1/{path}"
        command = [*self._enter, sys.executable, "-I", "-c", ASK, url]
        done = subprocess.run(command, capture_output=True, text=True, check=True, env={"no_proxy": "*"})
        return dict(json.loads(done.stdout)["data"])

    def value(self, expression: str) -> float:
        """Waits until it has read one."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                if found := self.ask(expression):
                    return float(found[0]["value"][1])
            except subprocess.CalledProcessError:
                pass  # it begins
            assert time.monotonic() < deadline, f"nothing was read for {expression}"
            time.sleep(0.2)


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running("--metrics-addr", METRICS, "--metrics-containers") as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        found.run("busy", host={"NetworkMode": "bridge"})
        yield found


@pytest.fixture(scope="module")
def prometheus(api: Api, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    directory = tmp_path_factory.mktemp("prometheus")
    (directory / "config.yml").write_text(CONFIG)
    command = [
        *("nsenter", "-t", str(api.pid), "-n", str(tool("prometheus"))),
        *(f"--config.file={directory}/config.yml", f"--storage.tsdb.path={directory}/data"),
        f"--web.listen-address={PROMETHEUS}",
    ]
    with (directory / "log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield Prometheus(api)
        finally:
            process.terminate()


def test_prometheus_reads_the_metrics(api: Api, prometheus: Prometheus) -> None:
    assert prometheus.value('up{job="shoal"}') == 1
    assert prometheus.value("swarm_manager_leader") == 1
    assert prometheus.value('engine_daemon_container_states_containers{state="running"}') == 1
    assert prometheus.value('engine_daemon_container_actions_seconds_count{action="start"}') == 1
    assert prometheus.value("swarm_raft_transaction_latency_seconds_count") > 0
    api.run("second")
    assert prometheus.value('engine_daemon_container_states_containers{state="running"} == 2') == 2


def test_the_dashboard_queries_only_existing_metrics(prometheus: Prometheus) -> None:
    targets = [
        (panel["title"], target["expr"])
        for panel in json.loads(DASHBOARD.read_text())["panels"]
        for target in panel.get("targets", ())
    ]
    assert len(targets) > 20
    prometheus.value("container_memory_usage_bytes")
    served = {series["metric"]["__name__"] for series in prometheus.ask('{job="shoal"}')}
    named = {name for _, text in targets for name in re.findall(r"\b(?:[a-z]+_)+[a-z]+(?=\{)", text)}
    assert named - served == set()
    for title, text in targets:
        for variable, value in VARIABLES.items():
            text = text.replace(variable, value)
        assert prometheus.ask(text) is not None, title  # raises for what is no expression


def test_the_alert_rules_fire_for_an_unschedulable_service(api: Api, prometheus: Prometheus) -> None:
    rules = prometheus.get("rules")["groups"][0]["rules"]
    assert {rule["health"] for rule in rules} <= {"ok", "unknown"}
    queries = {rule["name"]: rule["query"] for rule in rules}
    assert prometheus.ask(queries["ShoalTrouble"]) == []
    container = {"Image": "busybox:latest"}
    task = {"ContainerSpec": container, "Placement": {"Constraints": ["node.labels.zone==moon"]}}
    api.ok("POST", "/services/create", {"Name": "web", "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": 1}}})
    assert prometheus.value(queries["ShoalTrouble"]) == 1
    (found,) = prometheus.ask(queries["ShoalTrouble"])
    assert found["metric"] == {"about": "tasks", "kind": "service", "name": "web"}
    assert prometheus.ask(queries["ShoalWithoutLeader"]) == []
