"""The host's reserve, on a cgroup tree of plain files."""

from functools import partial

import pytest

from api.errors import InvalidArgument
from daemon.config.settings import load
from worker.engine.reserve import limits, reserve, usage
from worker.engine.reserve.limits import MIB, Capacity
from worker.engine.runtime import scopes
from worker.engine.runtime.cgroups import find_groups
from worker.volumes import programs

GIB = 1024 * MIB


@pytest.fixture
def cgroup(tmp_path, monkeypatch):
    """The containers' cgroup on a host of 1 GiB, with cgroup v2."""
    (tmp_path / "cgroup.controllers").touch()
    monkeypatch.setattr(reserve, "find_groups", partial(find_groups, root=tmp_path))
    monkeypatch.setattr(usage, "host_capacity", lambda: Capacity(GIB, 1500))
    monkeypatch.setattr(scopes, "is_systemd_running", lambda: False)
    (tmp_path / "shoal").mkdir()
    return tmp_path / "shoal"


async def start(cgroup, reserve_bytes):
    """Returns the problem, and the limits of memory and process IDs."""
    host_reserve = reserve.HostReserve(reserve_bytes, "/shoal", cgroup.parent)
    await host_reserve.apply()
    return host_reserve.problem, usage.read_number(cgroup / "memory.max") // MIB, usage.read_number(cgroup / "pids.max")


@pytest.mark.parametrize(("host_mib", "reserve_mib"), [(480, 160), (1200, 400), (4096, 400), (25600, 1024)])
def test_the_default_follows_the_size_of_the_host(host_mib, reserve_mib):
    assert limits.default_reserve(Capacity(host_mib * MIB, 1000)) == reserve_mib * MIB


async def test_a_changed_setting_changes_the_limits_and_zero_lifts_them(cgroup):
    assert await start(cgroup, None) == ("", 682, 1200)
    assert await start(cgroup, 128 * MIB) == ("", 896, 1200)
    assert await start(cgroup, 0) == ("", 0, 0)


async def test_a_lower_limit_of_the_administrator_stays(cgroup):
    (cgroup / "memory.max").write_text(str(500 * MIB))
    assert await start(cgroup, 0) == ("", 500, 0)
    assert await start(cgroup, None) == ("", 500, 1200)
    assert await start(cgroup, 0) == ("", 500, 0)


async def test_no_memory_limit_is_set_below_current_container_usage(cgroup):
    (cgroup / "memory.current").write_text(str(800 * MIB))
    problem, memory_mib, _ = await start(cgroup, None)
    assert "containers already use 839MB" in problem
    assert memory_mib == 0


async def test_a_reserve_that_leaves_nothing_is_reported_and_not_set(cgroup):
    assert await start(cgroup, 2 * GIB) == ("host-reserve leaves containers nothing of this host's 1.07GB", 0, 0)


def test_the_setting_is_a_size(tmp_path):
    (file := tmp_path / "daemon.json").write_text("{}")
    assert load([f"--config-file={file}"]).host_reserve is None
    assert load([f"--config-file={file}", "--host-reserve=300MB"]).host_reserve == 300 * MIB
    with pytest.raises(InvalidArgument, match="host-reserve: 'much' is not a size"):
        load([f"--config-file={file}", "--host-reserve=much"])


async def test_a_program_that_copies_volumes_enters_the_limit_and_is_killed_first(cgroup, monkeypatch):
    monkeypatch.setattr(programs, "cgroup", reserve.HostReserve(None, "/shoal", cgroup.parent).cgroup_of_copies)
    code, printed, errors = await programs.output(["sh", "-c", "cat /proc/self/oom_score_adj; kill -9 $$"])
    assert (code, printed, (cgroup / "copies/cgroup.procs").read_text()) == (-9, b"1000\n", "0\n")
    assert "may be out of memory" in errors


def test_a_small_host_has_room_for_a_large_thread_pool_beside_two_fork_bombs():
    containers = limits.capacity_for_containers(Capacity(960 * MIB, 7500), 256 * MIB)
    limit = limits.task_pids_limit(containers)
    assert min(limit, containers.pids - 2 * limit) >= 1600


@pytest.mark.parametrize("host_pids", [7500, 32768])
@pytest.mark.parametrize("replicas", [3, 4, 8, 12])
def test_any_number_of_fork_bombs_leaves_process_ids_to_other_services(host_pids, replicas):
    containers = limits.capacity_for_containers(Capacity(GIB, host_pids), 256 * MIB)
    used = []
    for _ in range(replicas):  # each starts after the others have reached their limits
        used = limits.replica_pids_limits(containers, [*used, 1])
    assert containers.pids - sum(used) >= containers.pids // 8
    assert min(used) >= limits.REPLICA_PIDS_MIN


def test_one_large_replica_among_many_small_ones_reaches_the_default_limit():
    containers = limits.capacity_for_containers(Capacity(GIB, 7500), 256 * MIB)
    large = 10
    for _ in range(10):
        large, *_ = limits.replica_pids_limits(containers, [large, *[10] * 9])
    assert large == limits.task_pids_limit(containers)
