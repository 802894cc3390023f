"""What clients write into the fields of networks stays a value: refused with the field's name, or said as it is."""

import subprocess
from typing import Any

import pytest

from tests.integration.shoald import Api

pytestmark = pytest.mark.root

BRIDGE = "com.docker.network.bridge."
LINE = "a\nnameserver 10.1.1.1"


def links(api: Api) -> list[str]:
    """The names of all links; what state they are in is the kernel's to change."""
    shown = subprocess.check_output(["nsenter", "-t", str(api.pid), "-n", "ip", "-o", "link"], text=True)
    return sorted(line.split(": ")[1] for line in shown.splitlines())


def pool(**config: Any) -> dict[str, Any]:
    return {"EnableIPv6": True, "IPAM": {"Config": [{"Subnet": "fd00:5ec::/64"} | config]}}


@pytest.mark.parametrize(
    ("body", "named"),
    [
        (pool(Subnet="fd00:5ec::%x/64"), "Subnet"),
        (pool(IPRange="fd00:5ec::%x/80"), "IPRange"),
        (pool(Gateway="fd00:5ec::1%x"), "Gateway"),
        (pool(AuxiliaryAddresses={"a": "fd00:5ec::1%x"}), "AuxiliaryAddresses"),
        *(
            ({"Options": {f"{BRIDGE}name": name}}, "bridge name")
            for name in (
                "yy*",
                "zz%d",
                "a:b",
                "a b",
                "à",
                "a\x01",
                "a\n",
                'a"',
                "a\\",
                "all",
                "default",
                "..",
                "x" * 16,
            )
        ),
        *(
            ({"Options": {"com.docker.network.driver.mtu": mtu}}, "com.docker.network.driver.mtu")
            for mtu in ("1500\n", "٣٠٠٠", "²", "9" * 5000, "67")
        ),
        *(
            ({"Options": {f"{BRIDGE}host_binding_ipv4": address}}, f"{BRIDGE}host_binding_ipv4")
            for address in ("x", "1.2.3.4%x", "::%x", "1.2.3.4\n")
        ),
        ({"Driver": "macvlan", "Options": {"parent": "lo.5"}}, "parent"),
        ({"Driver": "macvlan", "Options": {"parent": "shoal0.٥"}}, "vlan id"),
        ({"Driver": "macvlan", "Options": {"parent": "shoal0." + "5" * 5000}}, "vlan id"),
        ({"Name": "a\nb"}, "name"),
    ],
)
def test_bad_input_for_a_network_names_its_field_and_leaves_nothing(api: Api, body: dict[str, Any], named: str) -> None:
    before = links(api)
    answer = api("POST", "/networks/create", {"Name": "bad"} | body)
    assert answer.status == 400, answer.body
    assert named in answer.value["message"]
    assert links(api) == before


@pytest.mark.parametrize(
    ("config", "named"),
    [
        ({"Domainname": LINE}, "Domainname"),
        ({"Hostname": LINE}, "hostname"),
        ({"HostConfig": {"ExtraHosts": ["a\nb:10.1.1.1"]}}, "ExtraHosts"),
        ({"HostConfig": {"ExtraHosts": ["a:10.1.1.1\n"]}}, "ExtraHosts"),
        ({"HostConfig": {"ExtraHosts": ["a:fe80::1%x\ny"]}}, "ExtraHosts"),
        ({"HostConfig": {"Dns": ["fe80::1%x\ny"]}}, "Dns"),
        ({"HostConfig": {"DnsSearch": [LINE]}}, "DnsSearch"),
        ({"HostConfig": {"DnsOptions": ["a\x00"]}}, "DnsOptions"),
        ({"HostConfig": {"Links": ["web:a\nb"]}}, "links"),
        ({"NetworkingConfig": {"EndpointsConfig": {"bridge": {"Aliases": [LINE]}}}}, "Aliases"),
        ({"NetworkingConfig": {"EndpointsConfig": {"bridge": {"Links": [f"web:{LINE}"]}}}}, "Links"),
        ({"MacAddress": "+2:42:ac:11:00:99"}, "mac address"),
        ({"MacAddress": "02:42:ac:11:00:99:zzz"}, "mac address"),
    ],
)
def test_input_cannot_inject_a_newline_into_a_containers_network_files(
    api: Api, config: dict[str, Any], named: str
) -> None:
    answer = api("POST", "/containers/create", {"Image": "busybox"} | config)
    assert answer.status == 400, answer.body
    assert named in answer.value["message"]


def test_a_later_alias_cannot_inject_a_newline(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "own"})
    for name in (api.create("stopped"), api.run("running")):
        body = {"Container": name, "EndpointConfig": {"Aliases": [LINE]}}
        answer = api("POST", "/networks/own/connect", body)
        assert answer.status == 400
        assert "Aliases" in answer.value["message"]


def test_long_and_foreign_names_are_answered_in_a_reverse_look_up(api: Api) -> None:
    for network in ("n" * 80, "größe"):
        api.ok("POST", "/networks/create", {"Name": network})
        server = api.run("", host={"NetworkMode": network}, Hostname="web")
        address = api.inspect(server)["NetworkSettings"]["Networks"][network]["IPAddress"]
        name = api.inspect(server)["Name"].lstrip("/")
        code, text = api.exec(server, "nslookup", address)
        assert code == 0, text
        assert f"name = {name}" in text
