"""What API 1.45 and later versions add, change and take away, and what clients of older versions see of it."""

import subprocess
from typing import Any

import pytest

from tests.integration.shoald import NEWEST, Api
from tests.support.waiting import until

pytestmark = pytest.mark.root


@pytest.mark.promise("1.45/containers.inspect.response.NetworkSettings.Networks.<network>.Aliases")
def test_aliases_are_those_that_were_asked_for(newest: Api) -> None:
    newest.ok("POST", "/networks/create", {"Name": "own"})
    wish = {"EndpointsConfig": {"own": {"Aliases": ["a", "host"]}}}
    container = newest.create("", host={"NetworkMode": "own"}, Hostname="host", NetworkingConfig=wish)
    for begun in (False, True):
        if begun:
            newest.ok("POST", f"/containers/{container}/start")
        found, older = (api.inspect(container) for api in (newest, newest.at("1.44")))
        seen, before = (container["NetworkSettings"]["Networks"]["own"] for container in (found, older))
        assert (seen["Aliases"], before["Aliases"]) == (["a", "host"], ["a", "host", container[:12]])
    plain = newest.run("", host={"NetworkMode": "own"})
    assert newest.inspect(plain)["NetworkSettings"]["Networks"]["own"]["Aliases"] is None


@pytest.mark.promise("1.45/images.inspect.response.ContainerConfig", "1.45/images.inspect.response.Container")
def test_image_inspect_omits_the_container_fields(newest: Api) -> None:
    gone = {"ContainerConfig", "Container"}
    assert not gone & newest.ok("GET", "/images/busybox/json").keys()
    for older in ("1.24", "1.44", ""):
        assert "ContainerConfig" in newest.at(older).ok("GET", "/images/busybox/json")


BRIDGE = "com.docker.network.bridge"
ENDPOINT = "com.docker.network.endpoint"


def on(api: Api, networks: dict[str, Any], *command: str) -> str:
    """What a command says in a container on these networks; the first is the container's own."""
    wish = {"EndpointsConfig": networks}
    return api.output(*command, host={"NetworkMode": next(iter(networks))}, NetworkingConfig=wish)


@pytest.mark.promise(
    "1.46/containers.create.body.NetworkingConfig.EndpointsConfig.<network>.DriverOpts.sysctls",
)
def test_an_interface_has_the_requested_name_and_settings(newest: Api) -> None:
    newest.ok("POST", "/networks/create", {"Name": "own"})
    options = {f"{ENDPOINT}.ifname": "web", f"{ENDPOINT}.sysctls": "net.ipv4.conf.IFNAME.log_martians=1"}
    wish = {"own": {"DriverOpts": options}, "bridge": {}}
    assert on(newest, wish, "cat", "/proc/sys/net/ipv4/conf/web/log_martians") == "1\n"
    assert on(newest, wish, "ls", "/sys/class/net").split() == ["eth0", "lo", "web"]
    for name, words in (("lo", "another link named lo"), ("eth0", "another link named eth0")):
        connected = newest.run("")
        body = {"Container": connected, "EndpointConfig": {"DriverOpts": {f"{ENDPOINT}.ifname": name}}}
        refused = newest("POST", "/networks/own/connect", body)
        assert refused.status == 409
        assert words in refused.message
    missing = newest.create("", host={"NetworkMode": "own"}, NetworkingConfig={
        "EndpointsConfig": {"own": {"DriverOpts": {f"{ENDPOINT}.sysctls": "net.ipv4.conf.IFNAME.nosuch=1"}}}
    })  # fmt: skip
    assert "/proc/sys/net/ipv4/conf/eth0/nosuch" in newest("POST", f"/containers/{missing}/start").message


def test_the_default_route_uses_the_network_with_the_highest_priority(newest: Api) -> None:
    for name, subnet in (("a", "10.91.0.0/24"), ("b", "10.92.0.0/24")):
        newest.ok("POST", "/networks/create", {"Name": name, "IPAM": {"Config": [{"Subnet": subnet}]}})
    container = newest.run("", host={"NetworkMode": "a"})
    route = ("ip", "route", "show", "default")
    assert "via 10.91.0.1" in newest.exec(container, *route)[1]
    for version in ("1.44", ""):  # a connection has it at any version
        wish = {"Container": container, "EndpointConfig": {"GwPriority": 1}}
        newest.at(version).ok("POST", "/networks/b/connect", wish)
        assert "via 10.92.0.1" in newest.exec(container, *route)[1]
        newest.ok("POST", "/networks/b/disconnect", {"Container": container})
        assert "via 10.91.0.1" in newest.exec(container, *route)[1]


def test_gateway_modes_of_a_network(newest: Api) -> None:
    mode = f"{BRIDGE}.gateway_mode_ipv4"
    for value, internal, status in (
        ("nat", False, 201),
        ("nat-unprotected", False, 201),
        ("isolated", True, 201),
        ("routed", True, 201),
        ("isolated", False, 400),
        ("routed", False, 201),
        ("odd", False, 400),
    ):
        wish = {"Name": f"{value}{internal}", "Internal": internal, "Options": {mode: value}}
        assert newest("POST", "/networks/create", wish).status == status, value
    shown = newest.ok("GET", "/networks/isolatedTrue")
    link, subnet = f"br-{shown['Id'][:12]}", shown["IPAM"]["Config"][0]
    assert "Gateway" not in subnet
    found = subprocess.run(
        ["nsenter", "--net", f"--target={newest.pid}", "ip", "-4", "address", "show", link],
        capture_output=True, check=True, text=True,
    )  # fmt: skip
    assert found.stdout == ""  # the host has no address there


@pytest.mark.parametrize(
    ("options", "status"),
    [
        ({f"{BRIDGE}.trusted_host_interfaces": "eth0"}, 501),
        ({"com.docker.network.advertise_addr_nmsgs": "0"}, 501),
        ({"com.docker.network.host_ipv6": "2001:db8::7"}, 201),
        ({"com.docker.network.host_ipv6": "192.0.2.7"}, 400),
        ({"com.docker.network.enable_ipv4": "false"}, 400),
        ({"com.docker.network.enable_ipv4": "maybe"}, 400),
        ({"com.docker.network.enable_ipv4": "false", "com.docker.network.enable_ipv6": "true"}, 201),
        ({"nobody.reads": "this"}, 201),
    ],
)
def test_network_options_take_effect_or_are_refused(newest: Api, options: dict[str, str], status: int) -> None:
    wish = {"Name": "own", "Options": options}
    assert newest("POST", "/networks/create", wish).status == status


def test_a_network_has_ipv6_by_an_option(newest: Api) -> None:
    option = {"com.docker.network.enable_ipv6": "true"}
    newest.ok("POST", "/networks/create", {"Name": "six", "Options": option})
    newest.ok("POST", "/networks/create", {"Name": "four", "Options": option, "EnableIPv6": False})
    assert [newest.ok("GET", f"/networks/{name}")["EnableIPv6"] for name in ("six", "four")] == [True, False]


@pytest.mark.promise("1.46/containers.create.body.HostConfig.Mounts.TmpfsOptions.Options")
def test_tmpfs_mount_options_are_applied_or_refused(newest: Api) -> None:
    def wish(*options: list[str]) -> dict[str, Any]:
        return {"Mounts": [{"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"Options": options}}]}

    run = "cp /bin/busybox /t/true; /t/true 2>/dev/null && echo runs || echo not"
    assert newest.output("sh", "-c", run, host=wish(["exec"])) == "runs\n"
    assert newest.output("sh", "-c", run, host=wish(["noexec"])) == "not\n"
    for options, words in ((["size", "1m"], "invalid option: size"), ([], "invalid option array length")):
        refused = newest("POST", "/containers/create", {"Image": "busybox", "HostConfig": wish(options)})
        assert refused.status == 400
        assert words in refused.message


def test_a_health_check_runs_in_the_shell_that_was_named(newest: Api) -> None:
    check = {"Test": ["CMD-SHELL", "words"], "Interval": 100_000_000}
    container = newest.run("", Healthcheck=check, Shell=["echo", "these"])

    def probes() -> Any:
        return newest.inspect(container)["State"]["Health"]["Log"] or None

    assert until(probes, what="a health check")[0]["Output"] == "these words\n"
    assert newest.inspect(container)["Config"]["Shell"] == ["echo", "these"]


def image_at(source: str, subpath: str = "") -> dict[str, Any]:
    options = {"ImageOptions": {"Subpath": subpath}} if subpath else {}
    return {"Mounts": [{"Type": "image", "Source": source, "Target": "/m", **options}]}


@pytest.mark.promise(
    "1.48/containers.create.body.HostConfig.Mounts.Type.image",
    "1.48/containers.create.body.HostConfig.Mounts.ImageOptions",
)
def test_an_image_as_a_mount(newest: Api) -> None:
    assert "busybox" in newest.output("ls", "/m/bin", host=image_at("busybox"))
    assert "busybox" in newest.output("ls", "/m", host=image_at("busybox", "bin"))
    assert "Read-only file system" in newest.output("touch", "/m/x", host=image_at("busybox"))
    empty = newest.create("", "true")
    newest.ok("POST", "/commit", {}, container=empty, repo="mounted")
    container = newest.create("", host=image_at("mounted", "etc"))
    assert b"root:x:0:0" in newest("GET", f"/containers/{container}/archive", path="/m/passwd").body
    refused = newest("DELETE", "/images/mounted")
    assert refused.status == 409
    assert container[:12] in refused.message
    newest.ok("DELETE", f"/containers/{container}")
    newest.ok("DELETE", "/images/mounted")
    for api, source, status, words in (
        (newest, "nosuch", 404, "No such image: nosuch:latest"),
        (newest, "", 400, "field Source must not be empty"),
        (newest.at("1.47"), "busybox", 400, 'Mount type "Image" needs API v1.48 or newer'),
    ):
        answer = api("POST", "/containers/create", {"Image": "busybox", "HostConfig": image_at(source)})
        assert answer.status == status
        assert words in answer.message


@pytest.mark.promise("1.48/containers.create.body.NetworkingConfig.EndpointsConfig.<network>.GwPriority")
def test_a_new_container_has_priorities_since_1_48(newest: Api) -> None:
    for name in ("a", "b"):
        newest.ok("POST", "/networks/create", {"Name": name})
    wish = {"a": {"GwPriority": -1}, "b": {}}
    for version, link in ((NEWEST, "eth1"), ("1.47", "eth0")):
        assert on(newest.at(version), wish, "ip", "route", "show", "default").split()[4] == link


def test_interface_sysctls_may_be_among_the_containers_sysctls(newest: Api) -> None:
    """dockerd refuses that since 1.48. Here such commands go on working."""
    setting = "net.ipv4.conf.eth0.log_martians"
    for version in (NEWEST, "1.47"):
        host = {"Sysctls": {setting: "1"}}
        assert newest.at(version).output("cat", f"/proc/sys/{setting.replace('.', '/')}", host=host) == "1\n"


@pytest.mark.promise(
    "1.48/containers.create.response.Warnings.VolumeDriver", "1.48/networks.inspect.response.EnableIPv4"
)
def test_fields_of_api_1_48_are_hidden_from_older_clients(newest: Api) -> None:
    mount = {"Type": "volume", "Source": "some", "Target": "/x"}
    body = {"Image": "busybox", "HostConfig": {"VolumeDriver": "local", "Mounts": [mount]}}
    told = [newest.at(version).ok("POST", "/containers/create", body)["Warnings"] for version in (NEWEST, "1.47")]
    assert "volume-driver configuration is ignored" in told[0][0]
    assert told[1] == []
    assert newest.ok("GET", "/networks/bridge")["EnableIPv4"] is True
    assert "EnableIPv4" not in newest.at("1.47").ok("GET", "/networks/bridge")


@pytest.mark.promise("1.46/containers.list.response.[].HostConfig.Annotations")
def test_the_container_list_has_annotations(newest: Api) -> None:
    newest.create("noted", host={"Annotations": {"a": "b"}})
    newest.create("plain")
    listed = {version: newest.at(version).ok("GET", "/containers/json", all=1) for version in (NEWEST, "1.45")}
    found = {
        version: [container["HostConfig"].get("Annotations") for container in some] for version, some in listed.items()
    }
    assert found == {NEWEST: [None, {"a": "b"}], "1.45": [None, None]}


@pytest.mark.promise(
    "1.47/misc.info.response.Warnings.bridge-nf", "1.49/misc.info.response.FirewallBackend",
    *(f"1.49/misc.info.response.{name}Commit.Expected" for name in ("Containerd", "Runc", "Init")),
    "1.49/misc.info.response.RegistryConfig.AllowNondistributableArtifactsCIDRs",
    "1.49/misc.info.response.RegistryConfig.AllowNondistributableArtifactsHostnames",
    "1.50/misc.info.response.BridgeNfIptables", "1.50/misc.info.response.BridgeNfIp6tables",
)  # fmt: skip
def test_response_of_the_info_endpoint(newest: Api) -> None:
    info, older = newest.ok("GET", "/info"), newest.at("1.48").ok("GET", "/info")
    assert info["FirewallBackend"] == {"Driver": "nftables"}
    assert "FirewallBackend" not in older
    assert {name for name in older if name not in info} == {"BridgeNfIptables", "BridgeNfIp6tables"}
    assert [response["RuncCommit"].keys() for response in (info, older)] == [{"ID"}, {"ID", "Expected"}]
    gone = {"AllowNondistributableArtifactsCIDRs", "AllowNondistributableArtifactsHostnames"}
    assert gone == older["RegistryConfig"].keys() - info["RegistryConfig"].keys()
    assert not any("bridge-nf" in warning for warning in info["Warnings"])


@pytest.mark.promise("1.48/networks.create.body.EnableIPv4")
def test_a_network_without_ipv4(newest: Api) -> None:
    newest.ok("POST", "/networks/create", {"Name": "six", "EnableIPv4": False, "EnableIPv6": True})
    shown = newest.ok("GET", "/networks/six")
    assert (shown["EnableIPv4"], shown["EnableIPv6"], len(shown["IPAM"]["Config"])) == (False, True, 1)
    serve = "while :; do echo answer | nc -l -p 80; done"
    ports = {"PortBindings": {"80/tcp": [{"HostPort": "18480"}]}}
    server = newest.run("server", "sh", "-c", serve, host={"NetworkMode": "six", **ports})
    place = newest.inspect(server)["NetworkSettings"]["Networks"]["six"]
    assert (place["IPAddress"], place["Gateway"], place["GlobalIPv6PrefixLen"]) == ("", "", 64)
    assert newest.inspect(server)["NetworkSettings"]["Ports"] == {"80/tcp": [{"HostIp": "::", "HostPort": "18480"}]}
    assert newest.exec(server, "ip", "-4", "route") == (0, "")
    ask = "for i in 1 2 3 4 5 6 7 8 9; do nc -w 2 server 80 </dev/null && break; sleep 0.2; done"
    assert newest.output("sh", "-c", ask, host={"NetworkMode": "six"}) == "answer\n"  # by its name
    assert newest("DELETE", "/networks/six").status == 403
    newest.ok("POST", "/networks/create", {"Name": "four"})
    newest.ok("POST", "/networks/four/connect", {"Container": server})
    assert "default via" in newest.exec(server, "ip", "-4", "route")[1]
    newest.ok("POST", "/networks/four/disconnect", {"Container": server})
    assert newest.exec(server, "ip", "-4", "route") == (0, "")
    for binding in ({"HostIp": "127.0.0.1"}, {"HostIp": "0.0.0.0"}):
        host = {"NetworkMode": "six", "PortBindings": {"80/tcp": [binding]}}
        refused = newest("POST", f"/containers/{newest.create('', host=host)}/start")
        assert refused.status == 501
        assert "needs a network with IPv4" in refused.message
    wish = {"Name": "old", "EnableIPv4": False, "EnableIPv6": True}
    newest.at("1.47").ok("POST", "/networks/create", wish)
    assert newest.ok("GET", "/networks/old")["EnableIPv4"] is True
    assert newest("POST", "/networks/create", {**wish, "Name": "wired", "Driver": "macvlan"}).status == 501


def test_the_list_of_containers_has_the_aliases_of_an_inspection(newest: Api) -> None:
    newest.ok("POST", "/networks/create", {"Name": "own"})
    endpoints = {"EndpointsConfig": {"own": {"Aliases": ["db"]}}}
    container = newest.run(host={"NetworkMode": "own"}, NetworkingConfig=endpoints)
    for version, aliases in (("1.44", ["db", container[:12]]), ("1.45", ["db"])):
        (row,) = newest.at(version).ok("GET", "/containers/json")
        shown = (row, newest.at(version).inspect(container))
        assert [container["NetworkSettings"]["Networks"]["own"]["Aliases"] for container in shown] == [aliases, aliases]
