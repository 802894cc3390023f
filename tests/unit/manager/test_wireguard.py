"""WireGuard's phases, and the nodes' plans."""

import base64
import contextlib
from ipaddress import IPv4Address, IPv4Network

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotSupported
from api.types.levels import LEVEL
from api.types.objects import ManagerStatus, Node, NodeDescription, NodeState
from api.types.swarm import Driver
from api.types.wireguard import Phase, WireGuardChange, WireGuardPeer, WireGuardPlan, WireGuardReport
from manager import operations as ops
from manager.dispatcher import absences
from manager.spec.peers import address_of
from manager.spec.underlay import underlay_address_of
from manager.store.transitions import Component
from manager.wireguard import plans
from manager.wireguard.loop import WireGuardLoop, advance, apply_change
from tests.support.manager_networks import fill, network, node
from tests.support.manager_store import new_store
from worker.engine.networks.wireguard.config import lasting_part, render_settings

ON, OFF = WireGuardChange(enabled=True), WireGuardChange(enabled=False)


def key(name):
    return base64.b64encode(name.encode().ljust(32, b"\0")).decode()


def host(name, address, *, state=NodeState.READY):
    manager = ManagerStatus(addr=f"{address}:2377") if name[0] == "m" else None
    return replace(
        node(name, address, state), description=NodeDescription(hostname=name, level=LEVEL), manager_status=manager
    )


class Swarm:
    def __init__(self):
        self.store, _ = new_store()

    async def switch(self, change, *nodes):
        await fill(self.store, *nodes)
        await fill(self.store, apply_change(self.store.view(), change))
        return await self.settle()

    async def settle(self):
        while await self.store.update(Component.MANAGER, advance):
            pass
        config = plans.config_of(self.store.view())
        return config.phase if config else Phase.OFF

    def node(self, name):
        return self.store.view().get(Node, name)

    def plan(self, name):
        return plans.plan_of(self.store.view(), self.node(name))

    async def report(self, *names, **fields):
        for name in names:
            report = WireGuardReport(public_key=key(name), applied=self.plan(name).version, behind_nat=name[0] == "n")
            found = self.node(name)
            described = replace(found.description, wireguard=replace(report, **fields))
            await fill(self.store, replace(found, description=described))
        return await self.settle()

    async def report_removal(self, *names):
        for name in names:
            found = self.node(name)
            await fill(self.store, replace(found, description=replace(found.description, wireguard=None)))
        return await self.settle()

    async def request(self, change):
        """As the API does, without waiting for the leader's loop."""
        await WireGuardLoop(self.store).handlers()[ops.UpdateWireGuard](ops.UpdateWireGuard(change=change))

    def shown(self, name):
        return next((node.state, node.error) for node in plans.status_of(self.store.view()).nodes if node.node == name)

    def routes(self, name):
        """By other node: the peer that gets its packets."""
        names = {node.wireguard.address: node.id for node in self.store.view().all(Node)}
        return {
            names[address]: names[peer.addresses[0]] for peer in self.plan(name).peers for address in peer.addresses
        }


async def test_each_phase_waits_for_all_nodes_that_are_up():
    swarm = Swarm()
    nodes = host("m1", "10.0.0.1"), host("w1", "10.0.0.2"), host("w2", "10.0.0.3", state=NodeState.DOWN)
    assert await swarm.switch(ON, *nodes) is Phase.PREPARED
    assert await swarm.report("m1", "w1") is Phase.PREPARED, "m1 has confirmed a plan without w1's key"
    assert underlay_address_of(swarm.node("w1")) == "10.0.0.2"
    assert await swarm.report("m1") is Phase.USED
    assert (
        underlay_address_of(swarm.node("w1")) == address_of(swarm.node("w1")).addr == swarm.node("w1").wireguard.address
    )
    assert await swarm.report("m1") is await swarm.report("w1", error="no link") is Phase.USED
    assert await swarm.report("w1") is Phase.ENFORCED
    assert plans.status_of(swarm.store.view()).state == "turning on"
    await swarm.report("m1", "w1")
    assert plans.status_of(swarm.store.view()).state == "on"

    assert await swarm.switch(OFF) is Phase.USED
    assert await swarm.report("m1", "w1") is Phase.PREPARED
    assert await swarm.report("m1", "w1") is Phase.OFF
    assert (swarm.node("w2").wireguard, swarm.plan("w2")) == (None, WireGuardPlan())


async def failed_attempt():
    """w1 has refused the plan, and the undoing lacks only the leader's last step."""
    swarm = Swarm()
    await swarm.switch(ON, host("m1", "10.0.0.1"), host("w1", "10.0.0.2"))
    await swarm.report("w1", public_key="", applied="", error="first attempt")
    assert swarm.shown("w1") == ("failed", "first attempt")
    await swarm.report("m1")
    await swarm.request(OFF)
    found = swarm.node("m1")
    report = replace(found.description.wireguard, applied=swarm.plan("m1").version)
    await fill(swarm.store, replace(found, description=replace(found.description, wireguard=report)))
    return swarm


@pytest.mark.parametrize("leader_steps", [1, 2])
async def test_an_attempt_does_not_fail_with_the_error_of_the_one_before(leader_steps):
    swarm = await failed_attempt()
    for _ in range(leader_steps):
        await swarm.store.update(Component.MANAGER, advance)
    assert plans.status_of(swarm.store.view()).state == "off"

    await swarm.request(replace(ON, subnet="10.200.0.0/24"))
    assert swarm.shown("w1") == ("pending", "")
    assert await swarm.settle() is await swarm.report_removal("m1") is Phase.PREPARED
    assert await swarm.report("m1") is Phase.PREPARED
    assert (swarm.shown("w1"), swarm.plan("w1")) == (("pending", ""), WireGuardPlan())

    await swarm.report_removal("w1")
    assert IPv4Address(swarm.node("w1").wireguard.address) in IPv4Network("10.200.0.0/24")
    await swarm.report("w1", error="second attempt")
    assert swarm.shown("w1") == ("failed", "second attempt")
    await swarm.report("w1")
    assert await swarm.report("m1") is Phase.USED


async def test_a_node_that_cannot_remove_its_old_link_does_not_keep_wireguard_on():
    swarm = await failed_attempt()
    assert await swarm.settle() is Phase.OFF
    await swarm.switch(ON)
    await swarm.switch(OFF)
    assert await swarm.report("m1") is Phase.OFF


async def test_a_host_that_joins_with_an_earlier_link_is_not_told_to_accept_plain_vxlan():
    swarm = await turned_on({"m1": "10.0.0.1"})
    joiner = host("w1", "10.0.0.2")
    report = WireGuardReport(public_key=key("old"), applied="ENFORCED")
    await fill(swarm.store, replace(joiner, description=replace(joiner.description, wireguard=report)))
    await swarm.settle()
    assert swarm.plan("w1").phase is Phase.ENFORCED


async def test_a_manager_that_is_up_relays_for_nodes_behind_nat():
    swarm = Swarm()
    addresses = {
        "m1": "10.0.0.1",
        "m2": "10.0.0.2",
        "w1": "10.0.0.3",
        "w2": "1.2.3.4",
        "n1": "5.5.5.5",
        "n2": "5.5.5.5",
    }
    await swarm.switch(ON, *(host(*node_addresses) for node_addresses in addresses.items()))
    await swarm.report(*addresses)
    assert swarm.routes("n1") == {"m1": "m1", "m2": "m2", "w1": "m1", "w2": "w2", "n2": "m1"}
    assert swarm.routes("w1") == {"m1": "m1", "m2": "m2", "w2": "w2", "n1": "m1", "n2": "m1"}
    assert {peer.endpoint for peer in swarm.plan("m1").peers} == {"10.0.0.2", "10.0.0.3", "1.2.3.4", ""}
    await fill(swarm.store, replace(swarm.node("m1"), status=replace(swarm.node("m1").status, state=NodeState.DOWN)))
    assert swarm.routes("n1")["n2"] == swarm.routes("n2")["n1"] == "m2"


@pytest.mark.parametrize(
    ("present", "change", "error"),
    [
        (host("w1", "fd00::2"), ON, NotSupported),
        (host("w1", "198.18.0.2"), ON, Conflict),
        (network(driver_configuration=Driver(name="overlay", options={"encrypted": ""})), ON, Conflict),
        (host("w1", "10.0.0.2"), replace(ON, subnet="8.8.0.0/16"), InvalidArgument),
        (host("w1", "10.0.0.2"), replace(ON, subnet="10.9.0.1/16"), InvalidArgument),
        (host("w1", "10.0.0.2"), replace(ON, port=-1), InvalidArgument),
    ],
)
async def test_invalid_wireguard_changes_are_refused(present, change, error):
    with pytest.raises(error):
        await Swarm().switch(change, present)


def test_a_node_cannot_write_into_the_configuration_of_another():
    peers = [
        WireGuardPeer(public_key=key("a") + "\nAllowedIPs = 0.0.0.0/0", addresses=["198.18.0.2"]),
        WireGuardPeer(public_key=key("b"), endpoint="10.0.0.1\n[Peer]", addresses=["198.18.0.3"]),
        WireGuardPeer(public_key=key("c"), endpoint="10.0.0.4", addresses=["198.18.0.4"]),
    ]
    text = render_settings(WireGuardPlan(peers=peers), key("own"), behind_nat=False)
    assert [line for line in text.splitlines() if "Allowed" in line] == ["AllowedIPs = 198.18.0.4/32"]


async def test_a_relay_hands_over_before_its_reboot():
    swarm = Swarm()
    addresses = {"m1": "10.0.0.1", "m2": "10.0.0.2", "n1": "5.5.5.5", "n2": "5.5.5.5"}
    await swarm.switch(ON, *(host(*node_addresses) for node_addresses in addresses.items()))
    await swarm.report(*addresses)
    before = swarm.node("m1")
    await fill(swarm.store, leaving := absences.record_announced_absence(before, 300, 10**18))
    assert plans.peer_relevant_state(before) != plans.peer_relevant_state(leaving)
    assert swarm.routes("n1")["n2"] == swarm.routes("n2")["n1"] == "m2"
    await fill(swarm.store, absences.record_announced_absence(swarm.node("m1"), 0, 10**18))
    assert swarm.routes("n1")["n2"] == "m2"


async def turned_on(addresses):
    swarm = Swarm()
    await swarm.switch(ON, *(host(*node_addresses) for node_addresses in addresses.items()))
    for _ in range(5):
        await swarm.report(*addresses)
    return swarm


async def test_the_relay_is_a_manager_whose_link_works_and_that_nodes_behind_nat_reach():
    swarm = await turned_on({"m1": "10.0.0.1", "m2": "10.0.0.2", "n1": "5.5.5.5", "n2": "5.5.5.5"})
    for name, fields in (("m1", {"error": "no link"}), ("n2", {"silent": [swarm.node("m1").wireguard.address]})):
        before = swarm.node(name)
        assert swarm.routes("n1")["n2"] == "m1"
        await swarm.report(name, **fields)
        assert plans.peer_relevant_state(swarm.node(name)) != plans.peer_relevant_state(before)
        assert swarm.routes("n1")["n2"] == swarm.routes("n2")["n1"] == "m2"
        await swarm.report(name)


async def test_a_node_is_ready_only_if_the_nodes_that_are_up_respond_to_it():
    swarm = await turned_on({"m1": "10.0.0.1", "w1": "10.0.0.2", "w2": "10.0.0.3"})

    def shown():
        status = plans.status_of(swarm.store.view())
        assert status.state == "on"
        return status.nodes[1].state, status.nodes[1].error.partition(", and")[0]

    await swarm.report("w1", checking=True)
    assert shown() == ("pending", "")
    await swarm.report("w1", silent=[swarm.node("w2").wireguard.address])
    assert shown() == ("failed", "no response from w2: firewalls must allow UDP port 51820")
    await fill(swarm.store, replace(swarm.node("w2"), status=replace(swarm.node("w2").status, state=NodeState.DOWN)))
    assert shown() == ("ready", "")


async def test_a_node_that_responds_to_no_other_has_failed_although_its_own_checks_pass():
    swarm = await turned_on({"m1": "10.0.0.1", "w1": "10.0.0.2", "w2": "10.0.0.3"})
    silent = [swarm.node("w1").wireguard.address]
    await swarm.report("m1", silent=silent)
    assert plans.status_of(swarm.store.view()).nodes[1].state == "ready"
    await swarm.report("w2", silent=silent)
    shown = plans.status_of(swarm.store.view()).nodes[1]
    assert shown.state == "failed"
    assert "all packets that arrive on shoal-wg" in shown.error


@pytest.mark.parametrize(
    ("name", "advertised", "is_refused"),
    [("n1", "192.168.0.7", True), ("n1", "5.5.5.5", False), ("n1", "", False), ("w1", "192.168.0.7", False)],
)
async def test_a_worker_behind_nat_is_promoted_only_with_its_public_address(name, advertised, is_refused):
    found = (await turned_on({"m1": "10.0.0.1", "w1": "10.0.0.2", "n1": "5.5.5.5"})).node(name)
    worker = replace(found, description=replace(found.description, advertised_host=advertised))
    with pytest.raises(Conflict, match="behind NAT") if is_refused else contextlib.nullcontext():
        plans.check_promotion(worker)


def test_only_a_changed_configuration_changes_the_listing_of_the_link():
    def listed(port="51820", addresses="198.18.0.2/32,198.18.0.3/32", endpoint="(none)", received="0"):
        peer = ["peer", "(none)", endpoint, addresses, received, received, "0", "off"]
        return lasting_part(f"secret\tpublic\t{port}\toff\n" + "\t".join(peer) + "\n")

    assert listed() == listed(addresses="198.18.0.3/32,198.18.0.2/32", endpoint="10.0.0.2:51820", received="92")
    assert len({listed(), listed(port="1"), listed(addresses="198.18.0.2/32"), lasting_part("")}) == 4
    assert "secret" not in listed()
