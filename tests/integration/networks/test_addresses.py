"""The MAC and IP addresses of containers that come and go on a bridge."""

import pytest

from tests.integration.shoald import running
from tests.support.waiting import until

pytestmark = pytest.mark.root

NETWORK = {
    "Name": "own",
    "EnableIPv6": True,
    "IPAM": {"Config": [{"Subnet": "172.30.0.0/24"}, {"Subnet": "fd00:30::/64"}]},
}


@pytest.fixture
def api():
    with running() as daemon:
        daemon.ok("POST", "/networks/create", NETWORK)
        yield daemon.at("1.44")


def create(api, name, **settings):
    return api.create(name, host={"NetworkMode": "own"}, NetworkingConfig={"EndpointsConfig": {"own": settings}})


def start(api, name):
    api.ok("POST", f"/containers/{name}/start")
    return api.inspect(name)["NetworkSettings"]["Networks"]["own"]


def test_a_recreated_container_and_the_next_owner_of_its_address_are_reached_at_once(api):
    create(api, "client")
    start(api, "client")
    fixed = {"IPv4Address": "172.30.0.3", "IPv6Address": "fd00:30::3"}
    old = start(api, create(api, "db"))
    assert [old["IPAddress"], old["GlobalIPv6Address"]] == [*fixed.values()]
    for address in fixed.values():
        assert api.exec("client", "ping", "-c1", address)[0] == 0
    api.ok("DELETE", "/containers/db", force=1)
    web = start(api, create(api, "web", IPAMConfig=fixed))
    db = start(api, create(api, "db", MacAddress=old["MacAddress"]))
    assert web["MacAddress"] != db["MacAddress"] == old["MacAddress"]
    # The client has sent nothing since, so only an announcement can have changed its entries.
    until(lambda: api.exec("client", "ip", "neigh")[1].count(web["MacAddress"]) >= 2, what="the announcements")
    assert api.exec("web", "ping", "-c1", db["IPAddress"])[0] == 0

    create(api, "twin", MacAddress=old["MacAddress"])
    assert b"is already in use on network own" in api("POST", "/containers/twin/start").body
    api.ok("DELETE", "/containers/db", force=1)
    assert start(api, "twin")["MacAddress"] == old["MacAddress"]


def test_no_container_gets_the_fixed_addresses_of_a_stopped_one(api):
    create(api, "static", IPAMConfig={"IPv4Address": "172.30.0.2", "IPv6Address": "fd00:30::2"})
    other, static = start(api, create(api, "other")), start(api, "static")
    assert (other["IPAddress"], other["GlobalIPv6Address"]) == ("172.30.0.3", "fd00:30::3")
    assert (static["IPAddress"], static["GlobalIPv6Address"]) == ("172.30.0.2", "fd00:30::2")


@pytest.mark.parametrize("place", ["endpoint", "container"])
def test_no_container_gets_the_mac_address_of_a_stopped_one(api, place):
    mac = "02:42:ac:1e:00:09"
    if place == "endpoint":
        create(api, "web", MacAddress=mac)
    else:
        api.at("1.43").create("web", host={"NetworkMode": "own"}, MacAddress=mac)
    db = start(api, create(api, "db", IPAMConfig={"IPv4Address": "172.30.0.9"}))
    assert db["MacAddress"] != start(api, "web")["MacAddress"] == mac


def test_addresses_stay_taken_after_a_restart_of_the_daemon(tmp_path):
    mac, flags = "02:42:ac:1e:00:09", ("--data-root", str(tmp_path / "data"))
    with running(*flags) as daemon:
        daemon.ok("POST", "/networks/create", NETWORK)
        api = daemon.at("1.44")
        create(api, "static", IPAMConfig={"IPv4Address": "172.30.0.2"})
        create(api, "twin", MacAddress=mac)
        start(api, create(api, "web", MacAddress=mac))
        api.ok("POST", "/containers/web/update", {"RestartPolicy": {"Name": "always"}})
    with running(*flags) as daemon:
        api = daemon.at("1.44")
        try:
            until(lambda: api.inspect("web")["State"]["Running"], what="the restart")
            assert b"is already in use on network own" in api("POST", "/containers/twin/start").body
            assert start(api, create(api, "other"))["IPAddress"] != "172.30.0.2"
            assert start(api, "static")["IPAddress"] == "172.30.0.2"
        finally:
            api.clear()
