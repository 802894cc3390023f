"""`--metrics-addr`, as Prometheus reads it."""

import time

import pytest

from tests.integration.shoald import Api
from tests.support.dockerfile_language import context
from tests.support.metrics import api, metrics
from tests.support.waiting import DEADLINE_S

__all__ = ["api"]  # fixtures

pytestmark = pytest.mark.root


def test_metrics_count_containers_and_their_resource_usage(api: Api) -> None:
    before = metrics(api)
    busy = api.run("busy", "sh", "-c", "while :; do :; done")
    api.create("idle")
    now = metrics(api)
    states = "engine_daemon_container_states_containers"
    assert now[f'{states}{{state="running"}}'] == before[f'{states}{{state="running"}}'] + 1
    assert now[f'{states}{{state="stopped"}}'] == before[f'{states}{{state="stopped"}}'] + 1
    assert now['engine_daemon_container_actions_seconds_count{action="create"}'] == 2
    assert now["engine_daemon_events_total"] > before["engine_daemon_events_total"]
    assert now['shoal_events_total{action="create",type="container"}'] == 2
    own = [name for name in now if name.startswith("container_memory_usage_bytes") and 'name="busy"' in name]
    assert [busy in name for name in own] == [True]
    assert now[own[0]] > 0
    assert now["swarm_node_manager"] == 0


def test_starts_checks_networks_pulls_and_builds_are_timed(api: Api) -> None:
    before = metrics(api)
    api.run("checked", Healthcheck={"Test": ["CMD", "false"], "Interval": 50_000_000, "Retries": 1})
    assert api("POST", "/images/create", fromImage="127.0.0.1:1/none", tag="1").status >= 400
    dockerfile = context("FROM busybox\nRUN true\n", {})
    assert b"Successfully built" in api("POST", "/build", dockerfile).body
    deadline = time.monotonic() + DEADLINE_S
    while not (now := metrics(api))["engine_daemon_health_checks_failed_total"]:
        assert time.monotonic() < deadline
        time.sleep(0.1)
    api.ok("DELETE", "/containers/checked", force=1)
    now = metrics(api)

    def more(name: str) -> float:
        return now[name] - before[name]

    assert more('engine_daemon_container_actions_seconds_count{action="start"}') >= 1
    assert more('engine_daemon_container_actions_seconds_count{action="delete"}') == 1
    assert more('engine_daemon_network_actions_seconds_count{action="allocate"}') >= 1
    assert more('engine_daemon_network_actions_seconds_count{action="release"}') >= 1
    assert more("shoal_pulls_failed_total") == 1
    assert more("shoal_build_duration_seconds_count") == 1
    assert now["engine_daemon_health_checks_total"] >= now["engine_daemon_health_checks_failed_total"]


def test_a_manager_exports_swarm_metrics(api: Api) -> None:
    often = {"Dispatcher": {"HeartbeatPeriod": 1_000_000_000}}
    api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1", "Spec": often})
    spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Args": ["sleep", "9"]}}}
    api.ok("POST", "/services/create", spec | {"Mode": {"Replicated": {"Replicas": 0}}})
    now = metrics(api)
    assert (now["swarm_node_manager"], now["swarm_manager_leader"]) == (1, 1)
    assert now['swarm_manager_nodes{state="ready"}'] == now["swarm_manager_services_total"] == 1
    assert now["shoal_store_index"] > 0

    def of_this_node() -> list[float]:
        return [value for name, value in metrics(api).items() if name.startswith("shoal_node_")]

    deadline = time.monotonic() + DEADLINE_S
    while not (told := of_this_node()):
        assert time.monotonic() < deadline
        time.sleep(0.2)
    cpu, memory, used, size = told
    assert 0 <= cpu <= 1 < memory
    assert 0 < used < size
