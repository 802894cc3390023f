"""What a node says when its host is short of CPUs, and who is killed first when it is short of memory."""

from types import SimpleNamespace

import pytest

from api.rules.wording.descriptions import hide_quotation, problem_reason
from api.types.container import HostConfig
from api.types.swarm import ContainerSpec, Mount, ResourceRequirements, Resources, TaskSpec
from api.types.victims import BUILD_STEP, HOST_OUT_OF_MEMORY, oom_score_of
from daemon.features.hostchecks import fulldisk, shortages
from worker.engine.containers.model import BUILD_LABEL


def test_busy_cpus_name_the_largest_users():
    (finding,) = shortages.check_cpu(2, 30, {"web": 0.1, "miner": 1.8, "idle": 0.0})
    assert finding.why == "the largest users are miner (90%), web (5%)"


def test_a_host_that_is_starved_from_outside_blames_no_service():
    (finding,) = shortages.check_cpu(2, 30, {"db": 0.02})
    assert finding.what == "containers wait for the CPUs, and get only 1% of them"
    assert "--limit-cpu" not in finding.hint


def test_busy_cpus_are_no_fault_while_few_threads_wait():
    assert list(shortages.check_cpu(2, 4, {"batch": 2.0})) == []


@pytest.mark.parametrize(
    ("labels", "nano_cpus", "competes"), [({}, 0, True), ({BUILD_LABEL: "temporary"}, 0, False), ({}, 10**9, False)]
)
def test_builds_and_containers_with_a_limit_do_not_count_as_waiting(labels, nano_cpus, competes):
    record = SimpleNamespace(
        name="a", is_task=False, config=SimpleNamespace(labels=labels), host_config=HostConfig(nano_cpus=nano_cpus)
    )
    assert shortages.competes_for_cpus(record) == competes


def test_a_killed_service_is_listed_with_its_peak():
    (finding,) = shortages.check_memory(None, {"db": 250e6, "leak": 1e6}, [("leak", 500_000_000)] * 2)
    assert finding.what == "the memory ran out, and the kernel killed processes of leak"
    assert finding.why == "the largest users are leak (500MB), db (250MB)"


def test_the_hint_for_a_plain_container_has_a_command_for_it():
    (finding,) = shortages.check_memory(None, {"db": 250e6, "container leak": 600e6}, [("db", 250_000_000)])
    assert "shoal.sock update --memory SIZE --memory-swap SIZE leak" in finding.hint


def score(*mounts, reserved=0, explicit=0, has_route=False):
    container = ContainerSpec(image="app", mounts=list(mounts), oom_score_adj=explicit)
    resources = ResourceRequirements(reservations=Resources(memory_bytes=reserved))
    return oom_score_of(TaskSpec(container_spec=container, resources=resources), 1 << 30, has_route=has_route)


def test_the_order_of_oom_victims():
    data = Mount(type="volume", source="data", target="/data")
    assert BUILD_STEP > score() > score(reserved=1 << 26) > score(data, has_route=True) > score(data) == 0
    assert score(Mount(type="bind", source="/srv/db", target="/data")) == 0
    assert score(Mount(type="volume", source="data", target="/data", read_only=True)) == score()
    assert score(Mount(type="bind", source="/var/run/docker.sock", target="/docker.sock")) == score()
    assert (score(data, reserved=1 << 29), score(data, reserved=1 << 30)) == (-500, -900)
    assert (score(explicit=-100), score(data, explicit=900)) == (-100, 900)


def test_alerts_and_readers_get_the_culprit_and_the_kind_of_shortage():
    users = {"bomb": 600.0}
    for finding in (
        *shortages.check_pids(None, users, ["bomb"]),
        *shortages.check_cpu(1, 30, users),
        *fulldisk.check_disk([fulldisk.DiskUse("bomb", 600, "")], {}),
        *shortages.check_memory(None, users, [("bomb", 1)]),
    ):
        assert problem_reason(f"{finding.check}/node", finding.why).startswith("the largest users are bomb")
    for error in (f"task: non-zero exit (137): {HOST_OUT_OF_MEMORY}", "no suitable node (no space left on 1 node)"):
        assert hide_quotation(error) == error
