"""Where a node is reached after a restart."""

import pytest

from daemon.swarm.addresses import Interfaces, refresh_addresses
from daemon.swarm.info import warn_about_manager_count
from daemon.swarm.state import NodeState

OLD, NEW = "10.0.0.5", "10.0.9.9"


def state(**fields: str | bool) -> NodeState:
    base: dict[str, str | bool] = {"listen_addr": "0.0.0.0:2377", "advertise_addr": f"{OLD}:2377"}
    return NodeState(**{**base, **fields})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("before", "default", "interfaces", "advertised"),
    [
        (state(), "", {"eth0": OLD}, OLD),
        (state(), "", {"eth0": NEW}, NEW),  # it was detected: it is again
        (state(), "", {"eth0": OLD, "eth1": NEW}, OLD),  # a second interface moves nobody
        (state(), "", {}, OLD),  # not up yet
        (state(), "", {"eth0": NEW, "eth1": "10.7.7.7"}, OLD),  # ambiguous
        (state(requested_advertise="eth0"), "", {"eth0": NEW}, NEW),
        (state(requested_advertise=OLD), "", {"eth0": NEW}, OLD),  # never this host's own: others translate it
        (state(requested_advertise=OLD, advertise_local=True), "", {"eth0": OLD, "eth1": NEW}, OLD),
        (state(requested_advertise=OLD, advertise_local=True), "", {"eth0": NEW}, NEW),  # it was, and is no more
        (state(requested_advertise=OLD), NEW, {"eth0": NEW}, NEW),  # until the operator says otherwise
        (state(requested_advertise=OLD, default_advertise=NEW), NEW, {"eth0": NEW}, OLD),
        (state(), "", {"shoal-wg": "198.18.0.1"}, OLD),
        (state(), "", {"shoal-wg": "198.18.0.1", "eth0": NEW}, NEW),
    ],
)
def test_the_address_that_is_advertised_to_other_nodes(
    before: NodeState, default: str, interfaces: dict[str, str], advertised: str
) -> None:
    assert refresh_addresses(before, default, Interfaces(interfaces)).advertise_addr == f"{advertised}:2377"


def test_a_listening_address_that_is_gone_moves_along() -> None:
    before = state(listen_addr=f"{OLD}:2377", requested_listen=OLD, requested_advertise=OLD)
    after = refresh_addresses(before, "eth0", Interfaces(eth0=NEW))
    assert (after.listen_addr, after.advertise_addr) == (f"{NEW}:2377", f"{NEW}:2377")
    assert refresh_addresses(after, "eth0", Interfaces(eth0=NEW)) == after


def test_listening_on_an_interface_follows_it() -> None:
    before = state(listen_addr=f"{OLD}:4000", requested_listen="eth0:4000")
    assert refresh_addresses(before, "", Interfaces(eth0=NEW)).listen_addr == f"{NEW}:4000"
    assert refresh_addresses(before, "", Interfaces(eth1=NEW)) == before


@pytest.mark.promise("1.40/misc.info.response.Swarm.Warnings")
def test_numbers_of_managers_that_put_something_at_risk() -> None:
    assert [bool(warn_about_manager_count(managers)) for managers in range(1, 6)] == [False, True, False, True, False]
    assert "two-manager" in warn_about_manager_count(2)[0]
