"""IPv6 on networks of the swarm: what may be asked for, what is allocated, and who is told."""

from ipaddress import IPv6Network
from typing import Any

import msgspec
import pytest

from api import errors
from api.rpc.server import Peer
from api.types.dispatch import AttachRequest
from api.types.objects import NetworkAttachment, SwarmNetwork
from api.types.swarm import Driver, IPAMOptions, IPAMPool, NetworkAttachmentConfig, NetworkSpec
from manager.allocator.networks import Addresses, allocate_network, attach
from manager.attachments import Attachments
from manager.controlapi import networks as control
from tests.support.manager_networks import desired_networks, fill, make_network_state, network, task
from tests.support.manager_store import new_store

SIX = IPAMPool(subnet="fd00:77::/64")


def spec(*pools: IPAMPool, ipv6: bool = True, **more: Any) -> NetworkSpec:
    return NetworkSpec(name="six", ipv6=ipv6, ipam_options=IPAMOptions(configs=list(pools)), **more)


def allocated(wish: NetworkSpec, *others: SwarmNetwork, network_id: str = "net") -> SwarmNetwork:
    made = allocate_network(SwarmNetwork(id=network_id, spec=control.network_spec(wish)), others, [])
    assert isinstance(made, SwarmNetwork)
    return made


@pytest.mark.parametrize(
    ("wish", "kind", "words"),
    [
        (spec(SIX, ipv6=False), errors.InvalidArgument, "fd00:77::/64 needs EnableIPv6"),
        (spec(SIX, IPAMPool(subnet="fd00:78::/64")), errors.NotSupported, "more than one IPv6 subnet"),
        (spec(IPAMPool(subnet="fd00:77::/112")), errors.NotSupported, "fd00:77::/112 is too small.* a /96 or larger"),
        (spec(IPAMPool(subnet="fd00:77::/64", range="fd00:77::/100")), errors.NotSupported, "too small"),
        (spec(IPAMPool(subnet="fe80::/64")), errors.InvalidArgument, "no addresses for a network of containers"),
        (spec(IPAMPool(subnet="::ffff:0:0/96")), errors.InvalidArgument, "no addresses for a network of containers"),
        (spec(IPAMPool(subnet="fd00:77::1/64")), errors.InvalidArgument, "it should be fd00:77::/64"),
        (spec(IPAMPool(subnet="fd00:77::/64", gateway="fd00:78::1")), errors.InvalidArgument, "gateway fd00:78::1"),
        (
            spec(SIX, driver_configuration=Driver(options={"com.docker.network.driver.mtu": "1329"})),
            errors.InvalidArgument,
            "leaves 1279 bytes to containers, and IPv6 needs 1280",
        ),
    ],
)
def test_invalid_ipv6_settings_are_refused(wish: NetworkSpec, kind: type[errors.ShoalError], words: str) -> None:
    with pytest.raises(kind, match=words):
        control.network_spec(wish)


def test_a_network_has_the_subnet_that_it_asks_for_beside_one_of_ipv4() -> None:
    made = allocated(spec(SIX))
    assert [pool.subnet for pool in made.pools] == ["10.0.0.0/24"]
    assert made.pool6 == IPAMPool(subnet="fd00:77::/64", gateway="fd00:77::1")
    assert allocated(spec(ipv6=False)).pool6 is None


def test_a_network_without_a_subnet_gets_unique_local_addresses() -> None:
    first = allocated(spec())
    assert first.pool6 is not None
    assert IPv6Network(first.pool6.subnet).subnet_of(IPv6Network("fd00::/8"))
    again, other = allocated(spec(), first), allocated(spec(), network_id="other")
    assert again.pool6 is not None
    assert other.pool6 is not None
    assert len({made.pool6.subnet for made in (first, again, other) if made.pool6 is not None}) == 3


async def test_subnets_of_two_networks_do_not_overlap() -> None:
    store, _ = new_store()
    await fill(store, allocated(spec(SIX)))
    wish = spec(IPAMPool(subnet="fd00:77::/48"))
    with pytest.raises(errors.Forbidden, match="Pool overlaps"):
        control.check_new(store.view(), msgspec.structs.replace(wish, name="other"))


def test_a_task_gets_a_unique_address_of_each_family() -> None:
    gateway = IPAMPool(subnet="fd00:77::/64", gateway="fd00:77::a00:2", auxiliary={"printer": "fd00:77::a00:3"})
    addresses = Addresses([allocated(spec(gateway))], [], [], [])
    (place,) = attach({"net": NetworkAttachmentConfig(target="net")}, addresses)  # type: ignore[misc]
    assert place.addresses == ["10.0.0.4/24", "fd00:77::a00:4/64"]
    within = IPAMPool(subnet="fd00:77::/64", range="fd00:77::5:0:0/96", gateway="fd00:77::a00:2")
    addresses = Addresses([allocated(spec(within))], [], [], [])
    (place,) = attach({"net": NetworkAttachmentConfig(target="net")}, addresses)  # type: ignore[misc]
    assert place.addresses == ["10.0.0.2/24", "fd00:77::5:a00:2/64"], "the gateway is not in the range"


async def test_nodes_are_informed_of_both_addresses_of_tasks_and_attachments() -> None:
    pool = IPAMPool(subnet="fd00:77::/64", gateway="fd00:77::1")
    net = msgspec.structs.replace(network(attachable=True), pool6=pool)
    both = [NetworkAttachment(network_id="net", addresses=["10.1.0.3/29", "fd00:77::a01:3/64"])]
    store, truth = await make_network_state(msgspec.structs.replace(task("t", "10.1.0.3"), networks=both), net=net)
    request = AttachRequest(network="net", container_id="c", name="c")
    peer = Peer(node_id="n2", role="swarm-worker", cluster_id="c", address="ipv4:192.168.0.2:1")
    assert (await Attachments(store).attach(request, peer)).address == "10.1.0.4"
    truth.refresh(store.view(), None)
    here = desired_networks(truth, store, "n1")
    assert here.networks["net"].pool6 is not None
    assert here.networks["net"].pool6.subnet == "fd00:77::/64"
    places = {place.address: place.address6 for entry in here.services.values() for place in entry.tasks}
    assert places == {"10.1.0.3": "fd00:77::a01:3", "10.1.0.4": "fd00:77::a01:4"}
    virtual = {(entry.vip, entry.vip6) for entry in here.services.values()}
    assert virtual == {("10.1.0.2", "fd00:77::a01:2"), ("", "")}


# --- a swarm of two releases --------------------------------------------------------------------------------------
