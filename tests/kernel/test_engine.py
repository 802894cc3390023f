"""The engine on Debian's own kernel with cgroup v2, as users have it (`script/vm`, docs/contributing/testing.md)."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.wait import until
from tests.integration.shoald import Api, running

pytestmark = pytest.mark.skipif(
    not Path("/sys/fs/cgroup/cgroup.controllers").exists(), reason="for hosts with cgroups of version 2: script/vm"
)
MIB = 1 << 20


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running() as found:
        yield found


def test_limits_reach_the_cgroup(api: Api) -> None:
    limits = {"Memory": 64 * MIB, "MemorySwap": 96 * MIB, "CpuQuota": 50_000, "CpuPeriod": 100_000, "PidsLimit": 50}
    files = ("memory.max", "memory.swap.max", "cpu.max", "pids.max")
    name = "limited"
    container = api.run(name, "sleep", "1000", host=limits | {"CpuShares": 512, "CpusetCpus": "0"})
    found = {file: _cgroup_file(api, container, file) for file in (*files, "cpuset.cpus")}
    assert found == {
        "memory.max": str(64 * MIB),
        "memory.swap.max": str(32 * MIB),
        "cpu.max": "50000 100000",
        "pids.max": "50",
        "cpuset.cpus": "0",
    }
    api.ok("POST", f"/containers/{name}/update", {"Memory": 80 * MIB, "MemorySwap": 96 * MIB})
    assert _cgroup_file(api, container, "memory.max") == str(80 * MIB)


def _cgroup_file(api: Api, container: str, name: str) -> str:
    pid = api.inspect(container)["State"]["Pid"]
    root = Path(f"/proc/{api.pid}/root/proc/{pid}")
    (line,) = (root / "cgroup").read_text().splitlines()
    return (Path("/sys/fs/cgroup") / line.partition("::")[2].lstrip("/") / name).read_text().strip()


def test_what_version_2_lacks_is_dropped_with_a_warning(api: Api) -> None:
    """And every limit that it has lets a container start."""
    old = {"MemorySwappiness": 10, "OomKillDisable": True}
    new = {"Memory": 64 * MIB, "MemoryReservation": 32 * MIB, "BlkioWeight": 300, "CpuShares": 100, "CpusetMems": "0"}
    body = {"Image": "busybox", "Cmd": ["true"], "HostConfig": old | new}
    made = api.ok("POST", "/containers/create", body, name="older")
    said = " ".join(made["Warnings"])
    assert "swappiness discarded" in said
    assert "OomKillDisable discarded" in said
    api.ok("POST", "/containers/older/start")
    assert api.ok("POST", "/containers/older/wait")["StatusCode"] == 0
    api.run("updated", "sleep", "1000")
    api.ok("POST", "/containers/updated/update", {"Memory": 80 * MIB, "MemorySwap": 80 * MIB, "MemorySwappiness": 10})


def test_a_privileged_container_sees_its_own_cgroup_and_not_the_hosts(api: Api) -> None:
    script = "cat /proc/self/cgroup; mkdir /sys/fs/cgroup/inner && ls -d /sys/fs/cgroup/inner; sleep 1000"
    container = api.run("ruler", "sh", "-c", script, host={"Privileged": True})
    until(
        lambda: b"inner" in api("GET", f"/containers/{container}/logs", stdout=1).body, timeout_s=60, what="its words"
    )
    assert b"0::/\n" in api("GET", f"/containers/{container}/logs", stdout=1).body
    assert not Path("/sys/fs/cgroup/inner").exists()


def test_statistics_are_true(api: Api) -> None:
    busy = "dd if=/dev/zero of=/dev/shm/x bs=1M count=20; while :; do :; done"
    container = api.run("busy", "sh", "-c", busy, host={"Memory": 200 * MIB})
    used = 0
    while used < 15 * MIB:  # the test's own deadline ends it
        before = api.ok("GET", f"/containers/{container}/stats", stream=0)
        used = before["memory_stats"]["usage"]
    after = api.ok("GET", f"/containers/{container}/stats", stream=0)
    assert after["memory_stats"]["limit"] == 200 * MIB
    assert after["pids_stats"]["current"] >= 1
    counters = after["cpu_stats"]["cpu_usage"]["total_usage"] - before["cpu_stats"]["cpu_usage"]["total_usage"]
    passed = after["cpu_stats"]["system_cpu_usage"] - before["cpu_stats"]["system_cpu_usage"]
    assert 0.2 < counters / passed * after["cpu_stats"].get("online_cpus", 2) < 1.3
    api.ok("DELETE", f"/containers/{container}", force=1)


def test_pause_kill_and_out_of_memory(api: Api) -> None:
    container = api.run("frozen", "sleep", "1000")
    api.ok("POST", f"/containers/{container}/pause")
    assert api.inspect(container)["State"]["Status"] == "paused"
    assert _cgroup_file(api, container, "cgroup.freeze") == "1"
    api.ok("POST", f"/containers/{container}/kill")
    api.ok("POST", f"/containers/{container}/wait")
    assert api.inspect(container)["State"]["ExitCode"] == 137

    hungry = api.run("hungry", "sh", "-c", "x=$(head -c 100000000 /dev/zero | tr '\\0' x)", host={"Memory": 8 * MIB})
    api.ok("POST", f"/containers/{hungry}/wait")
    state = api.inspect(hungry)["State"]
    assert (state["OOMKilled"], state["ExitCode"]) == (True, 137)


def test_ports_names_and_devices(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "own"})
    ports = {"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}, "NetworkMode": "own"}
    api.run("web", "httpd", "-f", "-h", "/etc", host=ports, ExposedPorts={"80/tcp": {}})
    # The name server starts with the first container. Emulated, its start takes longer than a resolver waits.
    asks = "for _ in $(seq 10); do wget -qO- http://web/passwd && break; done"
    assert "root:" in api.output("sh", "-c", asks, host={"NetworkMode": "own"})
    code, words = api.exec(api.run("denied", "sleep", "1000"), "sh", "-c", "mknod /tmp/a b 7 0 && cat /tmp/a")
    assert code != 0, "a device that was not given can't be opened"
    assert "not permitted" in words
