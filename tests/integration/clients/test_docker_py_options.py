"""What users of docker-py ask for when they make a container, at the version that it settles on by itself."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from docker.types import DriverConfig, LogConfig, Mount, Ulimit

from tests.integration.dockerpy import ENDLESS, connected_client
from tests.integration.shoald import Api
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]


@pytest.fixture
def client(api: Api) -> Iterator[Any]:
    yield from connected_client(api)


LOOK = """cat /bound/file /proc/sys/net/ipv4/ip_local_port_range /sys/fs/cgroup/memory/memory.limit_in_bytes
cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/cpuset/cpuset.cpus
cut -d' ' -f2 /sys/fs/cgroup/blkio/blkio.throttle.read_bps_device
ulimit -n; hostname -f; id -G; grep -c alias /etc/hosts; df -k /dev/shm /small | awk 'NR > 1 {print $2}'
grep CapEff /proc/self/status; ls /dev/odd; touch /x 2>&1; cat /proc/1/comm /proc/self/oom_score_adj
grep -E 'search|options' /etc/resolv.conf; ls -d /d /anonymous"""
SEEN = """bound
2000	3000
67108864
50000
50
0
1000
100
host.example
0 7
1
4096
2048
CapEff:	0000000000001000
/dev/odd
touch: /x: Read-only file system
docker-init
500
search corp
options ndots:2
/anonymous
/d
"""


def test_docker_py_container_options(client: Any, tmp_path: Path) -> None:
    """What they ask for is there, inside the container and in what is told of it."""
    (tmp_path / "file").write_text("bound\n")
    disk = next(disk for name in Path("/sys/block").iterdir() if (disk := Path("/dev", name.name)).is_block_device())
    client.containers.create("busybox", name="first", volumes=["data:/d", "/anonymous"])
    box = client.containers.run(
        "busybox",
        ["-c", LOOK],
        entrypoint="sh",
        detach=True,
        mounts=[
            Mount("/bound", str(tmp_path), type="bind", read_only=True, propagation="rprivate"),
            Mount("/small", None, type="tmpfs", tmpfs_size="2m", tmpfs_mode=0o1777),
            Mount("/v", "typed", labels={"a": "b"}, driver_config=DriverConfig("local"), no_copy=True),
        ],
        sysctls={"net.ipv4.ip_local_port_range": "2000 3000"},
        mem_limit="64m",
        memswap_limit="128m",
        mem_reservation="32m",
        mem_swappiness=10,
        nano_cpus=500_000_000,
        pids_limit=50,
        cpuset_cpus="0",
        cpu_shares=200,
        blkio_weight=300,
        device_read_bps=[{"Path": str(disk), "Rate": 1000}],
        ulimits=[Ulimit(name="nofile", soft=100, hard=200)],
        hostname="host",
        domainname="example",
        group_add=["7"],
        extra_hosts={"alias": "10.1.1.1"},
        shm_size="4m",
        cap_drop=["ALL"],
        cap_add=["NET_ADMIN"],
        devices=["/dev/zero:/dev/odd:r"],
        device_cgroup_rules=["c 1:3 mr"],
        read_only=True,
        init=True,
        oom_score_adj=500,
        dns_search=["corp"],
        dns_opt=["ndots:2"],
        dns=["10.9.9.9"],
        volumes_from=["first"],
        security_opt=["no-new-privileges"],
        log_config=LogConfig(type=LogConfig.types.JSON, config={"max-size": "1m"}),
        ipc_mode="private",
        cgroupns="host",
        stop_signal="SIGINT",
        runtime="runc",
        platform="linux/amd64",
        network_mode="bridge",
    )
    box.wait()
    assert box.logs().decode() == SEEN
    host = box.attrs["HostConfig"]
    assert (host["NanoCpus"], host["DeviceCgroupRules"], host["CgroupnsMode"]) == (500_000_000, ["c 1:3 mr"], "host")
    assert [mount["Type"] for mount in host["Mounts"]] == ["bind", "tmpfs", "volume"]
    assert {mount["Destination"] for mount in box.attrs["Mounts"]} == {"/bound", "/small", "/v", "/d", "/anonymous"}
    assert client.volumes.get("typed").attrs["Labels"] == {"a": "b"}


def test_containers_that_share_namespaces_or_volumes(client: Any) -> None:
    first = client.containers.run(
        "busybox", ENDLESS, name="first", detach=True, ipc_mode="shareable", mac_address="02:42:ac:11:00:77", tty=True
    )
    of_first = {f"{kind}_mode": "container:first" for kind in ("pid", "ipc", "network")}
    look = "for kind in pid ipc net; do readlink /proc/self/ns/$kind; done; cat /sys/class/net/eth0/address"
    shared = client.containers.run("busybox", ["sh", "-c", look], remove=True, **of_first)
    assert shared.replace(b"\n", b"\r\n") == first.exec_run(["sh", "-c", look], tty=True).output
    assert shared.endswith(b"02:42:ac:11:00:77\n")
    hosts = client.containers.run(
        "busybox",
        ["sh", "-c", "ls /sys/class/net; grep CapBnd /proc/self/status; cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us"],
        remove=True,
        privileged=True,
        network_mode="none",
        uts_mode="host",
        userns_mode="host",
        cpu_period=50_000,
        cpu_quota=20_000,
        cpuset_mems="0",
    )
    assert hosts.splitlines()[0] == b"lo"
    assert hosts.splitlines()[-1] == b"20000"
    linked = client.containers.run("busybox", "ping -c1 -W3 peer", links={"first": "peer"}, remove=True)
    assert linked.startswith(b"PING peer")
    served = client.containers.run(
        "busybox", ENDLESS, detach=True, ports={"80/tcp": [8080, ("127.0.0.1", 8081)], "53/udp": 5353, 99: None}
    )
    served.reload()
    assert [one["HostPort"] for one in served.ports["80/tcp"]] == ["8080", "8080", "8081"]
    assert (served.ports["53/udp"][0]["HostPort"], len(served.ports["99/tcp"])) == ("5353", 2)


def test_docker_py_health_checks(client: Any) -> None:
    check = {
        "test": ["CMD-SHELL", "test -e /tmp/well"],
        "interval": 100_000_000,
        "retries": 2,
        "timeout": 10**10,
        "start_period": 10**6,
    }
    box = client.containers.run("busybox", ENDLESS, detach=True, healthcheck=check)

    def health() -> str:
        box.reload()
        return str(box.health)

    assert health() in ("starting", "unhealthy")
    until(lambda: health() == "unhealthy")
    box.exec_run("touch /tmp/well")
    until(lambda: health() == "healthy")
    assert [one.id for one in client.containers.list(filters={"health": "healthy"})] == [box.id]
