"""Keys, severities, start times and causes of problems."""

import pytest
from msgspec.structs import replace

from api.types.objects import NodeState, TaskState
from api.types.overview import FAULT, WARNING, with_consequence_entries
from base.clock import NS, parse_time
from manager.problems.causes import group_by_cause
from manager.problems.rules import Observations, find_problems
from manager.problems.starttimes import RETURN_NS, StartTimes
from manager.spec.checks import node_problem, swarm_problem
from tests.unit.manager import make
from tests.unit.manager.problems.test_problems import NOW, NOW_S, changed, view

DISK = node_problem("disk", make.node("n1"), "The disk is 95% full")


def test_a_problem_keeps_its_start_time_while_its_text_changes_and_over_a_short_gap() -> None:
    times = StartTimes()
    (first,) = times.add_start_times([DISK], NOW)
    assert (first.key, parse_time(first.since)) == ("disk/n1", NOW)
    assert times.add_start_times([], NOW + NS) == []
    (later,) = times.add_start_times([replace(DISK, what="The disk is 96% full")], NOW + RETURN_NS)
    assert later.since == first.since
    (new,) = times.add_start_times([DISK], NOW + 3 * RETURN_NS)
    assert parse_time(new.since) == NOW + 3 * RETURN_NS


def test_a_follower_takes_the_start_times_of_the_leader() -> None:
    leader, follower = StartTimes(), StartTimes()
    leader.add_start_times([DISK], NOW)
    follower.add_start_times([DISK], NOW + 2 * NS)
    follower.adopt(leader.times, NOW + 3 * NS)
    assert follower.add_start_times([DISK], NOW + 9 * NS) == leader.add_start_times([DISK], NOW + 9 * NS)


def test_a_problem_that_ended_while_a_manager_was_down_starts_again() -> None:
    times = StartTimes()
    times.adopt({DISK.key: NOW - 300 * NS, "disk/n2": NOW - 200 * NS}, NOW)
    times.add_start_times([DISK], NOW)  # before it has caught up
    times.adopt({"disk/n2": NOW - 200 * NS}, NOW + 3 * NS)
    times.add_start_times([DISK], NOW + 20 * NS)
    assert times.times == {DISK.key: NOW + 20 * NS, "disk/n2": NOW - 200 * NS}


def test_an_election_is_a_warning_and_a_lost_quorum_a_fault() -> None:
    times, leaderless = StartTimes(), [swarm_problem("no-leader", "The swarm has no leader")]
    severities = [times.add_start_times(leaderless, NOW + age * NS)[0].severity for age in (0, 3, 40, 46, 52, 58, 80)]
    assert severities == [WARNING] * 5 + [FAULT] * 2


def test_the_tasks_that_wait_for_a_lost_node_are_its_consequences() -> None:
    web = make.service(task=make.template(constraints=["node.hostname==host-n2"]))
    lost = make.task(web, on="n2", desired=TaskState.SHUTDOWN, created=NOW_S - 100)
    waits = changed(make.task(web, state=TaskState.PENDING, on="", created=NOW_S - 30), err="no suitable node")
    for state, keys in ((NodeState.DOWN, ["node-down/n2"]), (NodeState.READY, [f"missing-tasks/{web.id}"])):
        store = view(web, make.node("n1"), make.node("n2", state=state), lost, waits)
        found = group_by_cause(store, find_problems(store, [web], Observations("n1"), NOW))
        assert [problem.key for problem in found] == keys
        (own,) = [problem for problem in with_consequence_entries(found) if problem.name == "web"]
        assert own.what.startswith("web is missing 1 task")
        assert (own.level, own.cause) == (("down", "node-down/n2") if state is NodeState.DOWN else ("degraded", ""))


def test_a_clock_that_was_ahead_does_not_keep_a_fault_in_its_grace_period() -> None:
    times, leaderless = StartTimes(), [swarm_problem("no-leader", "The swarm has no leader")]
    times.add_start_times(leaderless, NOW + 7200 * NS)
    *_, last = [times.add_start_times(leaderless, NOW + age * NS)[0] for age in range(0, 21, 3)]
    assert (last.severity, parse_time(last.since)) == (FAULT, NOW)


@pytest.mark.parametrize("step_s", [1800, -1800])
def test_a_step_of_the_clock_changes_no_wait(step_s: int) -> None:
    times, site = StartTimes(), swarm_problem("site-down", "The site is down")
    for age in range(41):
        now = NOW + (age + (step_s if age >= 25 else 0)) * NS
        times.follow_clock(now, age * NS)
        times.record_problems(times.add_start_times([site, DISK] if age <= 20 else [site], now), now)
    assert (times.fault_ns(site.key), times.gone_ns(DISK.key), now - times.times[site.key]) == (
        25 * NS,
        20 * NS,
        40 * NS,
    )
