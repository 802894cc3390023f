"""Every call of docker-py about swarms at API 1.44, from the first node's `init` to the last one's `leave`."""

from collections.abc import Iterator

import docker as sdk
import pytest
from docker.errors import APIError, NotFound
from docker.types import ConfigReference, ContainerSpec, SecretReference, ServiceMode, TaskTemplate

from lab.lab import Lab, running
from tests.e2e.conftest import RUN
from tests.support.waiting import DEADLINE_S, until

GRACE = 10_000_000


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-calls", managers=1, workers=1, registry=False) as found:
        yield found


def connected(lab: Lab, host: str) -> sdk.DockerClient:
    return sdk.DockerClient(base_url=f"unix://{lab.socket(host)}", version="1.44", timeout=DEADLINE_S)


@pytest.fixture
def manager(lab: Lab) -> Iterator[sdk.DockerClient]:
    made = connected(lab, "m1")
    yield made
    made.close()


@pytest.fixture
def worker(lab: Lab) -> Iterator[sdk.DockerClient]:
    made = connected(lab, "w1")
    yield made
    made.close()


@pytest.mark.promise(
    "1.25/nodes.inspect.response.Status.Addr",
    "1.25/nodes.update.path",
    "1.25/services.update.path",
    "1.25/secrets.list.get",
    "1.25/secrets.create.post",
    "1.25/secrets.inspect.get",
    "1.25/secrets.remove.delete",
    "1.28/swarm.join.body.Availability",
    "1.30/swarm.join.body.DataPathAddr",
    "1.30/configs.list.get",
    "1.30/configs.create.post",
    "1.30/configs.inspect.get",
    "1.30/configs.remove.delete",
)
def test_every_swarm_call_of_the_python_sdk_works(
    lab: Lab, manager: sdk.DockerClient, worker: sdk.DockerClient
) -> None:
    addresses = {name: host.address for name, host in lab.state().hosts.items()}
    _found(manager, addresses["m1"])
    _joined(manager, worker, addresses)
    secret, config = _dependencies(manager)
    _services(manager, secret, config)
    manager.secrets.get(secret["ID"]).remove()
    assert manager.api.remove_config(config["ID"]) is True
    assert (manager.secrets.list(), manager.configs.list()) == ([], [])
    _locked(lab, manager)
    assert worker.swarm.leave() is True
    (gone,) = manager.nodes.list(filters={"role": "worker"})
    gone.remove(force=True)
    with pytest.raises(NotFound):
        manager.nodes.get(gone.id)
    _drained_from_the_start(manager, worker, addresses["m1"])
    with pytest.raises(APIError, match="last manager"):
        manager.swarm.leave()
    assert manager.api.leave_swarm(force=True) is True


def _found(manager: sdk.DockerClient, address: str) -> None:
    node_id = manager.swarm.init(
        advertise_addr=address, default_addr_pool=["10.150.0.0/16"], subnet_size=24, snapshot_interval=5000
    )
    assert manager.swarm.attrs["DefaultAddrPool"] == ["10.150.0.0/16"]
    assert manager.api.inspect_node(node_id)["Status"]["Addr"] == address
    spec = manager.api.create_swarm_spec(task_history_retention_limit=3, labels={"of": "sdk"})
    assert manager.api.update_swarm(manager.swarm.version, swarm_spec=spec) is True
    manager.swarm.reload()
    assert manager.swarm.attrs["Spec"]["Orchestration"] == {"TaskHistoryRetentionLimit": 3}
    before = manager.api.inspect_swarm()["JoinTokens"]
    manager.swarm.update(rotate_worker_token=True)
    after = manager.api.inspect_swarm()["JoinTokens"]
    assert before["Worker"] != after["Worker"]
    assert before["Manager"] == after["Manager"]


def _joined(manager: sdk.DockerClient, worker: sdk.DockerClient, addresses: dict[str, str]) -> None:
    token = manager.api.inspect_swarm()["JoinTokens"]["Worker"]
    assert worker.swarm.join([addresses["m1"]], token, advertise_addr=addresses["w1"], data_path_addr="eth0") is True
    until(lambda: len(manager.api.nodes({"role": "worker"})) == 1, what="the worker")
    (node,) = manager.nodes.list(filters={"role": "worker"})
    until(lambda: manager.nodes.get(node.id).attrs["Status"]["State"] == "ready", what="it to be ready")
    node.reload()
    assert node.update({"Role": "worker", "Availability": "active", "Labels": {"a": "b"}}) is True
    assert manager.nodes.get(node.id).attrs["Spec"]["Labels"] == {"a": "b"}


def _drained_from_the_start(manager: sdk.DockerClient, worker: sdk.DockerClient, address: str) -> None:
    """docker-py has no word for it."""
    token = manager.api.inspect_swarm()["JoinTokens"]["Worker"]
    body = {"RemoteAddrs": [address], "JoinToken": token, "ListenAddr": "0.0.0.0:2377", "Availability": "drain"}
    worker.api._raise_for_status(worker.api._post_json(worker.api._url("/swarm/join"), data=body))
    (node,) = manager.nodes.list(filters={"role": "worker"})
    assert node.attrs["Spec"]["Availability"] == "drain"
    assert worker.swarm.leave() is True


def _dependencies(manager: sdk.DockerClient) -> tuple[dict[str, str], dict[str, str]]:
    secret = manager.api.create_secret("key", b"hunter2", labels={"a": "b"})
    config = manager.api.create_config("conf", b"open", labels={"a": "b"})
    assert manager.secrets.create(name="other", data=b"x").name == "other"
    manager.secrets.get("other").remove()
    assert manager.configs.create(name="other", data=b"x").name == "other"
    manager.configs.get("other").remove()
    assert [secret["ID"] for secret in manager.api.secrets({"label": "a=b"})] == [secret["ID"]]
    assert [config["ID"] for config in manager.api.configs({"label": "a=b"})] == [config["ID"]]
    assert "Data" not in manager.api.inspect_secret(secret["ID"])["Spec"]
    assert manager.api.inspect_config("conf")["Spec"]["Data"] == "b3Blbg=="
    for call in (manager.api.remove_secret, manager.api.remove_config, manager.secrets.get, manager.configs.get):
        with pytest.raises(NotFound):
            call("none")
    return secret, config


def _services(manager: sdk.DockerClient, secret: dict[str, str], config: dict[str, str]) -> None:
    service = manager.services.create(
        "busybox",
        ["sh", "-c", "cat /run/secrets/key /conf; echo; sleep 1d"],
        name="web",
        init=True,
        stop_grace_period=GRACE,
        secrets=[SecretReference(secret["ID"], "key")],
        configs=[ConfigReference(config["ID"], "conf", filename="/conf")],
    )

    def runs(count: int) -> bool:
        tasks = service.tasks(filters={"desired-state": "running"})
        return [task["Status"]["State"] for task in tasks] == ["running"] * count

    until(lambda: runs(1), what="a task")
    for call, ref in ((manager.api.remove_secret, secret["ID"]), (manager.api.remove_config, config["ID"])):
        with pytest.raises(APIError, match="in use by the following service: web"):
            call(ref)
    until(lambda: b"".join(service.logs(stdout=True)) == b"hunter2open\n", what="its log")
    assert b"".join(manager.api.service_logs(service.id, stdout=True, tail=1)) == b"hunter2open\n"
    assert service.scale(2) == {"Warnings": None}
    until(lambda: runs(2), what="two tasks")
    assert manager.services.list(status=True)[0].attrs["ServiceStatus"]["RunningTasks"] == 2
    service.reload()
    assert service.force_update()["Warnings"] is None
    service.reload()
    service.update(labels={"tier": "front"}, mode=ServiceMode("replicated", replicas=1))
    assert manager.services.get("web", insert_defaults=True).attrs["Spec"]["UpdateConfig"]["Monitor"] == 5 * 10**9
    template = TaskTemplate(ContainerSpec("busybox", command=["sleep", "1d"], stop_grace_period=GRACE))
    version = manager.api.inspect_service("web")["Version"]["Index"]
    manager.api.update_service("web", version, template, name="web", fetch_current_spec=True)
    wanted = {"service": "web", "desired-state": "running"}  # others may go at any time
    task = until(lambda: next(iter(manager.api.tasks(wanted)), None), what="the updated task")
    assert manager.api.inspect_task(task["ID"])["ServiceID"] == service.id
    assert [service["ID"] for service in manager.api.services({"name": "web"})] == [service.id]
    assert service.remove() is True
    other = manager.api.create_service(template, name="other")
    assert manager.api.remove_service(other["ID"]) is True


def _locked(lab: Lab, manager: sdk.DockerClient) -> None:
    spec = manager.api.create_swarm_spec(autolock_managers=True)
    manager.swarm.reload()
    assert manager.api.update_swarm(manager.swarm.version, swarm_spec=spec) is True
    key = manager.swarm.get_unlock_key()["UnlockKey"]
    manager.swarm.reload()
    manager.swarm.update(rotate_manager_unlock_key=True, autolock_managers=True)
    assert manager.api.get_unlock_key()["UnlockKey"] != key
    key = manager.api.get_unlock_key()
    lab.stop("m1")
    lab.start("m1")
    assert manager.info()["Swarm"]["LocalNodeState"] == "locked"
    assert manager.swarm.unlock(key) is True
    until(lambda: manager.info()["Swarm"]["LocalNodeState"] == "active", what="the swarm")
    until(lambda: len(manager.nodes.list()) == 2, what="a leader")
