"""An image that was built on a manager runs on every node, without a registry."""

import json
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.network import REGISTRY
from tests.e2e.client import Docker, ModernDocker
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm, spec
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")


def build(docker: Docker, name: str, version: str) -> str:
    dockerfile = f'FROM busybox\nRUN echo {name} {version} >/version\nSTOPSIGNAL KILL\nCMD ["sleep", "1d"]\n'
    docker.ok("build", "-q", "-t", name, "-", stdin=dockerfile)
    return str(docker.inspect(name)["Id"])


def images(api: Swarm, service: str) -> list[str]:
    """The image of each running task, by its node's engine."""
    hosts = {node["ID"]: node["Description"]["Hostname"] for node in api.get("/nodes")}
    tasks = [task for task in api.tasks(service, "running") if task["DesiredState"] == "running"]
    return [Swarm(api.lab, hosts[task["NodeID"]]).container(task)["Image"] for task in tasks]


def runs(api: Swarm, service: str, image: str, count: int) -> None:
    api.until(lambda: images(api, service) == [image] * count, service, f"{count} tasks of {image}")


def holders(lab: Lab, image: str, *hosts: str) -> list[str]:
    return [host for host in hosts if Docker(lab.socket(host)).http("GET", f"/images/{image}/json").status == 200]


def test_a_build_on_a_follower_is_deployed_updated_and_rolled_back(swarm_lab: Lab, tmp_path: Path) -> None:
    follower = next(row["Hostname"] for row in swarm.nodes(swarm_lab, "m1") if row["ManagerStatus"] == "Reachable")
    docker, api = ModernDocker(swarm_lab.socket(follower)), Swarm(swarm_lab, follower)
    stack = tmp_path / "stack.yaml"

    def deploy(replicas: int) -> None:
        rules = {"parallelism": 0}
        options = {"replicas": replicas, "update_config": rules, "rollback_config": rules}
        web = {"image": "travels", "deploy": options | {"placement": {"constraints": ["node.role == worker"]}}}
        stack.write_text(json.dumps({"version": "3.8", "services": {"web": web}}))
        docker.ok("stack", "deploy", "-c", str(stack), "built")

    first = build(docker, "travels", "1")
    deploy(1)
    runs(api, "built_web", first, 1)
    second = build(docker, "travels", "2")
    docker.ok("service", "scale", "-d", "built_web=2")
    runs(api, "built_web", first, 2)
    deploy(3)
    runs(api, "built_web", second, 3)
    docker.ok("service", "rollback", "-d", "built_web")
    runs(api, "built_web", first, 2)
    assert docker.inspect("built_web")["PinnedImage"]["ID"] == first
    docker.ok("service", "rm", "built_web")
    until(lambda: docker.run("network", "rm", "built_default").code == 0 or None, what="the removal")


def test_a_name_that_lives_in_a_registry_is_not_pinned(swarm_lab: Lab) -> None:
    docker, api = ModernDocker(swarm_lab.socket("m1")), Swarm(swarm_lab)
    name = f"{REGISTRY}:5000/lives:1"
    pushed = build(docker, name, "pushed")
    docker.ok("push", name)
    build(docker, name, "not pushed")
    done = docker.run("service", "create", "-d", "--no-resolve-image", "--name", "lives", "--replicas", "5", name)
    assert "tasks run the registry's image and not the local build" in done.err
    runs(api, "lives", pushed, 5)

    local = build(docker, name, "local")
    assert api.call("POST", "/services/create?localImage=1", spec("local", container={"Image": name})).status == 201
    runs(api, "local", local, 1)


def test_a_task_moves_after_the_building_node_is_killed() -> None:
    with running(f"{RUN}-build", managers=3, workers=1) as lab:
        swarm.form(lab)
        lab.kill("registry")
        docker, api = ModernDocker(lab.socket("m1")), Swarm(lab, "m2")
        docker.ok("node", "update", "--availability", "pause", "m2")
        docker.ok("node", "update", "--availability", "pause", "m3")
        docker.ok("node", "update", "--availability", "pause", "w1")
        image = build(docker, "moves", "1")
        docker.ok("service", "create", "-d", "--name", "moves", "moves")
        runs(api, "moves", image, 1)
        until(lambda: holders(lab, image, "m2", "m3") or None, what="a second copy")
        docker.ok("node", "update", "--availability", "active", "w1")
        lab.power_off("m1")
        until(lambda: Docker(lab.socket("w1")).ok("ps", "-q") or None, what="the task to move")
        assert [row["Image"] for row in Docker(lab.socket("w1")).rows("ps")] == ["moves:latest"]
        until(lambda: holders(lab, image, "m2", "m3") == ["m2", "m3"] or None, what="a new second copy")


def test_a_replacement_starts_while_the_registry_is_down(swarm_lab: Lab) -> None:
    docker, api = ModernDocker(swarm_lab.socket("m1")), Swarm(swarm_lab)
    name = f"{REGISTRY}:5000/outage:1"
    image = build(docker, name, "1")
    docker.ok("push", name)
    docker.ok("service", "create", "-d", "--name", "outage", "--constraint", "node.hostname==w1", name)
    docker.ok("rmi", name)
    runs(api, "outage", image, 1)
    swarm_lab.kill("registry")
    moved = ("--constraint-rm", "node.hostname==w1", "--constraint-add", "node.hostname==w2")
    docker.ok("service", "update", "-d", *moved, "outage")
    api.until(lambda: holders(swarm_lab, image, "w2"), "outage", "the image to arrive")
    runs(api, "outage", image, 1)


def test_a_worker_removes_the_builds_that_no_spec_needs() -> None:
    with running(f"{RUN}-gc", managers=1, workers=1, daemon_args=["--image-gc-max-age=1s"]) as lab:
        swarm.form(lab)
        docker, api = ModernDocker(lab.socket("m1")), Swarm(lab)
        docker.ok("swarm", "update", "--task-history-limit", "0")
        built = [build(docker, "ages", "0")]
        docker.ok("service", "create", "-d", "--name", "ages", "--constraint", "node.role==worker", "ages")
        for version in "12":
            runs(api, "ages", built[-1], 1)
            built.append(build(docker, "ages", version))
            docker.ok("service", "update", "-d", "--force", "ages")
        runs(api, "ages", built[-1], 1)
        until(lambda: holders(lab, built[0], "m1", "w1") == ["m1"] or None, what="the oldest build to go")
        assert [holders(lab, image, "m1", "w1") for image in built[1:]] == [["m1", "w1"]] * 2
        assert "task state" not in lab.log("w1").read_text()
