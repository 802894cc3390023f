"""What containers are called and where they are, while that changes."""

import subprocess
import sys

import pytest

from tests.integration.shoald import Api

pytestmark = pytest.mark.root

WEB = ("httpd", "-f", "-h", "/etc")
PUBLISHED = {"80/tcp": [{"HostPort": "8080"}]}


def addresses(api: Api, asking: str, name: str) -> set[str]:
    """What the embedded DNS says."""
    _, text = api.exec(asking, "nslookup", name)
    found = [line.split()[1] for line in text.splitlines() if line.startswith("Address:")]
    return {address for address in found if not address.startswith("127.0.0.11")}


def address(api: Api, container: str, network: str = "own") -> str:
    return str(api.inspect(container)["NetworkSettings"]["Networks"][network]["IPAddress"])


def answers(api: Api, port: int = 8080) -> bool:
    """Whether something serves the host's port."""
    script = "import sys, urllib.request as u; u.build_opener(u.ProxyHandler({})).open(sys.argv[1], timeout=2)"
    command = ["nsenter", "-t", str(api.pid), "-n", sys.executable, "-I", "-c", script]
    return subprocess.run([*command, f"http://127.0.0.1:{port}/hostname"], capture_output=True).returncode == 0


def test_dns_names_follow_a_container_rename(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "own"})
    asking = api.run("asking", host={"NetworkMode": "own"})
    old = api.run("web", host={"NetworkMode": "own"})
    api.ok("POST", "/containers/web/rename", name="web_old")
    assert addresses(api, asking, "web") == set()
    new = api.run("web", host={"NetworkMode": "own"})
    assert addresses(api, asking, "web") == {address(api, new)}
    assert addresses(api, asking, "web_old") == {address(api, old)}
    assert api.ok("GET", "/networks/own")["Containers"][old]["Name"] == "web_old"
    api.ok("POST", f"/containers/{old}/restart", t=0)
    assert addresses(api, asking, "web_old") == {address(api, old)}


def test_a_name_that_is_an_alias_too_stays(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "own"})
    wish = {"EndpointsConfig": {"own": {"Aliases": ["web"]}}}
    web = api.run("web", host={"NetworkMode": "own"}, NetworkingConfig=wish)
    api.ok("POST", "/containers/web/rename", name="other")
    assert addresses(api, web, "web") == addresses(api, web, "other") == {address(api, web)}


def test_links_on_the_default_bridge_follow_a_rename(api: Api) -> None:
    web = api.run("web")
    linking = api.run("linking", host={"Links": ["web:db"]})
    api.ok("POST", "/containers/web/rename", name="web_old")
    api.run("web")
    assert api.inspect(linking)["HostConfig"]["Links"] == ["/web_old:/linking/db"]
    api.ok("POST", f"/containers/{linking}/restart", t=0)
    assert f"{address(api, web, 'bridge')}\tdb" in api.exec(linking, "cat", "/etc/hosts")[1]


def test_a_link_leads_to_the_owner_of_a_shared_network_and_outlives_the_named_container(api: Api) -> None:
    owner = api.run("owner")
    api.run("guest", host={"NetworkMode": "container:owner"})
    linking = api.create("linking", host={"Links": ["guest"]})
    assert api.inspect(linking)["HostConfig"]["Links"] == ["/owner:/linking/guest"]
    api.ok("DELETE", "/containers/guest", force=1)
    api.ok("POST", f"/containers/{linking}/start")
    assert f"{address(api, owner, 'bridge')}\tguest" in api.exec(linking, "cat", "/etc/hosts")[1]


def test_a_link_from_the_default_bridge_to_another_network_says_what_is_wrong(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "own"})
    api.run("srv", host={"NetworkMode": "own"})
    linking = api.create("", host={"Links": ["srv:zz"]})
    answer = api("POST", f"/containers/{linking}/start")
    assert answer.value["message"] == "Cannot link to /srv, as it does not belong to the default network"


def test_a_link_on_a_user_network_resolves_a_container_created_later(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "own"})
    linking = api.run("linking", host={"NetworkMode": "own", "Links": ["missing:x"]})
    assert addresses(api, linking, "x") == set()
    found = api.run("missing", host={"NetworkMode": "own"})
    assert addresses(api, linking, "x") == {address(api, found)}
    assert api("POST", "/containers/create", {"Image": "busybox", "HostConfig": {"Links": ["gone:x"]}}).status == 400


def test_ports_are_published_as_soon_and_as_long_as_a_network_lets_them(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "inner", "Internal": True})
    api.ok("POST", "/networks/create", {"Name": "own"})
    web = api.run("web", *WEB, host={"NetworkMode": "inner", "PortBindings": PUBLISHED})
    shown = [{"HostIp": address, "HostPort": "8080"} for address in ("0.0.0.0", "::")]
    assert api.inspect(web)["NetworkSettings"]["Ports"] == {}
    assert not answers(api)
    for network in ("own", "bridge"):
        api.ok("POST", f"/networks/{network}/connect", {"Container": web})
        assert api.inspect(web)["NetworkSettings"]["Ports"] == {"80/tcp": shown}
        assert answers(api)
    api.ok("POST", "/networks/own/disconnect", {"Container": web})
    assert api.inspect(web)["NetworkSettings"]["Ports"] == {"80/tcp": shown}
    assert answers(api)
    api.ok("POST", "/networks/bridge/disconnect", {"Container": web})
    assert api.inspect(web)["NetworkSettings"]["Ports"] == {}
    assert not answers(api)
    other = api.run("other", *WEB, host={"PortBindings": PUBLISHED})  # the port is free again
    answer = api("POST", "/networks/own/connect", {"Container": web})
    assert "port is already allocated" in answer.value["message"]
    assert set(api.inspect(web)["NetworkSettings"]["Networks"]) == {"inner"}
    assert address(api, other, "bridge")


def test_ports_of_a_container_that_began_on_macvlan_are_published_on_a_bridge(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "wire", "Driver": "macvlan"})
    web = api.run("web", *WEB, host={"NetworkMode": "wire", "PortBindings": PUBLISHED})
    assert not answers(api)
    api.ok("POST", "/networks/bridge/connect", {"Container": web})
    assert answers(api)


@pytest.mark.promise("containers.create.body.NetworkingConfig.EndpointsConfig.<network>.IPAMConfig.LinkLocalIPs")
def test_link_local_addresses_on_the_default_bridge(api: Api) -> None:
    wish = {"IPAMConfig": {"LinkLocalIPs": ["169.254.5.5"]}}
    web = api.run("web", NetworkingConfig={"EndpointsConfig": {"bridge": wish}})
    assert " 169.254.5.5/16 " in api.exec(web, "ip", "addr", "show", "eth0")[1]
    assert api.inspect(web)["NetworkSettings"]["Networks"]["bridge"]["IPAMConfig"] == wish["IPAMConfig"]
    wish = {"IPAMConfig": {"IPv4Address": "172.17.0.99"}}
    body = {"Image": "busybox", "NetworkingConfig": {"EndpointsConfig": {"bridge": wish}}}
    assert api("POST", "/containers/create", body).status == 400


def test_a_stopped_container_leaves_a_network_that_is_gone(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "gone"})
    api.create("own", host={"NetworkMode": "gone"})
    api.create("also")
    api.ok("POST", "/networks/gone/connect", {"Container": "also"})
    assert api("DELETE", "/networks/gone").status == 204
    assert api("POST", "/containers/also/start").status == 404
    api.ok("POST", "/networks/bridge/connect", {"Container": "own"})
    for name in ("own", "also"):
        api.ok("POST", "/networks/gone/disconnect", {"Container": name})
        assert set(api.inspect(name)["NetworkSettings"]["Networks"]) == {"bridge"}
        api.ok("POST", f"/containers/{name}/start")
        assert api("POST", "/networks/gone/disconnect", {"Container": name}).status == 404


def test_a_container_that_is_restarted_keeps_its_address(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "own"})
    web = api.run("web", host={"NetworkMode": "own"})
    before = address(api, web)
    for _ in range(4):
        api.ok("POST", "/containers/web/restart", t=0)
        assert address(api, web) == before
