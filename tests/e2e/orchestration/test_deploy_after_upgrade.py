"""An earlier release deploys a corpus of services. After the upgrade, the unchanged file restarts and runs nothing."""

import random
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import running
from tests.e2e.cluster.test_release_upgrade import MixedSwarm
from tests.e2e.conftest import RUN
from tests.integration.shoald import Api
from tests.releases import (
    V0_2_0,
    V0_3_0,
    V0_3_1,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_7_0,
    V0_8_0,
    V0_9_0,
    V0_10_0,
    Release,
    client_prefix,
    unpack,
)
from tests.support.composefiles import SEED, draw_service, write
from tests.support.deploy import Project
from tests.support.waiting import until

HOSTS = ("w1", "m1")


def corpus(release: Release) -> dict:
    draw = random.Random(SEED)
    plain = draw_service(draw, share=0)
    after_job = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
    services = {
        "web": plain | after_job | {"image": "with-cache", "ports": ["8090:80"]},
        "worker": plain | {"image": "with-cache", "environment": {"RELEASE": "1"}},
        "api": plain | {"volumes": ["/var/lib/shared:/shared"], "scale": 2},
        "db": plain | {"image": "with-cache", "volumes": ["rows:/rows"]},
        "reports": plain | {"volumes": ["rows:/rows:ro"]},
        "host": plain | {"network_mode": "host"},
        "private": plain | {"user": "1234:1234", "volumes": ["./files/group-only:/page:ro"]},
        "migrate": {"image": "busybox", "command": "true", "volumes": ["./files/run.sh:/migrate.sh:ro"]},
    }
    if release == V0_5_0:  # it adds `shoal.share-volumes` for these replicas
        placement = {"constraints": ["node.hostname==w1"]}
        deploy = {"replicas": 2, "labels": {"shoal.volumes": "move"}, "placement": placement}
        services["pair"] = plain | {"volumes": ["pair:/pair"], "deploy": deploy}
    if release in (V0_8_0, V0_9_0, V0_10_0):  # 0.8.0 builds both, and the image gets the label of the last one
        built = plain | {"build": "built", "image": "shared"}
        services |= {"app": built, "queue": built | {"depends_on": ["app"]}}
    for number in range(2):
        drawn = draw_service(draw, share=0.5)
        drawn.pop("devices", None)  # the lab's nodes allow none
        services[f"drawn{number}"] = drawn
    return services


def state(api: Api) -> dict:
    found = {"tasks": sorted(task["ID"] for task in api.ok("GET", "/tasks"))}
    for service in api.ok("GET", "/services"):
        spec = service["Spec"]
        found[spec["Name"]] = [service.get("JobStatus"), spec["Labels"].get("shoal.volumes"), spec.get("UpdateConfig")]
    return found


def list_mounted_volumes(lab) -> set[tuple[str, str]]:
    """Pairs of a host and a volume that a running container has there."""
    return {
        (host, mount["Name"])
        for host in HOSTS
        for container in Api(lab.socket(host)).ok("GET", "/containers/json")
        for mount in container["Mounts"]
        if mount.get("Name")
    }


@pytest.mark.parametrize(
    "release",
    [V0_2_0, V0_3_1, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0, V0_8_0, V0_9_0, V0_10_0],
    ids=lambda release: release.version,
)
def test_an_unchanged_file_restarts_nothing(tmp_path: Path, release: Release) -> None:
    (tree := tmp_path / "tree").mkdir()
    program = unpack(release, tree)
    with running(f"{RUN}-redeploy", managers=1, workers=1, registry=False) as lab:
        for host in HOSTS:
            MixedSwarm(lab, release, tree, program).install_release(host)
        swarm.form(lab)
        api = Api(lab.socket("m1")).at("1.44")
        project = Project(api, tmp_path)
        write(project, corpus(release))
        project.write({"Dockerfile": "FROM busybox\nVOLUME /cache\n", "built/Dockerfile": "FROM busybox\nENV A=1\n"})
        project.docker("build", "-qt", "with-cache", str(project.directory))
        project.prefix = client_prefix(tree)
        project.deploy("s", "--timeout=120")
        old_client, project.prefix = project.prefix, []
        before, volumes = state(api), list_mounted_volumes(lab)
        for host in HOSTS:
            lab.stop(host)
            lab.start(host, program=[])
        until(lambda: not project.shoald("deploy", "--dry-run", "s").returncode, what="the manager")
        output = project.deploy("s")
        if release == V0_2_0:  # its services get today's defaults, with one restart
            assert "label shoal.volumes: none -> stay" in output
            worker = api.ok("GET", "/services/s_worker")["Spec"]
            assert worker["Labels"]["shoal.volumes"] == "stay"
            assert [mount["Target"] for mount in worker["TaskTemplate"]["ContainerSpec"]["Mounts"]] == ["/cache"]
            assert volumes <= list_mounted_volumes(lab)
            before = state(api)
            output = project.deploy("s")
        assert state(api) == before, output
        # That deployment was no new release, so a rollback must not claim to have undone it.
        rollback = project.shoald("rollback", "s", "--dry-run")
        # Only with these two releases has it changed a label.
        assert b"no earlier revision" in rollback.stderr or release in (V0_2_0, V0_5_0), rollback.stdout
        problems = [problem for report in api.ok("GET", "/swarm/status") for problem in report["Problems"]]
        writers = {problem["Name"]: problem["Severity"] for problem in problems if "write" in problem["What"]}
        assert writers.pop("s_api") == "warning", "its replicas lack the label, and keep running"
        assert writers == ({"s_pair": "warning"} if release == V0_5_0 else {})
        if release == V0_10_0:
            project.prefix = old_client
            assert "nothing would change" in project.deploy("s", "--dry-run")
            project.replace("compose.yaml", '"RELEASE": "1"', '"RELEASE": "2"')
            project.deploy("s", "--timeout=120")


def test_tasks_start_again_on_an_earlier_network_with_the_subnet_of_the_gateway_bridge(tmp_path: Path) -> None:
    program = unpack(V0_3_1, tmp_path)
    with running(f"{RUN}-subnet", managers=1, workers=0, registry=False) as lab:
        MixedSwarm(lab, V0_3_1, tmp_path, program).install_release("m1")
        swarm.form(lab)
        api = Api(lab.socket("m1")).at("1.44")
        lab.docker("m1", "network", "create", "-d", "overlay", "--subnet=172.18.0.0/16", "net")
        lab.docker("m1", "service", "create", "--name=web", "--network=net", "busybox", "sleep", "3600")
        first = until(lambda: lab.docker("m1", "ps", "-q").strip() or None, what="the task")
        assert api.ok("GET", "/networks/docker_gwbridge")["IPAM"]["Config"][0]["Subnet"] == "172.18.0.0/16"
        lab.stop("m1")
        lab.start("m1", program=[])
        lab.docker("m1", "kill", first)
        until(lambda: lab.docker("m1", "ps", "-q").strip() not in ("", first), what="the next task")
