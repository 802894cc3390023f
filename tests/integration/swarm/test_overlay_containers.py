"""Containers on an attachable overlay, which their host knows only while one of them runs."""

import json

import pytest

from tests.integration.shoald import running
from tests.support.waiting import until

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def api():
    with running() as daemon:
        daemon.ok("POST", "/swarm/init", {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1"})
        daemon.at("1.44").ok("POST", "/networks/create", {"Name": "ov", "Driver": "overlay", "Attachable": True})
        yield daemon.at("1.44")


def test_a_filter_by_the_id_finds_stopped_containers(api):
    network = api.ok("GET", "/networks/ov")["Id"]
    for name, mode in (("by-id", network), ("by-name", "ov"), ("joined", "bridge"), ("elsewhere", "bridge")):
        api.run(name, host={"NetworkMode": mode})
    api.ok("POST", "/networks/ov/connect", {"Container": "joined"})
    for name in ("by-id", "by-name", "joined", "elsewhere"):
        api.ok("POST", f"/containers/{name}/kill")
    # The host adds the container's own names as aliases only on a network that it knows.
    until(lambda: not api.inspect("by-name")["NetworkSettings"]["Networks"]["ov"]["Aliases"], what="it to forget ov")
    for wanted in (network, network[:12], "ov"):
        rows = api.ok("GET", "/containers/json", all=1, filters=json.dumps({"network": [wanted]}))
        assert sorted(row["Names"][0] for row in rows) == ["/by-id", "/by-name", "/joined"]


def test_a_mac_address_is_discarded_with_a_warning(api):
    def warnings(network):
        endpoints = {"EndpointsConfig": {network: {"MacAddress": "02:00:00:00:00:07"}}}
        body = {"Image": "busybox", "HostConfig": {"NetworkMode": network}, "NetworkingConfig": endpoints}
        return api.ok("POST", "/containers/create", body)["Warnings"]

    assert warnings("bridge") == []
    (unknown,) = warnings("ov")
    api.run(host={"NetworkMode": "ov"})
    (known,) = warnings("ov")
    assert all("MAC address 02:00:00:00:00:07 is discarded" in warning for warning in (unknown, known))
