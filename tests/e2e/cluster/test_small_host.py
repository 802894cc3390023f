"""On a host of 1 GB, the kernel ends the culprit and not the service with data, and the problem names the culprit."""

import re

import pytest

from lab import swarm
from lab.lab import running
from tests.e2e.conftest import RUN
from tests.support.smallhosts import FORK_BOMB, Host, hold_memory, shrink
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.heartbeat("5s")

CONTAINERS_LIMIT = "cat /sys/fs/cgroup/memory/shoal/memory.limit_in_bytes || cat /sys/fs/cgroup/shoal/memory.max"


@pytest.fixture(scope="module")
def _host():
    with running(f"{RUN}-small") as lab:
        shrink(lab, "m1")
        swarm.form(lab)
        host = Host(lab)
        health = ["--health-cmd=true | true", "--health-interval=500ms", "--health-retries=2"]
        host.create("db", hold_memory(250), "--mount=source=data,target=/data", *health)
        host.wait_for_task("db", "running")
        yield host


@pytest.fixture
def host(_host):
    """After each test, the service with data must be untouched."""
    yield _host
    others = [name for name in _host.docker.ok("service", "ls", "--format={{.Name}}").split() if name != "db"]
    if others:
        _host.docker.ok("service", "rm", *others)
    until(lambda: len(_host.docker.ok("ps", "-q").split()) == 1, what="the tasks to end")
    state = _host.state("db")
    assert (state["Running"], state["OOMKilled"], state["Health"]["Status"]) == (True, False, "healthy")


def test_smaller_workers_of_a_leaking_task_are_killed_before_the_database(host):
    host.create("leak", hold_memory(170, processes=4))
    problem = host.wait_for_problem("memory", "leak")
    assert "db" not in problem["What"]
    assert problem["Why"].startswith("the largest users are leak (")


def test_a_build_step_is_killed_before_any_task_and_says_why(host):
    host.create("web", hold_memory(200))
    host.wait_for_task("web", "running")
    dockerfile = "FROM busybox\nRUN exec dd if=/dev/zero of=/dev/null bs=500M count=1000000\n"
    done = host.docker.run("build", "-", stdin=dockerfile, timeout_s=DEADLINE_S)
    assert "137 (out of memory on the host)" in done.out + done.err
    host.wait_for_problem("memory", "build steps")
    assert not host.state("web")["OOMKilled"]


def test_a_host_oom_kill_is_distinguished_from_the_tasks_memory_limit(host):
    grow = "exec dd if=/dev/zero of=/dev/null bs=700M count=1000000"
    host.create("limited", grow, "--limit-memory=32M", "--restart-condition=none")
    assert host.wait_for_task("limited", "failed")["Err"].endswith("(137): out of memory")
    host.create("generous", grow, "--limit-memory=900M", "--restart-condition=none")
    assert host.wait_for_task("generous", "failed")["Err"].endswith("(137): out of memory on the host")


def test_reserved_host_memory_is_not_schedulable(host):
    assert int(host.lab.run("m1", "sh", "-c", CONTAINERS_LIMIT).stdout) == 682 << 20
    host.create("large", "sleep 1d", "--reserve-memory=800M")
    host.wait_for_task("large", "insufficient resources")


def test_a_fork_bomb_stops_at_its_own_limit_and_is_named(host):
    """Each task gets a third of the containers' 1,200 process IDs, so two of them leave some to the database."""

    def are_both_at_their_limit():
        problem = host.wait_for_problem("pids", "bomb has used up its process IDs")
        used = re.match(r"the largest users are bomb \((\d+)\)", problem["Why"])
        return 790 <= int(used[1]) <= 800

    host.create("bomb", FORK_BOMB, "--replicas=2")
    until(are_both_at_their_limit, what="both tasks to reach their limit", interval_s=1)


def test_many_replicas_of_a_fork_bomb_leave_process_ids_to_the_database(host):
    """Their default limits add up to 1,600 of the containers' 1,200 process IDs. Together they may use 900."""

    def read_limits():
        pids = "cat /sys/fs/cgroup/pids/shoal/$0/pids.max || cat /sys/fs/cgroup/shoal/$0/pids.max"
        containers = host.docker.ok("ps", "--quiet", "--no-trunc", "--filter=name=bomb").split()
        return {container: int(host.lab.run("m1", "sh", "-c", pids, container).stdout) for container in containers}

    def are_limits_shared():
        limits = read_limits()
        return len(limits) == 4 and sum(limits.values()) <= 900

    host.create("bomb", f"until [ -e /go ]; do sleep 0.2; done; {FORK_BOMB}", "--replicas=4")
    until(are_limits_shared, what="four tasks with a shared limit", interval_s=0.5)
    for container in read_limits():
        host.docker.ok("exec", container, "touch", "/go")
    problem = host.wait_for_problem("pids", "bomb has used up its process IDs")
    assert int(re.match(r"the largest users are bomb \((\d+)\)", problem["Why"])[1]) < 950
    assert host.docker.ok("run", "--rm", "busybox", "sh", "-c", "echo forks | cat").strip() == "forks"

    host.docker.ok("service", "scale", "--detach", "bomb=1")
    until(lambda: len(host.docker.ok("ps", "-q").split()) == 2, what="three tasks to end", interval_s=0.5)
    until(lambda: list(read_limits().values()) == [400], what="the default limit to return", interval_s=0.5)


def test_health_checks_that_cannot_start_give_no_verdict(host):
    def has_only_failed_checks():
        return all(check["ExitCode"] for check in host.state("db")["Health"]["Log"])

    host.docker.ok("run", "--detach", "--name=bomb", "busybox", "sh", "-c", FORK_BOMB)
    try:
        host.wait_for_problem("pids", "containers cannot start processes")
        until(has_only_failed_checks, what="five failed checks")
    finally:
        host.docker.ok("rm", "--force", "bomb")
