"""Which of two hosts with one identity gets the node's session."""

import pytest
from msgspec.structs import replace

from api.errors import Conflict
from api.types.objects import Node, NodeState, NodeStatus
from manager.dispatcher.clones import FORGET_S, Clones
from manager.dispatcher.sessions import Sessions

FIRST, SECOND = "10.0.0.1", "10.0.0.2"
NODE = Node(id="n", status=NodeStatus(state=NodeState.READY, addr=FIRST))


def test_a_second_host_is_refused_and_learns_where_the_first_is() -> None:
    session = Sessions().open("n", FIRST)
    with pytest.raises(Conflict) as refusal:
        Clones().admit(NODE, session, SECOND, "", 0)
    assert (refusal.value.holder, session.clone_addr) == (FIRST, SECOND)


def test_a_restart_and_a_changed_route_are_no_clones() -> None:
    session = Sessions().open("n", FIRST, "before")
    for addr, previous in ((FIRST, ""), (SECOND, session.id), (SECOND, "before")):
        assert Clones().admit(NODE, session, addr, previous, 0) == ""
    assert Clones().admit(NODE, None, SECOND, "", 0) == ""


def test_a_known_clone_waits_until_the_first_host_is_down() -> None:
    clones, cloned = Clones(), replace(NODE, clone_addr=SECOND)
    with pytest.raises(Conflict):
        clones.admit(cloned, None, SECOND, "", 0)
    assert clones.admit(cloned, None, FIRST, "", 0) == ""
    assert clones.admit(replace(cloned, status=NodeStatus(state=NodeState.DOWN, addr=FIRST)), None, SECOND, "", 0) == ""
    assert (clones.is_gone("n", FORGET_S - 1), clones.is_gone("n", FORGET_S)) == (False, True)


def test_two_hosts_behind_one_address_exchange_the_session_only_once() -> None:
    sessions, clones = Sessions(), Clones()
    original = sessions.open("n", FIRST)
    clone = sessions.open("n", FIRST)
    assert clones.admit(NODE, clone, FIRST, original.id, 0) == FIRST
    back = sessions.open("n", FIRST, original.id)
    with pytest.raises(Conflict):
        clones.admit(replace(NODE, clone_addr=FIRST), back, FIRST, clone.id, 0)
