"""The examples of the API document that speak IPv6, sent as they are written there."""

import pytest

from tests.integration.shoald import Api

pytestmark = pytest.mark.root

WISH = "containers.create.body.NetworkingConfig.EndpointsConfig.<network>.IPAMConfig."
ISOLATED = {
    "Name": "isolated_nw",
    "CheckDuplicate": True,
    "Driver": "bridge",
    "EnableIPv6": True,
    "IPAM": {
        "Driver": "default",
        "Config": [
            {"Subnet": "172.20.0.0/16", "IPRange": "172.20.10.0/24", "Gateway": "172.20.10.11"},
            {"Subnet": "2001:db8:abcd::/64", "Gateway": "2001:db8:abcd::1011"},
        ],
        "Options": {"foo": "bar"},
    },
    "Internal": True,
}


@pytest.mark.promise(
    "networks.create.b9",
    "networks.create.b12",
    "networks.create.body.EnableIPv6",
    f"{WISH}IPv6Address",
    f"{WISH}LinkLocalIPs",
    "containers.create.b66",
)
def test_a_dual_stack_network_gives_a_container_all_its_addresses(api: Api) -> None:
    made = api("POST", "/networks/create", ISOLATED)
    assert made.status == 201
    shown = api.ok("GET", f"/networks/{made.value['Id']}")
    assert shown["EnableIPv6"] is True
    assert shown["IPAM"] == ISOLATED["IPAM"]

    for name in ("container_1", "container_2"):
        api.run(name, host={"NetworkMode": "isolated_nw"})
    ipam = {
        "IPv4Address": "172.20.30.33",
        "IPv6Address": "2001:db8:abcd::3033",
        "LinkLocalIPs": ["169.254.34.68", "fe80::3468"],
    }
    wish = {"IPAMConfig": ipam, "Links": ["container_1", "container_2"], "Aliases": ["server_x", "server_y"]}
    web = api.run(
        "web", host={"NetworkMode": "isolated_nw"}, NetworkingConfig={"EndpointsConfig": {"isolated_nw": wish}}
    )
    found = api.inspect(web)["NetworkSettings"]["Networks"]["isolated_nw"]
    assert found["IPAMConfig"] == ipam
    assert (found["GlobalIPv6Address"], found["GlobalIPv6PrefixLen"]) == ("2001:db8:abcd::3033", 64)
    assert api.ok("GET", "/networks/isolated_nw")["Containers"][web]["IPv6Address"] == "2001:db8:abcd::3033/64"
    addresses = api.exec(web, "ip", "-o", "addr", "show", "eth0")[1]
    for address in ("172.20.30.33/16", "2001:db8:abcd::3033/64", "169.254.34.68/16", "fe80::3468/64"):
        assert f" {address} " in addresses
    assert api.exec("container_1", "ping", "-6", "-c1", "-W5", "server_x")[0] == 0
    assert api.exec(web, "ping", "-6", "-c1", "-W5", "container_2")[0] == 0


@pytest.mark.promise("networks.connect.body.EndpointConfig.IPAMConfig.IPv6Address", "networks.connect.b3")
def test_a_running_container_is_connected_at_its_addresses(api: Api) -> None:
    subnets = [{"Subnet": "172.24.0.0/16"}, {"Subnet": "2001:db8::/64"}]
    api.ok("POST", "/networks/create", {"Name": "late", "EnableIPv6": True, "IPAM": {"Config": subnets}})
    web = api.run("web")
    ipam = {"IPv4Address": "172.24.56.89", "IPv6Address": "2001:db8::5689"}
    answer = api("POST", "/networks/late/connect", {"Container": web, "EndpointConfig": {"IPAMConfig": ipam}})
    assert answer.status == 200
    found = api.inspect(web)["NetworkSettings"]["Networks"]["late"]
    assert (found["IPAddress"], found["GlobalIPv6Address"]) == ("172.24.56.89", "2001:db8::5689")
    assert api.output("ping", "-6", "-c1", "-W5", "-q", "web", host={"NetworkMode": "late"}).count("1 packets received")
    for address, status in (("2001:db8::5689", 409), ("2001:db9::1", 400), ("172.24.0.9", 400)):
        wish = {"EndpointsConfig": {"late": {"IPAMConfig": {"IPv6Address": address}}}}
        body = {"Image": "busybox", "HostConfig": {"NetworkMode": "late"}, "NetworkingConfig": wish}
        made = api("POST", "/containers/create", body)
        if made.status == 201:
            made = api("POST", f"/containers/{made.value['Id']}/start")
        assert made.status == status, made.body


def test_unique_local_addresses_without_a_subnet(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "ours", "EnableIPv6": True})
    config = api.ok("GET", "/networks/ours")["IPAM"]["Config"][1]
    assert config["Subnet"].startswith("fd")
    assert config["Subnet"].endswith("::/64")
    web = api.run("web", host={"NetworkMode": "ours"})
    assert api.exec(web, "ping", "-6", "-c1", "-W5", config["Gateway"])[0] == 0
