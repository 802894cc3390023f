"""What is wrong with a swarm."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from msgspec.structs import replace as changed

from api.types.debug import ClockCheck, HostCheck, MemberCheck, NodeCheck
from api.types.overview import Problem
from api.types.swarm_views import (
    DescriptionView,
    ManagerStatusView,
    NodeStatusView,
    NodeView,
    Version,
)
from api.types.system import SwarmInfo
from base.clock import NS
from cli.host.doctor.findings import Finding, Level
from cli.host.doctor.swarm import Reached, SwarmFacts, diagnose
from daemon.features.hostchecks import rules

NOW = 1_800_000_000 * NS
CHECK = NodeCheck(clock=None, network_lag=0, managers=[], clocks={})


def node(name: str, state: str = "ready", reachability: str = "") -> NodeView:
    return NodeView(
        id=name,
        version=Version(),
        created_at="",
        updated_at="",
        spec={},
        description=DescriptionView(hostname=name),
        status=NodeStatusView(state=state),
        manager_status=ManagerStatusView(reachability=reachability) if reachability else UNSET,
    )


def problem(about: str, what: str) -> Problem:
    return Problem(about=about, kind="node", id="n", name="n", what=what, why="because", hint="do this")


def managers(*took_s: float | None) -> list[Reached]:
    return [Reached(f"m{number}", f"10.0.0.{number}:2377", seconds) for number, seconds in enumerate(took_s, 1)]


WELL = SwarmFacts(
    swarm=SwarmInfo(local_node_state="active", control_available=True),
    reached=managers(0.001, 0.001, 0.002),
    check=CHECK,
    nodes=[node("m1"), node("m2"), node("m3")],
    problems=[],
    refused="",
)


def bad(facts: SwarmFacts) -> list[Finding]:
    return [finding for finding in diagnose(facts) if finding.level is not Level.OK]


def test_a_healthy_swarm_has_no_findings() -> None:
    assert bad(WELL) == []
    assert bad(replace(WELL, swarm=SwarmInfo(local_node_state="active"), nodes=[])) == []  # seen from a worker


def test_the_host_reports_its_own_restored_settings_for_an_hour_and_its_closed_uplinks() -> None:
    own = [*rules.restored_settings({"net.old": 0, "net.new": 3000}, 4000), rules.closed_uplink("eth0")]
    checks = [HostCheck(check=finding.check, what=finding.what, hint=finding.hint) for finding in own]
    restored, closed = bad(replace(WELL, check=replace(CHECK, findings=checks)))
    assert "reset net.new within" in restored.what
    assert "off on eth0" in closed.what


def test_the_largest_users_of_a_full_disk_are_named() -> None:
    full = HostCheck(check="disk", what="the disk is nearly full: the largest users are fill (434MB)", hint="")
    (found,) = bad(replace(WELL, check=replace(CHECK, findings=[full])))
    assert "fill (434MB)" in str(found)


def test_a_pending_promotion_is_no_lost_quorum() -> None:
    nodes = [node("m1", reachability="reachable"), node("m2", reachability="unknown")]
    (found,) = bad(replace(WELL, reached=managers(0.001, None), nodes=nodes))
    assert "its promotion is pending" in found.what
    assert "docker node demote m2" in str(found)
    nodes[1] = node("m2", reachability="unreachable")
    assert "lost its quorum" in str(bad(replace(WELL, reached=managers(0.001, None), nodes=nodes)))


def test_the_only_manager_keeps_its_quorum_without_its_advertised_address() -> None:
    own = replace(WELL.swarm, node_id="m1")
    (found,) = bad(replace(WELL, swarm=own, reached=managers(None), nodes=[node("m1", reachability="reachable")]))
    assert "has its advertised address" in str(found)


def test_a_host_without_a_swarm_is_healthy() -> None:
    assert bad(replace(WELL, swarm=SwarmInfo(), reached=[], nodes=[])) == []


@pytest.mark.parametrize("here", ["m1", "w1"])
def test_a_busy_host_does_not_call_its_managers_slow(here: str) -> None:
    facts = replace(WELL, swarm=SwarmInfo(local_node_state="active", node_id=here), reached=managers(0.7, 0.9, 0.8))
    (found,) = bad(facts)
    assert found.what == "this host is busy: 0.7 s to connect to any manager"


@pytest.mark.parametrize(
    ("facts", "level", "what"),
    [
        (replace(WELL, reached=managers(0.001, 0.001)), Level.WARNING, "2 managers tolerate"),
        (replace(WELL, reached=managers(0.001, 0.8, 0.001)), Level.WARNING, "manager m2 at 10.0.0.2:2377 is slow"),
        (
            replace(WELL, reached=managers(0.001, None, 0.001)),
            Level.FAULT,
            "manager m2 at 10.0.0.2:2377 is unreachable",
        ),
        (
            replace(WELL, nodes=[node("m3", reachability="unreachable")]),
            Level.FAULT,
            "does not respond to the leader",
        ),
        (replace(WELL, refused="no leader"), Level.FAULT, "the swarm cannot accept changes: no leader"),
        (replace(WELL, problems=[problem("nodes", "Node w1 is down")]), Level.FAULT, "Node w1 is down: because"),
        (replace(WELL, problems=None), Level.WARNING, "the running shoald is too old to report problems"),
        (replace(WELL, problems=[problem("disk", "The disk is full")]), Level.WARNING, "The disk is full: because"),
        (replace(WELL, check=changed(CHECK, network_lag=3)), Level.WARNING, "3 Raft entries behind"),
        (replace(WELL, check=changed(CHECK, clocks={"m2": -2500.0})), Level.WARNING, "m2 is 2.5 s behind"),
        (
            replace(WELL, check=changed(CHECK, clock=ClockCheck(ahead_ms=3_600_000, round_trip_ms=1))),
            Level.FAULT,
            "this host is 3600.0 s ahead",
        ),
        (
            replace(WELL, check=changed(CHECK, managers=[MemberCheck(addr="a:1", heard=True, behind=9999)])),
            Level.WARNING,
            "a:1 is 9999 Raft entries behind",
        ),
        (replace(WELL, swarm=SwarmInfo(local_node_state="locked")), Level.FAULT, "locked"),
        (replace(WELL, swarm=SwarmInfo(local_node_state="error", error="gone")), Level.FAULT, "(error): gone"),
    ],
)
def test_swarm_faults_are_reported(facts: SwarmFacts, level: Level, what: str) -> None:
    (only,) = bad(facts)
    assert only.level == level, only
    assert what in only.what, only


def test_a_lost_majority_is_reported_besides_those_that_are_lost() -> None:
    found = bad(replace(WELL, reached=managers(0.001, None, None)))
    assert [finding.level for finding in found] == [Level.FAULT] * 3
    assert "lost its quorum" in found[-1].what
    assert "2 of 3 are needed" in found[-1].hint
    assert "force-new-cluster" not in found[-1].hint
    assert "force-new-cluster" in bad(replace(WELL, reached=managers(0.001, None)))[-1].hint


def test_managers_are_judged_only_by_direct_probes() -> None:
    assert bad(replace(WELL, problems=[problem("managers", "Manager m2 is unreachable")])) == []


def test_a_new_cluster_is_not_suggested_while_most_managers_answer() -> None:
    (found,) = bad(replace(WELL, refused="no leader"))
    assert "force-new-cluster" not in found.hint


def test_a_log_that_was_set_aside_is_reported_outside_a_swarm_too() -> None:
    (found,) = bad(replace(WELL, swarm=SwarmInfo(), logs_set_aside=["/data/raft.db.unused-1"]))
    assert found.level == Level.WARNING
    assert found.hint.endswith("rm /data/raft.db.unused-1*")
