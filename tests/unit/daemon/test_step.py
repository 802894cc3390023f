"""The phases of a node's life in swarms, and what the node does about its manager."""

import re

import pytest

from api.errors import NotInSwarm
from daemon.swarm.step import (
    Action,
    Event,
    Phase,
    RaftLog,
    RoleEvent,
    manager_steps,
    must_rejoin,
    next_phase,
    to_local_node_state,
)

MEMBERS = (Phase.ENTERED, Phase.RESTARTING, Phase.ACTIVE, Phase.ERROR)


@pytest.mark.parametrize(
    ("events", "states"),
    [
        ((Event.ENTER, Event.STARTED, Event.LEAVE), ("pending", "active", "inactive")),
        ((Event.ENTER, Event.FAILED, Event.ENTER), ("pending", "inactive", "pending")),
        ((Event.RETURN, Event.STARTED, Event.LEAVE), ("pending", "active", "inactive")),
        ((Event.RETURN, Event.FAILED, Event.FORCED_NEW_CLUSTER), ("pending", "error", "active")),
        ((Event.FILES_LOCKED, Event.RETURN, Event.STARTED), ("locked", "pending", "active")),
        ((Event.FILES_LOCKED, Event.FILES_LOST, Event.LEAVE), ("locked", "error", "inactive")),
        ((Event.FILES_LOST, Event.LEAVE, Event.ENTER), ("error", "inactive", "pending")),
    ],
)
def test_docker_info_shows_each_membership_state(events: tuple[Event, ...], states: tuple[str, ...]) -> None:
    phase, seen = Phase.INACTIVE, []
    for event in events:
        phase = next_phase(phase, event)
        seen.append(to_local_node_state(phase))
    assert tuple(seen) == states


@pytest.mark.parametrize("phase", [phase for phase in Phase if phase is not Phase.INACTIVE])
def test_a_node_with_any_membership_cannot_join_a_second_swarm(phase: Phase) -> None:
    with pytest.raises(NotInSwarm, match="already part of a swarm"):
        next_phase(phase, Event.ENTER)


@pytest.mark.parametrize(("phase", "advice"), [(Phase.LOCKED, "unlock"), (Phase.ACTIVE, "leave")])
def test_a_locked_manager_is_not_advised_to_leave(phase: Phase, advice: str) -> None:
    with pytest.raises(NotInSwarm) as refusal:
        next_phase(phase, Event.ENTER)
    assert re.findall(r"docker swarm (\w+)", refusal.value.message) == [advice]


def test_a_node_outside_has_nothing_to_leave() -> None:
    with pytest.raises(NotInSwarm, match="not part of a swarm"):
        next_phase(Phase.INACTIVE, Event.LEAVE)


@pytest.mark.parametrize("phase", MEMBERS)
def test_a_member_can_force_a_new_cluster_or_return_to_its_membership(phase: Phase) -> None:
    assert next_phase(phase, Event.FORCED_NEW_CLUSTER) is Phase.ACTIVE
    assert next_phase(phase, Event.RETURN) is Phase.RESTARTING


@pytest.mark.parametrize("outcome", [Event.STARTED, Event.FAILED])
def test_a_start_that_ends_after_the_user_has_left_changes_nothing(outcome: Event) -> None:
    assert next_phase(next_phase(Phase.RESTARTING, Event.LEAVE), outcome) is Phase.INACTIVE


def test_only_a_node_that_has_just_entered_waits_for_the_managers() -> None:
    assert to_local_node_state(Phase.ENTERED, awaited=True) == "pending"
    assert to_local_node_state(Phase.ACTIVE, awaited=True) == "active", "after a restart its tasks run already"


def test_a_manager_without_its_log_is_an_error_once_the_node_is_back() -> None:
    assert to_local_node_state(Phase.RESTARTING, lost_log=True) == "pending"
    assert to_local_node_state(Phase.ACTIVE, lost_log=True) == "error"


# --- the manager --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("log", "first", "again"),
    [
        (RaftLog.USABLE, [Action.START], [Action.START]),
        (RaftLog.LET_GO, [Action.START], [Action.REMOVE_LOG, Action.START]),
        (RaftLog.LOST, [Action.LAY_LOG_ASIDE, Action.START], [Action.LAY_LOG_ASIDE, Action.START]),
        (RaftLog.ASIDE, [Action.START], [Action.START]),
    ],
)
def test_a_manager_starts_with_a_log_that_it_may_use(log: RaftLog, first: list[Action], again: list[Action]) -> None:
    assert list(manager_steps(RoleEvent.PROMOTED, log)) == first
    assert list(manager_steps(RoleEvent.RETRY, log)) == again


@pytest.mark.parametrize("log", RaftLog)
def test_a_worker_keeps_no_log(log: RaftLog) -> None:
    assert manager_steps(RoleEvent.DEMOTED, log) == (Action.REMOVE_LOG,)


@pytest.mark.parametrize(
    ("log", "certified", "wanted", "joins"),
    [
        (RaftLog.LET_GO, "manager", "manager", True),
        (RaftLog.LOST, "manager", "manager", True),
        (RaftLog.ASIDE, "manager", "manager", True),
        (RaftLog.USABLE, "manager", "manager", False),
        (RaftLog.LET_GO, "manager", "worker", False),
        (RaftLog.LET_GO, "manager", "", False),  # no session yet
        (RaftLog.LOST, "worker", "manager", False),  # a new certificate comes first
    ],
)
def test_which_nodes_join_raft_as_new_members(log: RaftLog, certified: str, wanted: str, joins: bool) -> None:
    assert must_rejoin(log, certified, wanted) is joins
