"""Networks as clients of API 1.25 to 1.44 use them, and what older ones see of the same."""

from __future__ import annotations

import pytest

from tests.integration.shoald import Api

pytestmark = pytest.mark.root


@pytest.mark.promise(
    "1.25/networks.prune.post",
    "1.28/networks.prune.query.filters.until",
    "1.29/networks.prune.query.filters.label",
    "1.29/networks.prune.query.filters.label!",
    "1.41/misc.events.response.events.network.prune",
)
def test_prune(now: Api) -> None:
    for name, labels in (("used", {}), ("kept", {"keep": "1"}), ("unused", {})):
        now.ok("POST", "/networks/create", {"Name": name, "Labels": labels})
    now.run("", host={"NetworkMode": "used"})
    assert now.ok("POST", "/networks/prune", filters={"until": ["1h"]}) == {"NetworksDeleted": None}
    assert now.ok("POST", "/networks/prune", filters={"label!": ["keep"]}) == {"NetworksDeleted": ["unused"]}
    assert now.ok("POST", "/networks/prune", filters={"label": ["keep=1"]}) == {"NetworksDeleted": ["kept"]}
    assert now("POST", "/networks/prune", filters={"odd": ["1"]}).status == 400
    names = {network["Name"] for network in now.ok("GET", "/networks")}
    assert names == {"bridge", "host", "none", "used"}


@pytest.mark.promise(
    "1.28/networks.list.response.[].Containers",
    "1.29/networks.inspect.response.Ingress",
    "1.30/networks.inspect.response.ConfigOnly",
    "1.30/networks.inspect.response.ConfigFrom",
    "1.29/networks.list.query.filters.scope",
    "1.31/networks.inspect.query.scope",
    "1.40/networks.list.query.filters.dangling",
)
def test_lists_and_inspections(now: Api) -> None:
    now.ok("POST", "/networks/create", {"Name": "own"})
    container = now.run("", host={"NetworkMode": "own"})

    def listed(api: Api, **filters: list[str]) -> dict[str, object]:
        return {network["Name"]: network["Containers"] for network in api.ok("GET", "/networks", filters=filters)}

    assert listed(now)["own"] == {}
    assert list(listed(now.at("1.27"))["own"]) == [container]
    assert listed(now, scope=["swarm"]) == {}
    assert "own" in listed(now, dangling=["false"])
    shown = now.ok("GET", "/networks/own")
    assert (shown["Ingress"], shown["ConfigOnly"], shown["ConfigFrom"]) == (False, False, {"Network": ""})
    assert not {"Ingress", "ConfigOnly", "ConfigFrom"} & now.at("1.24").ok("GET", "/networks/own").keys()
    assert now("GET", "/networks/own", scope="swarm").status == 404
    assert now("GET", "/networks/own", scope="local").status == 200


@pytest.mark.promise(
    "1.44/networks.create.status.409",
    "1.44/containers.create.body.NetworkingConfig.EndpointsConfig.<network>.MacAddress",
    "1.44/containers.create.body.MacAddress",
    "1.44/containers.inspect.response.NetworkSettings.Networks.<network>.DNSNames",
)
def test_names_and_hardware_addresses(now: Api) -> None:
    now.ok("POST", "/networks/create", {"Name": "own"})
    assert now("POST", "/networks/create", {"Name": "own"}).status == 409
    twice = now.at("1.43")("POST", "/networks/create", {"Name": "own"})
    assert twice.status == 201  # before, a client had to ask for the check
    now.ok("DELETE", f"/networks/{twice.value['Id']}")
    mac = "02:11:22:33:44:55"
    body = {"Image": "busybox", "Cmd": ["sleep", "99"], "HostConfig": {"NetworkMode": "own"}}
    wish = {"NetworkingConfig": {"EndpointsConfig": {"own": {"MacAddress": mac, "Aliases": ["also"]}}}}
    container = now.ok("POST", "/containers/create", body | wish, name="web")["Id"]
    now.ok("POST", f"/containers/{container}/start")
    endpoint = now.inspect(container)["NetworkSettings"]["Networks"]["own"]
    assert (endpoint["MacAddress"], endpoint["DNSNames"][0]) == (mac, "web")
    assert {"also", container[:12]} <= set(endpoint["DNSNames"])
    assert now.exec(container, "cat", "/sys/class/net/eth0/address")[1].strip() == mac
    late = {"Container": container, "EndpointConfig": {"MacAddress": "02:11:22:33:44:66"}}
    now.ok("POST", "/networks/bridge/connect", late)
    # dockerd heeds the address only when a container starts.
    assert now.exec(container, "cat", "/sys/class/net/eth1/address")[1].startswith("02:42:")
    old = now.ok("POST", "/containers/create", body | {"MacAddress": mac})
    assert "deprecated" in old["Warnings"][0]
    other = {"MacAddress": "02:00:00:00:00:01"}
    refused = now("POST", "/containers/create", body | wish | other)
    assert (refused.status, "must match" in refused.message) == (400, True)


def test_the_hardware_address_of_a_container_adds_no_network(now: Api) -> None:
    inner = now.ok("POST", "/networks/create", {"Name": "inner", "Internal": True})["Id"]
    mac = "02:11:22:33:44:55"
    body = {"Image": "busybox", "Cmd": ["sleep", "99"], "MacAddress": mac}
    for mode in ("", "default", "bridge", inner):
        wish = {"HostConfig": {"NetworkMode": mode}, "NetworkingConfig": {"EndpointsConfig": {"inner": {}}}}
        container = now.ok("POST", "/containers/create", body | wish)["Id"]
        now.ok("POST", f"/containers/{container}/start")
        assert list(now.inspect(container)["NetworkSettings"]["Networks"]) == ["inner"]
        assert now.exec(container, "sh", "-c", "cat /sys/class/net/eth*/address")[1].split() == [mac]
        now.ok("DELETE", f"/containers/{container}", force=1)
    other = {"NetworkingConfig": {"EndpointsConfig": {"inner": {"MacAddress": "02:00:00:00:00:01"}}}}
    refused = now("POST", "/containers/create", body | other)
    assert (refused.status, "must match" in refused.message) == (400, True)


@pytest.mark.promise("1.30/networks.create.body.ConfigFrom", "1.30/networks.create.body.ConfigOnly")
def test_settings_alone_for_other_networks(now: Api) -> None:
    config = {"Subnet": "10.91.0.0/24", "Gateway": "10.91.0.9"}
    body = {"ConfigOnly": True, "IPAM": {"Config": [config]}, "Labels": {"a": "1"}}
    now.ok("POST", "/networks/create", {"Name": "settings"} | body)
    assert (
        now("POST", "/containers/create", {"Image": "busybox", "HostConfig": {"NetworkMode": "settings"}}).status == 403
    )
    now.ok("POST", "/networks/create", {"Name": "own", "ConfigFrom": {"Network": "settings"}})
    shown = now.ok("GET", "/networks/own")
    assert (shown["IPAM"]["Config"], shown["Labels"], shown["ConfigFrom"]) == (
        [config],
        {"a": "1"},
        {"Network": "settings"},
    )
    container = now.run("", host={"NetworkMode": "own"})
    assert now.inspect(container)["NetworkSettings"]["Networks"]["own"]["Gateway"] == "10.91.0.9"
    in_use = now("DELETE", "/networks/settings")
    assert (in_use.status, "is in use" in in_use.message) == (403, True)
    assert now("POST", "/networks/create", {"Name": "a", "ConfigFrom": {"Network": "own"}}).status == 404


def test_a_network_without_ipv6_gives_none_to_containers_that_allow_it(now: Api) -> None:
    """People's files for routers and tunnels allow IPv6 in general."""
    container = now.run("", host={"Sysctls": {"net.ipv6.conf.all.disable_ipv6": "0"}})
    seen = [now.exec(container, "cat", f"/proc/sys/net/ipv6/conf/{link}/disable_ipv6")[1] for link in ("all", "eth0")]
    assert [text.strip() for text in seen] == ["0", "1"]


def test_settings_without_ipv4(now: Api) -> None:
    later = now.at("1.48")
    later.ok("POST", "/networks/create", {"Name": "six", "ConfigOnly": True, "EnableIPv4": False, "EnableIPv6": True})
    assert later.ok("GET", "/networks/six")["EnableIPv4"] is False
    later.ok("POST", "/networks/create", {"Name": "own", "ConfigFrom": {"Network": "six"}})
    shown = later.ok("GET", "/networks/own")
    assert (shown["EnableIPv4"], shown["EnableIPv6"]) == (False, True)


@pytest.mark.promise("1.44/networks.create.status.400", "1.44/networks.connect.status.400")
def test_addresses_that_can_not_be(now: Api) -> None:
    config = {"Subnet": "10.92.0.1/24", "Gateway": "10.93.0.1"}
    refused = now.at("1.44")("POST", "/networks/create", {"Name": "own", "IPAM": {"Config": [config]}})
    assert (refused.status, refused.message.splitlines()) == (
        400,
        [
            "invalid network config:",
            "* invalid subnet 10.92.0.1/24: it should be 10.92.0.0/24",
            "* invalid gateway 10.93.0.1: parent subnet 10.92.0.1/24 doesn't contain this address",
        ],
    )
    now.ok("POST", "/networks/create", {"Name": "own", "IPAM": {"Config": [{"Subnet": "10.92.0.0/24"}]}})
    place = {"Container": now.run(""), "EndpointConfig": {"IPAMConfig": {"IPv4Address": "10.93.0.7"}}}
    assert now("POST", "/networks/own/connect", place).status == 400


@pytest.mark.promise("1.25/networks.list.path", "1.32/networks.remove.id-first")
def test_paths_and_ids(now: Api) -> None:
    first = now.ok("POST", "/networks/create", {"Name": "own"})["Id"]
    assert now.ok("GET", "/networks/") == now.ok("GET", "/networks")
    now.ok("POST", "/networks/create", {"Name": first})  # named as the other's id
    now.ok("DELETE", f"/networks/{first}")
    assert now("GET", "/networks/own").status == 404
    assert now.ok("GET", f"/networks/{first}")["Name"] == first


def test_options_of_a_bridge(now: Api) -> None:
    options = {
        "com.docker.network.bridge.name": "shoalopt0",
        "com.docker.network.bridge.inhibit_ipv4": "true",
        "com.docker.network.host_ipv4": "192.0.2.7",
    }
    now.ok("POST", "/networks/create", {"Name": "own", "Options": options})
    host = {"host": {"NetworkMode": "host"}}
    assert "inet " not in now.output("ip", "addr", "show", "dev", "shoalopt0", **host)
    now.ok("POST", "/networks/create", {"Name": "usual", "Options": {"com.docker.network.bridge.name": "shoalopt1"}})
    assert "inet " in now.output("ip", "addr", "show", "dev", "shoalopt1", **host)
    for name in ("com.docker.network.host_ipv4", "com.docker.network.bridge.inhibit_ipv4"):
        assert now("POST", "/networks/create", {"Name": "bad", "Options": {name: "nonsense"}}).status == 400


def test_what_is_wrong_with_networks_of_a_swarm_that_there_is_not(now: Api) -> None:
    for body, text in (
        ({"Driver": "overlay", "Ingress": True}, "This node is not a swarm manager."),
        ({"Scope": "swarm", "Ingress": True}, "Ingress network can only be global scope network"),
        ({"Scope": "swarm", "Driver": "nosuch"}, 'plugin "nosuch" not found'),
        ({"Scope": "swarm"}, "cannot create a swarm scoped network when swarm is not active"),
    ):
        refused = now("POST", "/networks/create", {"Name": "one", **body})
        assert refused.status >= 400
        assert text in refused.message
