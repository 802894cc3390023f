"""Networks as clients of API 1.25 to 1.44 use them, and what older ones see of the same."""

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
def test_network_prune_keeps_used_and_predefined_networks(v1_44: Api) -> None:
    for name, labels in (("used", {}), ("kept", {"keep": "1"}), ("unused", {})):
        v1_44.ok("POST", "/networks/create", {"Name": name, "Labels": labels})
    v1_44.run("", host={"NetworkMode": "used"})
    assert v1_44.ok("POST", "/networks/prune", filters={"until": ["1h"]}) == {"NetworksDeleted": None}
    assert v1_44.ok("POST", "/networks/prune", filters={"label!": ["keep"]}) == {"NetworksDeleted": ["unused"]}
    assert v1_44.ok("POST", "/networks/prune", filters={"label": ["keep=1"]}) == {"NetworksDeleted": ["kept"]}
    assert v1_44("POST", "/networks/prune", filters={"odd": ["1"]}).status == 400
    names = {network["Name"] for network in v1_44.ok("GET", "/networks")}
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
def test_network_lists_and_inspections(v1_44: Api) -> None:
    v1_44.ok("POST", "/networks/create", {"Name": "own"})
    container = v1_44.run("", host={"NetworkMode": "own"})

    def listed(api: Api, **filters: list[str]) -> dict[str, object]:
        return {network["Name"]: network["Containers"] for network in api.ok("GET", "/networks", filters=filters)}

    assert listed(v1_44)["own"] == {}
    assert list(listed(v1_44.at("1.27"))["own"]) == [container]
    assert listed(v1_44, scope=["swarm"]) == {}
    assert "own" in listed(v1_44, dangling=["false"])
    shown = v1_44.ok("GET", "/networks/own")
    assert (shown["Ingress"], shown["ConfigOnly"], shown["ConfigFrom"]) == (False, False, {"Network": ""})
    assert not {"Ingress", "ConfigOnly", "ConfigFrom"} & v1_44.at("1.24").ok("GET", "/networks/own").keys()
    assert v1_44("GET", "/networks/own", scope="swarm").status == 404
    assert v1_44("GET", "/networks/own", scope="local").status == 200


@pytest.mark.promise(
    "1.44/networks.create.status.409",
    "1.44/containers.create.body.NetworkingConfig.EndpointsConfig.<network>.MacAddress",
    "1.44/containers.create.body.MacAddress",
    "1.44/containers.inspect.response.NetworkSettings.Networks.<network>.DNSNames",
)
def test_names_and_hardware_addresses(v1_44: Api) -> None:
    v1_44.ok("POST", "/networks/create", {"Name": "own"})
    assert v1_44("POST", "/networks/create", {"Name": "own"}).status == 409
    twice = v1_44.at("1.43")("POST", "/networks/create", {"Name": "own"})
    assert twice.status == 201  # before, a client had to ask for the check
    v1_44.ok("DELETE", f"/networks/{twice.value['Id']}")
    mac = "02:11:22:33:44:55"
    body = {"Image": "busybox", "Cmd": ["sleep", "99"], "HostConfig": {"NetworkMode": "own"}}
    wish = {"NetworkingConfig": {"EndpointsConfig": {"own": {"MacAddress": mac, "Aliases": ["also"]}}}}
    container = v1_44.ok("POST", "/containers/create", body | wish, name="web")["Id"]
    v1_44.ok("POST", f"/containers/{container}/start")
    endpoint = v1_44.inspect(container)["NetworkSettings"]["Networks"]["own"]
    assert (endpoint["MacAddress"], endpoint["DNSNames"][0]) == (mac, "web")
    assert {"also", container[:12]} <= set(endpoint["DNSNames"])
    assert v1_44.exec(container, "cat", "/sys/class/net/eth0/address")[1].strip() == mac
    late = {"Container": container, "EndpointConfig": {"MacAddress": "02:11:22:33:44:66"}}
    v1_44.ok("POST", "/networks/bridge/connect", late)
    # dockerd heeds the address only when a container starts.
    assert v1_44.exec(container, "cat", "/sys/class/net/eth1/address")[1].startswith("02:42:")
    old = v1_44.ok("POST", "/containers/create", body | {"MacAddress": mac})
    assert "deprecated" in old["Warnings"][0]
    other = {"MacAddress": "02:00:00:00:00:01"}
    refused = v1_44("POST", "/containers/create", body | wish | other)
    assert refused.status == 400
    assert "must match" in refused.message


def test_the_hardware_address_of_a_container_adds_no_network(v1_44: Api) -> None:
    inner = v1_44.ok("POST", "/networks/create", {"Name": "inner", "Internal": True})["Id"]
    mac = "02:11:22:33:44:55"
    body = {"Image": "busybox", "Cmd": ["sleep", "99"], "MacAddress": mac}
    for mode in ("", "default", "bridge", inner):
        wish = {"HostConfig": {"NetworkMode": mode}, "NetworkingConfig": {"EndpointsConfig": {"inner": {}}}}
        container = v1_44.ok("POST", "/containers/create", body | wish)["Id"]
        v1_44.ok("POST", f"/containers/{container}/start")
        assert list(v1_44.inspect(container)["NetworkSettings"]["Networks"]) == ["inner"]
        assert v1_44.exec(container, "sh", "-c", "cat /sys/class/net/eth*/address")[1].split() == [mac]
        v1_44.ok("DELETE", f"/containers/{container}", force=1)
    other = {"NetworkingConfig": {"EndpointsConfig": {"inner": {"MacAddress": "02:00:00:00:00:01"}}}}
    refused = v1_44("POST", "/containers/create", body | other)
    assert refused.status == 400
    assert "must match" in refused.message


@pytest.mark.promise("1.30/networks.create.body.ConfigFrom", "1.30/networks.create.body.ConfigOnly")
def test_config_only_networks(v1_44: Api) -> None:
    config = {"Subnet": "10.91.0.0/24", "Gateway": "10.91.0.9"}
    body = {"ConfigOnly": True, "IPAM": {"Config": [config]}, "Labels": {"a": "1"}}
    v1_44.ok("POST", "/networks/create", {"Name": "settings"} | body)
    assert (
        v1_44("POST", "/containers/create", {"Image": "busybox", "HostConfig": {"NetworkMode": "settings"}}).status
        == 403
    )
    v1_44.ok("POST", "/networks/create", {"Name": "own", "ConfigFrom": {"Network": "settings"}})
    shown = v1_44.ok("GET", "/networks/own")
    assert (shown["IPAM"]["Config"], shown["Labels"], shown["ConfigFrom"]) == (
        [config],
        {"a": "1"},
        {"Network": "settings"},
    )
    container = v1_44.run("", host={"NetworkMode": "own"})
    assert v1_44.inspect(container)["NetworkSettings"]["Networks"]["own"]["Gateway"] == "10.91.0.9"
    in_use = v1_44("DELETE", "/networks/settings")
    assert in_use.status == 403
    assert "is in use" in in_use.message
    assert v1_44("POST", "/networks/create", {"Name": "a", "ConfigFrom": {"Network": "own"}}).status == 404


def test_a_network_without_ipv6_gives_none_to_containers_that_allow_it(v1_44: Api) -> None:
    """People's files for routers and tunnels allow IPv6 in general."""
    container = v1_44.run("", host={"Sysctls": {"net.ipv6.conf.all.disable_ipv6": "0"}})
    seen = [v1_44.exec(container, "cat", f"/proc/sys/net/ipv6/conf/{link}/disable_ipv6")[1] for link in ("all", "eth0")]
    assert [text.strip() for text in seen] == ["0", "1"]


def test_a_network_inherits_disabled_ipv4_from_a_config_only_network(v1_44: Api) -> None:
    later = v1_44.at("1.48")
    later.ok("POST", "/networks/create", {"Name": "six", "ConfigOnly": True, "EnableIPv4": False, "EnableIPv6": True})
    assert later.ok("GET", "/networks/six")["EnableIPv4"] is False
    later.ok("POST", "/networks/create", {"Name": "own", "ConfigFrom": {"Network": "six"}})
    shown = later.ok("GET", "/networks/own")
    assert (shown["EnableIPv4"], shown["EnableIPv6"]) == (False, True)


@pytest.mark.promise("1.44/networks.create.status.400", "1.44/networks.connect.status.400")
def test_invalid_addresses_are_refused(v1_44: Api) -> None:
    config = {"Subnet": "10.92.0.1/24", "Gateway": "10.93.0.1"}
    refused = v1_44.at("1.44")("POST", "/networks/create", {"Name": "own", "IPAM": {"Config": [config]}})
    assert (refused.status, refused.message.splitlines()) == (
        400,
        [
            "invalid network config:",
            "* invalid subnet 10.92.0.1/24: it should be 10.92.0.0/24",
            "* invalid gateway 10.93.0.1: parent subnet 10.92.0.1/24 doesn't contain this address",
        ],
    )
    v1_44.ok("POST", "/networks/create", {"Name": "own", "IPAM": {"Config": [{"Subnet": "10.92.0.0/24"}]}})
    place = {"Container": v1_44.run(""), "EndpointConfig": {"IPAMConfig": {"IPv4Address": "10.93.0.7"}}}
    assert v1_44("POST", "/networks/own/connect", place).status == 400


@pytest.mark.promise("1.25/networks.list.path", "1.32/networks.remove.id-first")
def test_network_paths_allow_a_trailing_slash_and_ids_win_over_names(v1_44: Api) -> None:
    first = v1_44.ok("POST", "/networks/create", {"Name": "own"})["Id"]
    assert v1_44.ok("GET", "/networks/") == v1_44.ok("GET", "/networks")
    v1_44.ok("POST", "/networks/create", {"Name": first})  # named as the other's id
    v1_44.ok("DELETE", f"/networks/{first}")
    assert v1_44("GET", "/networks/own").status == 404
    assert v1_44.ok("GET", f"/networks/{first}")["Name"] == first


def test_options_of_a_bridge(v1_44: Api) -> None:
    options = {
        "com.docker.network.bridge.name": "shoalopt0",
        "com.docker.network.bridge.inhibit_ipv4": "true",
        "com.docker.network.host_ipv4": "192.0.2.7",
    }
    v1_44.ok("POST", "/networks/create", {"Name": "own", "Options": options})
    host = {"host": {"NetworkMode": "host"}}
    assert "inet " not in v1_44.output("ip", "addr", "show", "dev", "shoalopt0", **host)
    v1_44.ok("POST", "/networks/create", {"Name": "usual", "Options": {"com.docker.network.bridge.name": "shoalopt1"}})
    assert "inet " in v1_44.output("ip", "addr", "show", "dev", "shoalopt1", **host)
    for name in ("com.docker.network.host_ipv4", "com.docker.network.bridge.inhibit_ipv4"):
        assert v1_44("POST", "/networks/create", {"Name": "bad", "Options": {name: "nonsense"}}).status == 400


def test_errors_for_swarm_networks_outside_a_swarm(v1_44: Api) -> None:
    for body, text in (
        ({"Driver": "overlay", "Ingress": True}, "This node is not a swarm manager."),
        ({"Scope": "swarm", "Ingress": True}, "Ingress network can only be global scope network"),
        ({"Scope": "swarm", "Driver": "nosuch"}, 'plugin "nosuch" not found'),
        ({"Scope": "swarm"}, "cannot create a swarm scoped network when swarm is not active"),
    ):
        refused = v1_44("POST", "/networks/create", {"Name": "one", **body})
        assert refused.status >= 400
        assert text in refused.message


def test_a_network_name_may_contain_a_slash(v1_44: Api) -> None:
    """As those of Vagrant's docker provider do."""
    name = "vagrant_network_192.168.56.0/24"
    v1_44.ok("POST", "/networks/create", {"Name": name})
    container = v1_44.create()
    v1_44.ok("POST", f"/networks/{name}/connect", {"Container": container})
    assert name in v1_44.inspect(container)["NetworkSettings"]["Networks"]
    assert v1_44.ok("GET", f"/networks/{name}")["Name"] == v1_44.ok("GET", f"/networks/{name}/")["Name"] == name
    v1_44.ok("POST", f"/networks/{name}/disconnect", {"Container": container})
    v1_44.ok("DELETE", f"/networks/{name}")
    assert v1_44("GET", f"/networks/{name}").status == 404
