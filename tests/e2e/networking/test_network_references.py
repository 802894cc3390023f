"""Containers that refer to a network by its ID, over time. `tests/differential/test_references.py` draws the rest."""

import json

import pytest

from tests.support.waiting import until


@pytest.fixture(autouse=True)
def empty_host(docker):
    yield
    docker.run("rm", "-f", "app", "named", "connected", "pinned")
    docker.http("POST", "/v1.44/networks/prune")


def networks_of(docker, container):
    return json.loads(docker.ok("inspect", "-f", "{{json .NetworkSettings.Networks}}", container))


def create_network(docker, *words):
    return docker.ok("network", "create", *words).strip()


@pytest.mark.parametrize("length", [12, 64])
def test_the_settings_outlast_a_restart_of_the_daemon_and_a_disconnect_lasts(single, docker, length):
    ref = create_network(docker, "--subnet", "172.30.20.0/24", "own")[:length]
    settings = ("--network", ref, "--ip", "172.30.20.77", "--network-alias", "db")
    docker.ok("run", "-d", "--name", "app", *settings, "busybox", "sleep", "1d")
    single.kill("m1")
    single.start("m1")
    docker.ok("restart", "-t", "0", "app")
    assert "172.30.20.77" in docker.ok("exec", "app", "nslookup", "-type=a", "db.")
    docker.ok("network", "connect", "bridge", "app")
    docker.ok("network", "disconnect", "own", "app")
    docker.ok("restart", "-t", "0", "app")
    assert list(networks_of(docker, "app")) == ["bridge"]


def test_a_name_also_means_a_later_network_and_an_id_does_not(docker):
    first = create_network(docker, "own")
    for name, network in (("named", "own"), ("connected", "bridge"), ("pinned", first)):
        docker.ok("create", "--name", name, "--network", network, "busybox", "sleep", "1d")
    docker.ok("network", "connect", first, "connected")
    docker.ok("network", "rm", "own")
    second = create_network(docker, "own")
    for name in ("named", "connected"):
        docker.ok("start", name)
        assert networks_of(docker, name)["own"]["NetworkID"] == second
    assert "not found" in docker.bad("start", "pinned").err
    docker.ok("network", "disconnect", "own", "pinned")
    docker.ok("network", "connect", "own", "pinned")
    docker.ok("start", "pinned")


def test_an_id_selects_one_of_two_networks_with_the_same_name(docker):
    first, second = (docker.http("POST", "/v1.24/networks/create", {"Name": "twin"}).value["Id"] for _ in range(2))
    docker.ok("create", "--name", "app", "--network", first[:12], "busybox", "sleep", "1d")
    assert "is not connected" in docker.bad("network", "disconnect", second, "app").err
    docker.ok("start", "app")
    docker.ok("network", "disconnect", first, "app")
    docker.ok("network", "connect", second, "app")
    docker.ok("restart", "-t", "0", "app")
    assert networks_of(docker, "app")["twin"]["NetworkID"] == second


def test_only_the_network_mode_host_reaches_the_host_network(docker):
    """An authorization plugin judges the mode."""
    for name in ("host", "container:app"):
        body = {"Image": "busybox", "NetworkingConfig": {"EndpointsConfig": {name: {}}}}
        assert docker.http("POST", "/v1.44/containers/create", body).status == 400
    ref = docker.ok("network", "inspect", "-f", "{{.Id}}", "host").strip()
    assert "must be created in host network mode" in docker.bad("run", "--network", ref, "busybox", "true").err


def test_containers_leave_overlays(single, docker):
    docker.ok("swarm", "init", "--advertise-addr", single.host("m1").address)
    try:
        attachable = {"Name": "open", "Driver": "overlay", "Attachable": True}
        ref = docker.http("POST", "/v1.44/networks/create", attachable).value["Id"][:4]
        docker.ok("run", "--name", "app", "--network", ref, "busybox", "true")
        assert list(networks_of(docker, "app")) == ["open"]
        docker.ok("network", "disconnect", "open", "app")
        assert networks_of(docker, "app") == {}

        create_network(docker, "-d", "overlay", "closed")
        docker.ok("service", "create", "--name", "web", "--network", "closed", "busybox", "sleep", "1d")
        task = until(lambda: docker.ok("ps", "-q", "-f", "name=web").strip() or None)
        docker.ok("service", "rm", "web")  # its container ignores SIGTERM
        answer = docker.http("POST", "/v1.51/networks/closed/disconnect", {"Container": task, "Force": True})
        assert answer.status == 200, answer.body
        docker.ok("network", "rm", "closed")
    finally:
        docker.ok("swarm", "leave", "--force")
