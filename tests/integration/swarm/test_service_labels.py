"""Labels of services that do what Docker's own fields can't, on a swarm of one."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.integration.shoald import Api, running
from tests.support.waiting import until

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    specs = tmp_path_factory.mktemp("cdi")
    device = {"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/gpu0", "hostPath": "/dev/zero"}]}}
    (specs / "acme.json").write_text(json.dumps({"cdiVersion": "0.5.0", "kind": "acme.org/gpu", "devices": [device]}))
    with running("--allow-service-options", "--cdi-spec-dir", str(specs)) as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


def tasks(api: Api, service: str, state: str) -> list[dict[str, Any]]:
    found = api.ok("GET", "/tasks", filters=f'{{"service":["{service}"]}}')
    return [task for task in found if task["Status"]["State"] == state]


def test_a_service_has_devices_and_the_like(api: Api) -> None:
    labels = {
        "shoal.run.devices": "/dev/full:/dev/xfull,acme.org/gpu=0",
        "shoal.run.shm-size": "128m",
        "shoal.run.pid": "host",
    }
    spec = {"Name": "options", "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}}
    spec["TaskTemplate"]["ContainerSpec"]["Args"] = ["sleep", "1000"]  # type: ignore[index]
    api.ok("POST", "/services/create", spec)
    (task,) = until(lambda: tasks(api, "options", "running") or None, what="a task")
    host = api.ok("GET", f"/containers/{task['Status']['ContainerStatus']['ContainerID']}/json")["HostConfig"]
    assert (host["ShmSize"], host["PidMode"]) == (128 << 20, "host")
    assert host["Devices"][0]["PathInContainer"] == "/dev/xfull"
    assert api.exec(task["Status"]["ContainerStatus"]["ContainerID"], "ls", "/dev/gpu0") == (0, "/dev/gpu0\n")
    assert host["Runtime"] == "crun"
    api.ok("DELETE", "/services/options")


def test_a_prune_keeps_the_container_of_a_task_that_is_about_to_start(api: Api) -> None:
    template = {"ContainerSpec": {"Image": "busybox", "Args": ["false"]}, "RestartPolicy": {"Delay": 3600 * 10**9}}
    api.ok("POST", "/services/create", {"Name": "delayed", "TaskTemplate": template})
    found = [
        until(lambda state=state: tasks(api, "delayed", state) or None, what=f"a {state} task")[0]
        for state in ("failed", "ready")
    ]
    exited, created = (task["Status"]["ContainerStatus"]["ContainerID"] for task in found)
    deleted = api.ok("POST", "/containers/prune")["ContainersDeleted"]
    assert exited in deleted
    assert created not in deleted
    api.ok("DELETE", "/services/delayed")
    until(lambda: api("GET", f"/containers/{created}/json").status == 404, what="its removal")


def test_an_overlay_without_ipv6_leaves_out_an_ipv6_subnet(api: Api) -> None:
    pools = [{"Subnet": "10.44.0.0/24"}, {"Subnet": "fd00:44::/64"}]
    created = api.ok("POST", "/networks/create", {"Name": "four", "Driver": "overlay", "IPAM": {"Config": pools}})
    assert "fd00:44::/64" in created["Warning"]
    shown = api.ok("GET", "/networks/four")
    assert (shown["EnableIPv6"], [pool["Subnet"] for pool in shown["IPAM"]["Config"]]) == (False, ["10.44.0.0/24"])
    refused = api.at("1.48")("POST", "/networks/create", {"Name": "six", "Driver": "overlay", "EnableIPv4": False})
    assert "IPv4 cannot be disabled in a Swarm scoped network" in refused.message


def test_an_alias_for_a_created_container_counts_on_an_overlay(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "aliased", "Driver": "overlay", "Attachable": True})
    host = {"NetworkMode": "aliased"}
    container = api.create(host=host)
    api.ok("POST", "/networks/aliased/connect", {"Container": container, "EndpointConfig": {"Aliases": ["db"]}})
    api.ok("POST", f"/containers/{container}/start")
    address = api.inspect(container)["NetworkSettings"]["Networks"]["aliased"]["IPAddress"]
    assert f"Address: {address}\n" in api.output("nslookup", "-type=a", "db.", host=host)
    assert (
        "is already attached to network" in api("POST", "/networks/aliased/connect", {"Container": container}).message
    )
    api.ok("DELETE", f"/containers/{container}", force=1)


def test_a_job_runs_on_schedule_and_on_demand(api: Api) -> None:
    spec = {
        "Name": "nightly",
        "Labels": {"shoal.schedule": "0 3 * * *"},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox", "Args": ["true"]},
            "RestartPolicy": {"Condition": "none"},
        },
        "Mode": {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}},
    }
    api.ok("POST", "/services/create", spec)
    found = api.ok("GET", "/services/nightly")
    assert found["NextRun"].endswith("T03:00:00Z")
    assert not tasks(api, "nightly", "complete")

    def update(**changes: Any) -> None:
        now = api.ok("GET", "/services/nightly")
        path = f"/services/{now['ID']}/update"
        api.ok("POST", path, {**now["Spec"], **changes}, version=now["Version"]["Index"])

    update(TaskTemplate={**found["Spec"]["TaskTemplate"], "ForceUpdate": 1})
    until(lambda: len(tasks(api, "nightly", "complete")) == 1, what="a run by hand")
    update(Labels={"shoal.schedule": "* * * * * *"})
    until(lambda: len(tasks(api, "nightly", "complete")) >= 3, what="three scheduled runs")
    api.ok("DELETE", "/services/nightly")
