"""A daemon with settings that few hosts have, and that Docker's own test suites use."""

import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tests.integration.shoald import NEWEST, Api, running
from tests.support.waiting import until

pytestmark = pytest.mark.root

HOST = """
ip link add br0 type bridge; ip link set br0 up
ip addr add 192.168.40.9/24 dev br0; ip addr add 192.168.50.9/24 dev br0; ip addr add fd00:50::9/64 dev br0 nodad
ip link add lan type veth peer name other; ip addr add fe80::9/64 dev lan nodad
ip link set lan up; ip link set other up
"""
CRUN = shutil.which("crun") or "crun"
FLAGS = (
    *("--bridge=br0", "--ipv6", "--fixed-cidr=192.168.50.128/25"),
    "--default-network-opt=bridge=com.docker.network.enable_ipv6=true",
    *(f"--add-runtime=mine={CRUN}", "--default-runtime=mine", "--seccomp-profile=unconfined", "--cdi-spec-dir="),
    "--registry-mirror=http://127.0.0.1:9",
    *("-H", "tcp://127.0.0.1:2375") * 2,
)


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running(*FLAGS, before=HOST) as found:
        yield found.at(NEWEST)


def test_a_prepared_bridge_keeps_its_addresses(api: Api) -> None:
    pools = api.ok("GET", "/networks/bridge")["IPAM"]["Config"]
    expected = [("192.168.50.0/24", "192.168.50.9"), ("fd00:50::/64", "fd00:50::9")]
    assert [(pool["Subnet"], pool["Gateway"]) for pool in pools] == expected


def test_ipv6_as_the_default_of_networks(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "dual"})
    api.ok("POST", "/networks/create", {"Name": "single", "EnableIPv6": False})
    assert [len(api.ok("GET", f"/networks/{name}")["IPAM"]["Config"]) for name in ("dual", "single")] == [2, 1]
    twice = {"Name": "twice", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}] * 2}}
    assert api("POST", "/networks/create", twice).status == 403


def test_a_published_port_answers_a_link_local_client(api: Api) -> None:
    host = {"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}}
    container = api.run("", "httpd", "-f", "-h", "/etc", host=host, Hostname="here")
    curl = ["nsenter", "-t", str(api.pid), "--net", "curl", "-gsm2", "--noproxy", "*"]

    def answers() -> bool:
        return subprocess.run([*curl, "http://[fe80::9%25lan]:8080/hostname"], capture_output=True).stdout == b"here\n"

    until(answers, what="a response")
    api.ok("DELETE", f"/containers/{container}", force=1)


def test_unusual_settings_are_reported_by_the_api(api: Api) -> None:
    info = api.ok("GET", "/info")
    assert info["CDISpecDirs"] == []
    assert "name=seccomp,profile=unconfined" in info["SecurityOptions"]
    container = api.run(host={"NetworkMode": "host"})
    shown = api.inspect(container)
    assert shown["HostConfig"]["Runtime"] == "mine"
    assert shown["NetworkSettings"]["SandboxKey"] == f"/proc/{shown['State']['Pid']}/ns/net"
    assert "networks" not in api.ok("GET", f"/containers/{container}/stats", stream=0, **{"one-shot": 1})
    assert api("POST", f"/containers/{container}/resize", h=1 << 32, w=80).status == 400
    api.ok("DELETE", f"/containers/{container}", force=1)


def test_registries_are_reported_as_by_docker_28(api: Api) -> None:
    found = api.ok("GET", "/info")["RegistryConfig"]
    assert found["InsecureRegistryCIDRs"] == ["::1/128", "127.0.0.0/8"]
    assert found["Mirrors"] == found["IndexConfigs"]["docker.io"]["Mirrors"] == ["http://127.0.0.1:9/"]
    found = api.at("1.44").ok("GET", "/info")["RegistryConfig"]
    assert (found["InsecureRegistryCIDRs"], found["Mirrors"]) == (["127.0.0.0/8"], ["http://127.0.0.1:9"])


def test_the_last_address_of_an_ipv6_subnet_is_assigned(api: Api) -> None:
    pool = {"Subnet": "fd00:5::/64", "IPRange": "fd00:5::ffff:ffff:ffff:fffe/127"}
    api.ok("POST", "/networks/create", {"Name": "last", "EnableIPv6": True, "IPAM": {"Config": [pool]}})
    assert api.ok("GET", "/networks/last")["Status"]["IPAM"]["Subnets"]["fd00:5::/64"]["DynamicIPsAvailable"] == 1
    assert "fd00:5::ffff:ffff:ffff:ffff/64" in api.output("ip", "-6", "address", host={"NetworkMode": "last"})


def test_errors_have_the_words_that_clients_match(api: Api) -> None:
    assert 'invalid resize height "-1": value out of range' in api("POST", "/containers/any/resize", h=-1, w=80).message
    refused = api("POST", "/images/create", b"", fromSrc="-", platform="macos")
    assert "operating system is not supported" in refused.message
    json = {"Content-Type": "application/json"}
    assert "unexpected content after JSON" in api("POST", "/volumes/create", b"{} x", headers=json).message
