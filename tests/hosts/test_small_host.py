"""A manager of 1 GB on Debian 13, with systemd and cgroup v2. No greedy container ends the database or the daemon."""

import shutil
from pathlib import Path

import pytest

from lab.wait import until
from tests.hosts.vm import QEMU, VirtualMachine
from tests.support import alertreceiver
from tests.support.pressuredrill import INCIDENTS, Drill

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(not shutil.which(QEMU), reason="needs QEMU: apt-get install qemu-system-x86"),
]
MIB = 1 << 20
HELD_MB = 350
"""Unlike a lab host, this machine also has a kernel and system services. They leave tasks only about 530 MB."""


@pytest.fixture(scope="module")
def vm(package, tmp_path_factory):
    machine = VirtualMachine(tmp_path_factory.mktemp("vm"), memory_mb=1024)
    machine.install(package)
    try:
        machine.power_on()
        yield machine
    finally:
        machine.power_off()


@pytest.fixture(scope="module")
def drill(vm):
    vm.write("/root/receiver.py", Path(alertreceiver.__file__).read_text())
    vm.run("touch /run/alerts.jsonl; systemd-run -q python3 /root/receiver.py 8099 /run/alerts.jsonl")
    vm.run("docker swarm init --advertise-addr 127.0.0.1")
    return Drill(vm.run, "http://127.0.0.1:8099/", lambda: vm.run("cat /run/alerts.jsonl"), HELD_MB)


def test_the_reserve_and_the_weights_are_in_force_also_after_a_reload(vm):
    def read(path):
        return int(vm.run(f"cat /sys/fs/cgroup/{path}"))

    vm.run("docker run --rm busybox true; systemctl daemon-reload")
    total = int(vm.run("awk '/MemTotal/ { print $2 }' /proc/meminfo")) * 1024
    assert total // 3 <= total - read("shoal.slice/memory.max") < total // 3 + MIB
    assert read("shoal.slice/pids.max") < int(vm.run("cat /proc/sys/kernel/threads-max"))
    assert read("system.slice/memory.min") == read("system.slice/shoald.service/memory.min") == 200 * MIB
    assert read("system.slice/shoald.service/cpu.weight") == 1000
    assert read("shoal.slice/shoal-containers.scope/monitors/cpu.weight") == 1000


@pytest.mark.parametrize("incident", INCIDENTS)
def test_the_database_and_the_daemon_stay_and_the_alert_names_the_culprit(vm, drill, incident):
    daemon = vm.run("systemctl show -P MainPID shoald")
    getattr(drill, incident)()
    assert vm.run("systemctl show -P MainPID shoald") == daemon


def test_with_the_systemd_cgroup_driver_tasks_and_builds_are_within_the_reserve(vm):
    vm.write("/etc/shoal/daemon.json", '{"exec-opts": ["native.cgroupdriver=systemd"]}')
    vm.run("docker node ls || docker swarm init --advertise-addr 127.0.0.1")
    vm.run("systemctl restart shoald")
    # The API is up before the manager.
    until(lambda: vm.ask("docker node ls").returncode == 0, timeout_s=300, what="the manager")
    vm.run("docker service create -q --name scoped --stop-signal KILL busybox sleep 1d")
    pid = vm.run("docker inspect -f '{{.State.Pid}}' $(docker ps -q -f name=scoped)")
    assert vm.run(f"cat /proc/{pid}/cgroup").startswith("0::/shoal.slice/docker-")
    assert vm.run("cat /sys/fs/cgroup/shoal.slice/memory.max") != "max"
    vm.run("docker build -", stdin=b"FROM busybox\nRUN true\n")
    assert vm.run("docker run --rm --cgroupns=host busybox cat /proc/self/cgroup").startswith("0::/system.slice/")


def test_a_database_within_its_reservation_outlives_a_leak_of_small_processes(vm):
    """Only a host with CAP_SYS_RESOURCE can give it a score below 0."""
    vm.run("docker node ls || docker swarm init --advertise-addr 127.0.0.1")
    vm.run("docker service ls -q | xargs -r docker service rm; while docker ps -q | grep .; do sleep 1; done")
    create = "docker service create -d --stop-signal KILL --restart-condition none"
    database = "mkfifo /p; sleep 1d </p & exec dd if=/dev/zero of=/p bs=450M count=1"
    vm.run(f"{create} --name large --reserve-memory 500M --mount src=large,dst=/data busybox sh -c '{database}'")
    pid = until(
        lambda: vm.run("grep -lx dd /proc/[0-9]*/comm | cut -d/ -f3") or None, timeout_s=300, what="the database"
    )
    until(lambda: int(vm.run(f"cut -d' ' -f2 /proc/{pid}/statm")) > 110_000, timeout_s=300, what="its memory")
    assert int(vm.run(f"cat /proc/{pid}/oom_score_adj")) < -500

    def kills():
        return int(vm.run("awk '$1 == \"oom_kill\" { print $2 }' /proc/vmstat"))

    before = kills()
    leak = "while :; do dd if=/dev/zero bs=10M count=1 | sleep 1d & sleep 0.3; done"
    vm.run(f"{create} --name workers busybox sh -c '{leak}'")
    until(lambda: kills() > before + 3, timeout_s=300, what="several kills")
    vm.run(f"kill -0 {pid}")
