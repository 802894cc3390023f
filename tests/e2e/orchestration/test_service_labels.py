"""What labels of services promise, while the leader is killed."""

import json
import sys
from typing import Any

import pytest

from lab.lab import Lab
from lab.paths import ROOT
from tests.e2e.client import ModernDocker, fetch
from tests.e2e.managers import leader
from tests.e2e.services import seconds
from tests.support.waiting import until

ALLOWING = ("env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "daemon.main", "--allow-service-options")


def created(modern_docker: ModernDocker, service: str) -> list[float]:
    """When each run of a job began, in seconds, the first one first. A run goes on elsewhere if its node is lost."""
    found = modern_docker.http("GET", f'/v1.44/tasks?filters={{"service":["{service}"]}}').value
    runs: dict[int, str] = {}
    for row in sorted(found, key=lambda task: str(task["CreatedAt"])):
        runs.setdefault(row["JobIteration"].get("Index", 0), row["CreatedAt"])
    return sorted(seconds(run) for run in runs.values())


def leader_and_other(lab: Lab) -> tuple[str, str]:
    """The leader, and another manager."""
    first = leader(lab, "m1")
    assert first is not None
    return first, next(name for name in ("m1", "m2", "m3") if name != first)


def test_a_leader_change_neither_repeats_nor_skips_a_scheduled_run(swarm_lab: Lab) -> None:
    first, other = leader_and_other(swarm_lab)
    modern_docker = ModernDocker(swarm_lab.socket(other))
    job = ("--mode", "replicated-job", "--name", "ticks", "--label", "shoal.schedule=*/4 * * * * *")
    modern_docker.ok("service", "create", "--detach", *job, "busybox", "true")
    until(lambda: len(created(modern_docker, "ticks")) >= 1, what="the first run")
    swarm_lab.kill(first)
    until(lambda: len(created(modern_docker, "ticks")) >= 4, what="runs under another leader")
    times = created(modern_docker, "ticks")
    assert len({int(time // 4) for time in times}) == len(times), f"two runs for the same time: {times}"


def test_services_come_back_in_their_order_with_their_data(swarm_lab: Lab) -> None:
    modern_docker = ModernDocker(swarm_lab.socket("m1"))
    store = ("--name", "store", "--label", "shoal.volumes=stay", "--mount", "type=volume,src=kept,dst=/data")
    script = "hostname >>/data/seen; exec sleep 1000"
    modern_docker.ok("service", "create", "--detach", *store, "--restart-delay", "1s", "busybox", "sh", "-c", script)
    modern_docker.ok(
        "service", "create", "--detach", "--name", "shop", "--label", "shoal.after=store", "busybox", "sleep", "1000"
    )

    def nodes(service: str) -> list[str]:
        rows = modern_docker.rows("service", "ps", "-f", "desired-state=running", service)
        return [row["Node"] for row in rows if row["CurrentState"].startswith("Running")]

    until(lambda: len(nodes("store")) == len(nodes("shop")) == 1, what="both services")
    (home,) = nodes("store")
    modern_docker.ok("node", "update", "--availability", "drain", home)
    until(lambda: not nodes("store"), what="the drained node to be empty")

    def reasons() -> str:
        return " ".join(row["Error"] for row in modern_docker.rows("service", "ps", "--no-trunc", "store"))

    until(lambda: "no suitable node" in reasons(), what="the reason for the wait")
    modern_docker.ok("node", "update", "--availability", "active", home)
    until(lambda: nodes("store") == [home], what="the service where its data is")


def test_devices_go_to_the_node_that_allows_them_also_under_a_new_leader(swarm_lab: Lab) -> None:
    first, other = leader_and_other(swarm_lab)
    modern_docker, worker = ModernDocker(swarm_lab.socket(other)), ModernDocker(swarm_lab.socket("w1"))
    device = ("--label", "shoal.run.devices=/dev/full:/dev/xfull")
    modern_docker.ok("service", "create", "--detach", "--name", "stick", *device, "busybox", "sleep", "1000")

    def task_errors() -> str:
        return " ".join(row["Error"] for row in modern_docker.rows("service", "ps", "--no-trunc", "stick"))

    until(lambda: "shoal.run.* are not allowed on 5 nodes" in task_errors(), what="the reason for the wait")
    swarm_lab.kill(first)
    swarm_lab.stop("w1")
    swarm_lab.start("w1", program=ALLOWING)
    listed = ("ps", "-q", "--filter", "name=^stick")
    container = until(lambda: worker.ok(*listed) or None, what="the task on the node that allows it")
    assert worker.ok("exec", container, "ls", "/dev/xfull") == "/dev/xfull"
    modern_docker.ok("service", "rm", "stick")
    swarm_lab.stop("w1")  # the fixture starts it again as it was


def test_an_update_waits_for_its_promotion_also_under_a_new_leader(swarm_lab: Lab) -> None:
    first, other = leader_and_other(swarm_lab)
    modern_docker = ModernDocker(swarm_lab.socket(other))
    settings = ("--replicas", "3", "--stop-grace-period", "100ms", "--label", "shoal.canary=1")
    modern_docker.ok("service", "create", "--detach", "--name", "trial", *settings, "busybox", "sleep", "1000")

    def versions() -> list[str]:
        """Of the running tasks."""
        found = modern_docker.http(
            "GET", '/v1.44/tasks?filters={"service":["trial"],"desired-state":["running"]}'
        ).value
        running = [task["Spec"]["ContainerSpec"] for task in found if task["Status"]["State"] == "running"]
        return sorted("".join(task.get("Env") or ["V=1"]) for task in running)

    until(lambda: versions() == ["V=1"] * 3, what="the first version")
    modern_docker.ok("service", "update", "--detach", "--env-add", "V=2", "trial")
    until(lambda: versions() == ["V=1", "V=1", "V=2"], what="one task of the new version")
    swarm_lab.kill(first)

    def message() -> str:
        status = modern_docker.http("GET", "/v1.44/services/trial").value.get("UpdateStatus") or {}
        return str(status.get("Message"))

    until(lambda: leader(swarm_lab, other) not in (None, first), what="another leader")
    assert versions().count("V=2") == 1
    assert message().startswith("canary: 1 of 3 tasks are new")
    modern_docker.ok("service", "update", "--detach", "--label-add", "shoal.promote=2", "trial")
    until(lambda: versions() == ["V=2"] * 3, what="the new version everywhere")


def test_a_published_port_moves_with_its_address_and_answers_by_ipv6(swarm_lab: Lab) -> None:
    first, other = leader_and_other(swarm_lab)
    modern_docker, six = ModernDocker(swarm_lab.socket(other)), {"w1": "fd99::1", "w2": "fd99::2", other: "fd99::3"}
    for host, address in six.items():
        swarm_lab.run(host, "ip", "address", "add", f"{address}/64", "dev", "eth0", "nodad")
    places = {host: (swarm_lab.host(host).address, f"[{six[host]}]") for host in ("w1", "w2")}

    def answering() -> list[str]:
        """The workers' addresses at which the port answers another host."""
        found = [address for both in places.values() for address in both]
        return [address for address in found if fetch(swarm_lab, other, f"http://{address}:8090/")]

    try:
        modern_docker.ok("node", "update", "--label-add", "front=eth0", "w1")
        site = ("--name", "site", "-p", "8090:80", "--label", "shoal.publish.8090=node.labels.front")
        script = "echo hello >/index.html; exec httpd -f -h /"
        modern_docker.ok("service", "create", "--detach", *site, "busybox", "sh", "-c", script)
        until(lambda: answering() == [*places["w1"]], what="the port on the first worker alone")
        swarm_lab.kill(first)
        until(lambda: not modern_docker.run("node", "update", "--label-rm", "front", "w1").code, what="a leader")
        modern_docker.ok("node", "update", "--label-add", "front=eth0", "w2")
        until(lambda: answering() == [*places["w2"]], what="the port on the second worker alone")
        modern_docker.ok("service", "update", "--detach", "--label-rm", "shoal.publish.8090", "site")
        until(lambda: answering() == [*places["w1"], *places["w2"]], what="the port everywhere")
    finally:
        for host, address in six.items():
            swarm_lab.run(host, "ip", "address", "del", f"{address}/64", "dev", "eth0")


@pytest.mark.heartbeat("2s")  # heartbeats carry the usage
def test_a_busy_service_scales_up_while_the_leader_is_killed(swarm_lab: Lab) -> None:
    first, other = leader_and_other(swarm_lab)
    modern_docker = ModernDocker(swarm_lab.socket(other))
    busy = ("--limit-cpu", "0.05", "busybox", "sh", "-c", "while :; do :; done")
    modern_docker.ok("service", "create", "--detach", "--name", "busy", "--label", "shoal.scale=2-3 cpu=50%", *busy)

    def service() -> dict[str, Any]:
        (found,) = json.loads(modern_docker.ok("service", "inspect", "busy"))
        return dict(found)

    def count() -> int:
        return int(service()["Spec"]["Mode"]["Replicated"]["Replicas"])

    assert count() == 2, "the least number, for nobody named one"
    swarm_lab.kill(first)
    until(lambda: count() == 3, what="a third task under another leader")
    assert [row["Replicas"].split("/")[1] for row in modern_docker.rows("service", "ls")] == ["3"]
    scaling = modern_docker.http("GET", "/v1.44/services/busy").value["LastScaling"]
    assert (scaling["Before"], scaling["After"]) == (2, 3)
    assert scaling["Reason"].endswith("50% wanted")
