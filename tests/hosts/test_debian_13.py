"""The package on Debian 13 in a virtual machine: systemd as process 1, cgroup v2, AppArmor and firewalld.

The tests share one machine, and run in this order."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.vm import QEMU, VirtualMachine
from tests.releases import START, V0_1_0, V0_10_0, build_package, unpack
from tests.support import container_cgroups
from tests.support.container_cgroups import MIB
from tests.support.waiting import until

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(not shutil.which(QEMU), reason="needs QEMU: apt-get install qemu-system-x86"),
]

SHARED = "/shoal.slice/shoal-containers.scope"
LIMITS = {"Memory": 64 * MIB, "NanoCpus": 500_000_000, "PidsLimit": 20}
LIMIT_FILES = f"{64 * MIB}\n50000 100000\n20\n"
SERVE = ("httpd", "-f", "-h", "/etc")
NEIGHBOR = """
ip netns add neighbor
ip link add lan0 type veth peer name lan0 netns neighbor
ip addr add 10.99.0.1/24 dev lan0; ip link set lan0 up
ip -n neighbor addr add 10.99.0.2/24 dev lan0; ip -n neighbor link set lan0 up
systemd-run -q -p DefaultDependencies=no -p NetworkNamespacePath=/run/netns/neighbor busybox httpd -f -h /etc
systemd-run -q busybox httpd -f -p 9000 -h /etc
"""
"""Another host in firewalld's default zone, and a web server on each of the two hosts."""
RELOAD = "busctl --timeout=600 call {0} /org/fedoraproject/FirewallD1 {0} reload".format("org.fedoraproject.FirewallD1")
"""`firewall-cmd --reload` gives up after 25 s, which is too short under emulation."""
FETCH = "timeout 20 wget -qO- http://10.99.0.2/hostname"
SLOW_STOP = f"trap 'sleep 8; {FETCH} >>/v/$0; exit 0' TERM; echo started >>/v/$0; while :; do sleep 1; done"
"""Needs 8 s and the network to end properly."""


@pytest.fixture(scope="module")
def vm(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[VirtualMachine]:
    machine = VirtualMachine(tmp_path_factory.mktemp("vm"))
    machine.install(package)
    try:
        machine.power_on()
        machine.run(NEIGHBOR)
        yield machine
    finally:
        machine.power_off()


def cgroup(vm: VirtualMachine, container: str) -> str:
    return vm.run(f"cut -d: -f3 /proc/{vm.api.inspect(container)['State']['Pid']}/cgroup")


def limits(vm: VirtualMachine, container: str) -> str:
    return vm.api.exec(container, "sh", "-c", "cd /sys/fs/cgroup; cat memory.max cpu.max pids.max")[1]


def restart(vm: VirtualMachine, settings: dict | None = None) -> None:
    vm.write("/etc/shoal/daemon.json", json.dumps(settings or {}))
    vm.run("systemctl reset-failed shoald; systemctl restart shoald")


def from_neighbor(vm: VirtualMachine, port: int) -> bool:
    return vm.ask(f"ip netns exec neighbor curl -fsS -m 10 http://10.99.0.1:{port}/hostname").returncode == 0


def test_the_package_from_the_chroot_starts_with_the_host(vm: VirtualMachine) -> None:
    assert vm.run("systemctl is-active shoald firewalld apparmor").split() == ["active"] * 3
    assert vm.run("systemctl show -P FragmentPath shoald") == "/usr/lib/systemd/system/shoald.service"
    assert vm.run("docker run --rm busybox cat /proc/self/attr/current") == "docker-default (enforce)"
    assert vm.api.output("cat", "/proc/self/oom_score_adj") == "0\n"
    assert "/sys/fs/bpf" not in vm.api.output("cat", "/proc/self/mounts", host={"NetworkMode": "host"})


def test_processes_of_a_container_signal_and_trace_each_other_with_ubuntus_setting(vm: VirtualMachine) -> None:
    setting = "/proc/sys/kernel/apparmor_restrict_unprivileged_unconfined"
    script = "cat /proc/self/attr/current; sleep 1d & readlink /proc/$!/root; kill $!; echo $?"
    vm.run(f"echo 1 >{setting}")
    try:
        label, *results = vm.api.output("sh", "-c", script).splitlines()
    finally:
        vm.run(f"echo 0 >{setting}")
    print(vm.run("uname -r"), label)
    assert label.startswith("docker-default")
    assert results == ["/", "0"]


def test_containers_are_in_a_delegated_subtree(vm: VirtualMachine) -> None:
    container = vm.api.run(host=LIMITS)
    assert cgroup(vm, container) == f"{SHARED}/{container}"
    assert vm.run("systemctl show -P Delegate shoal-containers.scope") == "yes"
    vm.run(
        "systemctl set-property --runtime shoal.slice MemoryMax=1G; systemctl daemon-reload; systemctl daemon-reexec"
    )
    restart(vm)
    assert limits(vm, container) == LIMIT_FILES
    vm.api.ok("DELETE", f"/containers/{container}", force=1)
    restart(vm)  # the scope ends with its last process
    assert vm.api.output("cat", "/proc/self/cgroup", host={"CgroupnsMode": "host"}).startswith(f"0::{SHARED}/")


def test_a_slice_limits_its_containers_and_they_keep_their_own_limits(vm: VirtualMachine) -> None:
    vm.write("/etc/systemd/system/app.slice", "[Slice]\nMemoryMax=200M\n")
    container = vm.api.run(host=LIMITS | {"CgroupParent": "app-small.slice"})
    scope = f"docker-{container}.scope"
    assert cgroup(vm, container) == f"/app.slice/app-small.slice/{scope}/container"
    assert vm.run("cat /sys/fs/cgroup/app.slice/memory.max") == str(200 * MIB)
    vm.run("systemctl set-property --runtime app-small.slice MemoryMax=150M; systemctl daemon-reload")
    restart(vm)
    assert limits(vm, container) == LIMIT_FILES
    vm.api.ok("POST", f"/containers/{container}/restart", t=0)
    vm.api.ok("POST", f"/containers/{container}/update", {"Memory": 80 * MIB})
    assert vm.api.ok("GET", f"/containers/{container}/stats", stream=0)["memory_stats"]["limit"] == 80 * MIB
    vm.api.ok("POST", f"/containers/{container}/pause")
    vm.api.ok("DELETE", f"/containers/{container}", force=1)
    until(lambda: scope not in vm.run("systemctl list-units --all --full; find /sys/fs/cgroup/app.slice -type d"))


def test_a_slice_that_cannot_start_fails_the_container(vm: VirtualMachine) -> None:
    vm.run("systemctl mask -q masked.slice")
    container = vm.api.create(host={"CgroupParent": "masked.slice"})
    assert "masked.slice" in vm.api("POST", f"/containers/{container}/start").message
    assert container[:12] not in vm.run("ls /run/shoal/m")
    vm.api.ok("DELETE", f"/containers/{container}")


def test_the_systemd_cgroup_driver(vm: VirtualMachine) -> None:
    restart(vm, {"exec-opts": ["native.cgroupdriver=systemd"]})
    assert vm.api.ok("GET", "/info")["CgroupDriver"] == "systemd"
    container = vm.api.run(host=LIMITS)
    assert cgroup(vm, container) == f"/system.slice/docker-{container}.scope/container"
    container_cgroups.check_oom_kill_is_reported_at_once(vm.api)
    restart(vm)
    assert vm.api.ok("GET", "/info")["CgroupDriver"] == "cgroupfs"
    assert limits(vm, container) == LIMIT_FILES
    vm.api.ok("DELETE", f"/containers/{container}", force=1)


def test_stats_and_oom_kills(vm: VirtualMachine) -> None:
    container_cgroups.check_child_cgroups_count(vm.api)
    container_cgroups.check_oom_kill_is_reported_at_once(vm.api)


def test_containers_do_not_inherit_the_settings_of_the_unit(vm: VirtualMachine) -> None:
    state = (
        "cat /proc/self/limits; grep -E 'Umask|Cpus_a' /proc/self/status; cut -d' ' -f19,41 /proc/$$/stat; ionice -p $$"
    )
    plain = vm.api.output("sh", "-c", state)
    settings = "Nice=5 CPUSchedulingPolicy=batch IOSchedulingClass=idle CPUAffinity=0 UMask=077 LimitAS=64G LimitCPU=1d"
    vm.write("/run/systemd/system/shoald.service.d/test.conf", "\n".join(["[Service]", *settings.split(), ""]))
    vm.run("systemctl daemon-reload")
    restart(vm)
    assert vm.api.output("sh", "-c", state) == plain
    vm.run("rm -r /run/systemd/system/shoald.service.d; systemctl daemon-reload")
    restart(vm)


def test_containers_without_a_scope_unit_are_adopted(vm: VirtualMachine, tmp_path: Path) -> None:
    unpack(V0_1_0, tmp_path)
    # That release needs the host's Python, for which the package of 0.10.0 has libraries.
    subprocess.run(["dpkg-deb", "--extract", build_package(V0_10_0), tmp_path / "package"], check=True)
    tree = subprocess.run(["tar", "-c", "-C", tmp_path, "."], check=True, capture_output=True).stdout
    vm.run("mkdir /opt/old; tar -x -C /opt/old", stdin=tree)
    path = "/opt/old:/opt/old/package/usr/lib/shoal"
    start = f"ExecStart=\nExecStart=/usr/bin/python3 -c '{START}'\nEnvironment=PYTHONPATH={path}"
    vm.write("/run/systemd/system/shoald.service.d/old.conf", f"[Service]\n{start}\n")
    try:
        vm.run("systemctl daemon-reload")
        restart(vm)
        old = vm.api.at("1.51")
        container = old.run(host=LIMITS)
        assert vm.run(f"cut -d: -f3 /proc/{old.inspect(container)['State']['Pid']}/cgroup") == f"/shoal/{container}"
    finally:  # or the later tests run the old release
        vm.run("rm -r /run/systemd/system/shoald.service.d; systemctl daemon-reload")
        restart(vm)
    assert limits(vm, container) == LIMIT_FILES
    assert vm.api.ok("GET", f"/containers/{container}/stats", stream=0)["memory_stats"]["limit"] == 64 * MIB
    vm.api.ok("POST", f"/containers/{container}/restart", t=0)
    assert cgroup(vm, container) == f"{SHARED}/{container}"
    assert container not in vm.run("ls /sys/fs/cgroup/shoal")
    vm.api.ok("DELETE", f"/containers/{container}", force=1)


def test_a_container_and_a_service_beside_firewalld(vm: VirtualMachine) -> None:
    published = {"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}, "RestartPolicy": {"Name": "always"}}
    vm.api.run("web", *SERVE, host=published, ExposedPorts={"80/tcp": {}}, StopSignal="KILL")
    vm.run("docker swarm init --advertise-addr 127.0.0.1; docker network create -d overlay net")
    vm.run(
        f"docker service create -q --name site --network net -p 8081:80 --stop-signal KILL busybox {' '.join(SERVE)}"
    )
    task = vm.run("docker ps -q -f name=site")
    assert not from_neighbor(vm, 8080)
    vm.run("firewall-cmd --add-port 8080-8082/tcp; firewall-cmd --permanent --add-port 8080-8082/tcp")

    def check() -> None:
        for container in ("web", task):
            until(lambda container=container: vm.api.exec(container, *FETCH.split())[0] == 0)
            assert vm.api.exec(container, "wget", "-qO-", "http://10.99.0.1:9000/hostname") == (0, "debian13\n")
        assert (from_neighbor(vm, 8080), from_neighbor(vm, 8081), from_neighbor(vm, 9000)) == (True, True, False)

    check()
    for disturbance in (RELOAD, "systemctl restart firewalld", "systemctl restart shoald"):
        vm.run(disturbance)
        check()
    findings = json.loads(vm.ask("shoal doctor --json").stdout)
    assert [finding for finding in findings if finding["About"] == "firewall" and finding["Level"] == "fault"] == []


def test_containers_stop_before_the_network_and_return_after_a_reboot(vm: VirtualMachine) -> None:
    host = {"Binds": ["kept:/v"], "RestartPolicy": {"Name": "always"}}
    for name, parent in (("shared", ""), ("sliced", "app.slice")):
        vm.api.run(name, "sh", "-c", SLOW_STOP, name, host=host | {"CgroupParent": parent}, StopTimeout=60)
    vm.reboot()
    vm.run(NEIGHBOR)
    for name in ("shared", "sliced"):
        until(lambda name=name: vm.api.inspect(name)["State"]["Running"])
        until(lambda name=name: vm.api.exec(name, "cat", f"/v/{name}")[1].count("started") == 2)
        assert vm.api.exec(name, "cat", f"/v/{name}")[1] == "started\ndebian13\nstarted\n"
    until(lambda: from_neighbor(vm, 8080) and from_neighbor(vm, 8081), timeout_s=300)
    assert "Traceback" not in vm.run("journalctl -u shoald")


def test_uninstalling_removes_the_zone_and_the_scopes(vm: VirtualMachine) -> None:
    vm.run("docker swarm leave --force; shoal uninstall --purge --yes")
    assert "shoal" not in vm.run(f"{RELOAD}; firewall-cmd --get-zones; firewall-cmd --get-policies")
    until(lambda: not vm.run("systemctl list-units --no-legend 'shoal*.scope' 'docker-*.scope'"))


def test_the_http_proxy_survives_a_restart_and_ends_with_uninstall(vm: VirtualMachine) -> None:
    vm.run("systemctl reset-failed; shoal install; docker swarm init --advertise-addr 127.0.0.1")
    labels = "-l shoal.http.host=shop.test -l shoal.http.port=80 -l shoal.http.tls=internal"
    vm.run(f"docker service create -q --name shop {labels} --stop-signal KILL busybox {' '.join(SERVE)}")
    until(lambda: vm.ask("shoal http ca >/root/ca.pem").returncode == 0, timeout_s=300)
    fetch = "curl -fsS -m 30 --cacert /root/ca.pem --resolve shop.test:443:127.0.0.1 https://shop.test/hostname"
    listeners = "ss -Hltnp '( sport = :80 or sport = :443 )'"
    proxy = "pgrep -f '^[^ ]*haproxy .*/run/shoal'"
    until(lambda: vm.ask(fetch).returncode == 0, timeout_s=300)
    task, pid = vm.run(fetch), vm.run(proxy)
    assert vm.run("docker ps -q -f name=shop") == task

    vm.run("systemctl stop shoald.socket shoald")
    assert vm.run(fetch) == task
    vm.run("systemctl start shoald")
    vm.run(f"systemctl restart shoald & for _ in $(seq 20); do {fetch}; done; wait $!")
    until(lambda: vm.ask("docker node ls").returncode == 0, timeout_s=300)  # the API is up before the manager
    vm.run("docker service update -q --label-add shoal.http.host=shop.test,new.test shop")
    until(lambda: vm.ask(fetch.replace("shop.test", "new.test")).returncode == 0, timeout_s=300)
    assert (vm.run(fetch), vm.run(proxy)) == (task, pid), "the new daemon has adopted the process"

    vm.run("shoal uninstall")  # the task still runs
    assert (vm.ask(proxy).stdout, vm.run(listeners)) == (b"", "")
    assert vm.ask("test -e /run/shoal/http").returncode != 0, "it has the private keys"

    vm.run("systemctl reset-failed; shoal install")
    until(lambda: vm.ask(fetch).returncode == 0, timeout_s=300)
    vm.run("docker swarm leave --force; shoal uninstall --purge --yes")
    assert (vm.ask(proxy).stdout, vm.run(listeners)) == (b"", "")


def test_shoal_replaces_docker_on_the_host(vm: VirtualMachine) -> None:
    vm.write("/etc/docker/daemon.json", json.dumps({"log-opts": {"max-size": "7m"}}))
    vm.run("systemctl reset-failed; shoal install --replace-docker")
    docker = "env -u DOCKER_HOST docker"
    options = "-d -m 64m --cpus 0.5 --pids-limit 20 -p 8082:80 --restart always --stop-signal KILL"
    container = vm.run(f"{docker} run {options} busybox sh -c 'echo said | tee /f; exec {' '.join(SERVE)}'")

    def check() -> None:
        assert vm.run("systemctl is-active docker docker.socket").split() == ["active"] * 2
        assert vm.run(f"{docker} info -f '{{{{.CgroupDriver}}}} {{{{.CgroupVersion}}}}'") == "systemd 2"
        assert vm.api.inspect(container)["HostConfig"]["LogConfig"]["Config"]["max-size"] == "7m"
        assert cgroup(vm, container) == f"/system.slice/docker-{container}.scope/container"
        assert limits(vm, container) == LIMIT_FILES
        # Monitoring tools read usage and limits in the cgroup that has the container's id in its name.
        scope = f"/sys/fs/cgroup/system.slice/docker-{container}.scope"
        assert int(vm.run(f"cat {scope}/memory.current")) > 0
        assert " veth" in vm.run("ip link show master docker0")
        assert vm.run(f"cat /var/lib/docker/overlay2/{container}/diff/f") == "said"
        assert '"said\\n"' in vm.run(f"cat /var/lib/docker/containers/{container}/{container}-json.log")
        until(lambda: from_neighbor(vm, 8082))

    check()
    vm.run("systemctl restart docker")
    check()
    vm.reboot()
    vm.run(NEIGHBOR)
    until(lambda: vm.api.inspect(container)["State"]["Running"])
    check()

    vm.run("shoal uninstall --purge --yes")
    left = "ls -d /var/lib/docker /etc/shoal/replace-docker /etc/systemd/system/docker.s* /sys/class/net/docker0"
    assert vm.ask(left).stdout == b""
    assert vm.ask("curl -s --unix-socket /run/docker.sock http://localhost/_ping").returncode != 0
    until(lambda: not vm.run("systemctl list-units --no-legend 'shoal*.scope' 'docker-*.scope'"))
    assert "Traceback" not in vm.run("journalctl -u shoald")
