"""Shoal as a service: on a machine that systemd runs, from the installation to the removal."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from api.wire.versions import DOCKER_RELEASE
from daemon.version import commit, format_banner
from lab.paths import ROOT
from tests.integration.systemd import PROGRAM, Machine
from tests.plugin_archive import config
from tests.support.waiting import DEADLINE_S, until

pytestmark = [pytest.mark.root, pytest.mark.skipif(not PROGRAM.exists(), reason="this machine has no systemd")]

COPYRIGHT = "./usr/share/doc/shoal/copyright"
UNPACK_S = 600.0
"""dpkg writes some thousand files one by one, and Python compiles them: minutes on a busy machine."""
SHOAL = str(Path(sys.executable).parent / "shoal")


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    machine = Machine(tmp_path_factory.mktemp("machine") / "disk")
    try:
        machine.power_on()
        yield machine
    finally:
        machine.power_off()


def restart(machine: Machine) -> None:
    """Tests do so more often than systemd puts up with."""
    machine.run("systemctl", "reset-failed", "shoald")
    machine.run("systemctl", "restart", "shoald")


def test_a_service_from_its_installation_to_its_removal(machine: Machine) -> None:
    assert "docker run" in machine.run(SHOAL, "install", "--docker-socket")
    assert machine.run("docker", "run", "--rm", "busybox", "echo", "hi") == "hi\n"
    machine.run("docker", "run", "-d", "--name", "stays", "busybox", "sleep", "1000")
    began = machine.run("docker", "inspect", "-f", "{{.State.StartedAt}}", "stays")

    restart(machine)
    assert machine.run("docker", "inspect", "-f", "{{.State.StartedAt}}", "stays") == began
    machine.run(SHOAL, "install")  # as after an upgrade
    assert machine.run("docker", "inspect", "-f", "{{.State.StartedAt}}", "stays") == began
    assert "root docker 660" in machine.run("stat", "-Lc", "%U %G %a", "/run/docker.sock", "/run/shoal/shoal.sock")

    machine.power_off()
    machine.power_on()
    assert machine.run("docker", "ps", "-a", "--format", "{{.Names}}") == "stays\n"

    assert "/var/lib/shoal" in machine.run(SHOAL, "uninstall")
    assert "could not be found" in machine.ask("systemctl", "status", "shoald").stderr
    assert machine.ask("docker", "ps").returncode != 0
    assert machine.run("ls", "/var/lib/shoal/containers")

    machine.run(SHOAL, "install", "--docker-socket")
    machine.run("docker", "start", "stays")
    assert "pass --yes" in machine.ask(SHOAL, "uninstall", "--purge").stderr
    assert machine.run("docker", "ps", "--format", "{{.Names}}") == "stays\n"
    assert "removed" in machine.run(SHOAL, "uninstall", "--purge", "--yes")
    assert "shoal0" not in machine.run("ip", "link")
    assert machine.run("ls", "/var/lib/shoal") == ""


@pytest.mark.skipif(os.path.lexists("/var/lib/docker"), reason="the test's machine would inherit dockerd's data")
def test_installation_in_the_place_of_dockerd(machine: Machine) -> None:
    machine.write("/var/lib/docker/engine-id", "dockerd's")
    machine.write("/etc/docker/daemon.json", "{}")
    assert "holds dockerd's data" in machine.ask(SHOAL, "install", "--replace-docker").stderr
    machine.run("mv", "/var/lib/docker", "/var/lib/docker.old")
    machine.write("/etc/docker/daemon.json", '{"iptables": false}')
    assert "iptables" in machine.ask(SHOAL, "install", "--replace-docker").stderr
    assert machine.ask("ls", "/etc/shoal/replace-docker").returncode != 0, "a refusal changes nothing"
    machine.run("rm", "/etc/docker/daemon.json")
    machine.run(SHOAL, "install", "--replace-docker")
    run = ("docker", "run", "-d", "--stop-timeout=0", "busybox", "sh", "-c", "echo said | tee /f; sleep 1d")
    first = machine.run(*run).strip()

    settings = {"log-opts": {"max-size": "7m"}, "min-api-version": "1.24", "default-stop-timeout": 3, "data-root": "/d"}
    machine.write("/etc/docker/daemon.json", json.dumps(settings))
    machine.run("systemctl", "reset-failed", "docker")
    machine.run("systemctl", "restart", "docker")
    machine.run(SHOAL, "install")  # as after an upgrade
    assert machine.run("systemctl", "is-active", "docker", "docker.socket") == "active\nactive\n"
    second = json.loads(machine.run("docker", "inspect", machine.run("docker", "create", "busybox", "true").strip()))[0]
    assert (second["HostConfig"]["LogConfig"]["Config"]["max-size"], second["Config"]["StopTimeout"]) == ("7m", 3)
    unversioned = machine.run("curl", "-s", "--unix-socket", "/var/run/docker.sock", "http://localhost/version")
    assert json.loads(unversioned)["Version"] == DOCKER_RELEASE
    assert " veth" in machine.run("ip", "link", "show", "master", "docker0")
    pid = machine.run("docker", "inspect", "-f", "{{.State.Pid}}", first).strip()
    assert re.search(rf"docker[/-]{first}", machine.run("cat", f"/proc/{pid}/cgroup"))
    layer = machine.run("cat", f"/var/lib/docker/image/overlay2/layerdb/mounts/{first}/mount-id")
    assert machine.run("cat", f"/var/lib/docker/overlay2/{layer}/diff/f") == "said\n"
    shipper = ("docker", "run", "--rm", "-v", "/var/lib/docker/containers:/logs:ro", "busybox")
    assert json.loads(machine.run(*shipper, "cat", f"/logs/{first}/{first}-json.log"))["log"] == "said\n"

    machine.run("docker", "rm", "-f", first, second["Id"])
    machine.run(SHOAL, "uninstall")
    left = "ls -d /var/lib/docker /etc/shoal/replace-docker /etc/systemd/system/docker.s* /sys/class/net/docker0"
    assert machine.ask("sh", "-c", left).stdout == ""
    assert machine.run("cat", "/var/lib/docker.old/engine-id") == "dockerd's"
    machine.run(SHOAL, "install", "--docker-socket")
    own = machine.run(*run).strip()
    assert "said" in machine.run(*shipper, "cat", f"/logs/{own}/{own}-json.log"), "also without --replace-docker"
    assert "docker0" not in machine.run("ip", "link")
    machine.run(SHOAL, "uninstall", "--purge", "--yes")


def test_clients_fail_at_once_on_invalid_settings_and_work_after_a_repair(machine: Machine) -> None:
    machine.run(SHOAL, "install", "--docker-socket")
    machine.run("systemctl", "reset-failed", "shoald")  # the start just now doesn't count
    for _ in range(2):
        machine.write("/etc/shoal/daemon.json", '{"debug": tru}')
        assert machine.ask("systemctl", "restart", "shoald").returncode != 0
        assert "Cannot connect" in machine.ask("docker", "ps").stderr
        machine.run("rm", "/etc/shoal/daemon.json")
        machine.run("systemctl", "restart", "shoald")
        machine.run("docker", "ps")
    machine.run(SHOAL, "uninstall")


def test_a_slice_as_the_cgroup_parent(machine: Machine) -> None:
    """tests/hosts has more, with cgroup v2."""
    machine.write("/run/systemd/system/app.slice", "[Slice]\nTasksMax=77\n")
    machine.run(SHOAL, "install", "--docker-socket")
    run = ("docker", "run", "-d", "--name=sliced", "--cgroup-parent=app-small.slice", "--stop-timeout=0")
    scope = f"docker-{machine.run(*run, 'busybox', 'sleep', '1000').strip()}.scope"
    machine.run("docker", "restart", "sliced")
    pid = machine.run("docker", "inspect", "-f", "{{.State.Pid}}", "sliced").strip()
    assert f":/app.slice/app-small.slice/{scope}/container\n" in machine.run("cat", f"/proc/{pid}/cgroup")
    assert machine.run("systemctl", "is-active", scope) == "active\n"
    assert machine.run("find", "/sys/fs/cgroup", "-path", "*/app.slice/pids.max", "-exec", "cat", "{}", "+") == "77\n"
    assert (
        "not a valid systemd slice"
        in machine.ask("docker", "run", "--rm", "--cgroup-parent=a--b.slice", "busybox").stderr
    )
    machine.run("docker", "rm", "-f", "sliced")
    machine.run(SHOAL, "uninstall")


def test_settings_that_change_while_a_container_runs(machine: Machine) -> None:
    crun = machine.run("sh", "-c", "command -v crun").strip()
    runtimes = {"second": {"path": crun, "runtimeArgs": ["--debug"]}}
    machine.write("/etc/shoal/daemon.json", json.dumps({"runtimes": runtimes}))
    machine.run(SHOAL, "install", "--docker-socket")
    assert "second" in machine.run("docker", "info", "-f", "{{json .Runtimes}}")
    machine.run("docker", "run", "-d", "--name", "other", "--runtime", "second", "busybox", "sleep", "1000")
    assert machine.run("sh", "-c", "ls /run/shoal/r/second/m").strip()

    machine.write("/etc/shoal/daemon.json", "{}")
    restart(machine)
    assert machine.run("docker", "exec", "other", "echo", "hi") == "hi\n"
    machine.run("docker", "kill", "other")
    machine.run("docker", "wait", "other")
    restart(machine)
    assert "invalid runtime name: second" in machine.ask("docker", "start", "other").stderr
    machine.run("docker", "rm", "other")

    machine.write("/etc/shoal/daemon.json", json.dumps({"authorization-plugins": ["absent"]}))
    restart(machine)
    assert "plugin absent failed" in machine.ask("docker", "ps").stderr
    machine.run("rm", "/etc/shoal/daemon.json")
    machine.run(SHOAL, "uninstall")


def test_a_user_namespace_comes_and_goes_and_nothing_mixes(machine: Machine) -> None:
    def use(settings: dict[str, str]) -> None:
        machine.write("/etc/shoal/daemon.json", json.dumps(settings))
        restart(machine)

    machine.run(SHOAL, "install", "--docker-socket")
    machine.run("docker", "run", "-d", "--name=plain", "--restart=always", "-v=of-plain:/v", "busybox", "sleep", "1000")

    use({"userns-remap": "default"})
    assert machine.run("docker", "ps", "-aq") == machine.run("docker", "volume", "ls", "-q") == ""
    assert "dockremap:100000:65536" in machine.run("cat", "/etc/subuid", "/etc/subgid")
    machine.run("docker", "run", "-d", "--name=mapped", "-v=of-mapped:/v", "busybox", "sleep", "1000")
    began = machine.run("docker", "inspect", "-f", "{{.State.StartedAt}}", "mapped")
    restart(machine)
    assert machine.run("docker", "inspect", "-f", "{{.State.StartedAt}}", "mapped") == began
    machine.run("sh", "-c", "echo in >/tmp/in && docker cp /tmp/in mapped:/v/in")
    assert machine.run("docker", "exec", "mapped", "stat", "-c", "%u", "/v/in") == "0\n"
    joined = ("docker", "run", "--rm", "--network=container:mapped", "busybox", "hostname")
    assert machine.run(*joined) == machine.run("docker", "exec", "mapped", "hostname")

    use({})
    names = machine.run("docker", "ps", "-a", "--format", "{{.Names}}").split()
    assert "plain" in names
    assert "mapped" not in names
    names = machine.run("docker", "volume", "ls", "-q").split()
    assert "of-plain" in names
    assert "of-mapped" not in names
    assert machine.ask("pgrep", "-U", "100000").returncode == 1, "the other's containers have ended"
    use({"userns-remap": "default"})
    assert machine.run("docker", "start", "mapped") == "mapped\n"
    assert machine.run("docker", "exec", "mapped", "cat", "/v/in") == "in\n"
    machine.run("docker", "rm", "-f", "mapped")
    use({})
    machine.run("docker", "rm", "-f", "plain")
    machine.run(SHOAL, "uninstall")


ENDS = """
trap 'echo usr1 >>/v/ended; sleep 2; echo written >>/v/ended; exit 0' USR1; echo began >>/v/ended
while :; do sleep 0.1; done
"""


def test_containers_stop_gracefully_at_host_shutdown(machine: Machine) -> None:
    machine.write("/etc/shoal/daemon.json", json.dumps({"shutdown-timeout": 4}))
    machine.run(SHOAL, "install", "--docker-socket")
    run = ("docker", "run", "-d", "-v", "kept:/v")
    machine.run(*run, "--name=ends", "--restart=unless-stopped", "--stop-signal=USR1", "busybox", "sh", "-c", ENDS)
    machine.run(
        *run, "--name=once", "busybox", "sh", "-c", "trap 'echo once >>/v/once; exit 3' TERM; sleep 1000 & wait"
    )
    machine.run(*run, "--name=deaf", "--restart=always", "busybox", "sleep", "1000")
    machine.run(*run, "--name=stopped", "--restart=unless-stopped", "--stop-timeout=0", "busybox", "sleep", "1000")
    machine.run("docker", "stop", "stopped")
    restart(machine)
    assert machine.run("docker", "run", "--rm", "-v", "kept:/v", "busybox", "cat", "/v/ended") == "began\n"

    machine.shut_down()
    machine.power_on()
    ended = "docker run --rm -v kept:/v busybox cat /v/ended /v/once"
    deadline = time.monotonic() + DEADLINE_S
    while (told := machine.run("sh", "-c", ended)) != "began\nusr1\nwritten\nbegan\nonce\n":
        assert time.monotonic() < deadline, told
        time.sleep(0.2)
    states = machine.run("docker", "ps", "-a", "--format", "{{.Names}} {{.State}}").splitlines()
    assert {"ends running", "deaf running", "once exited", "stopped exited"} <= set(states)
    assert machine.run("docker", "inspect", "-f", "{{.State.ExitCode}}", "once") == "3\n"
    machine.run("docker", "rm", "-f", "ends", "deaf", "once", "stopped")
    machine.run("rm", "/etc/shoal/daemon.json")
    machine.run(SHOAL, "uninstall")


JUDGE = """
import http.server, json, os, socketserver
class Judge(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        body = json.dumps({"Allow": "name=forbidden" not in asked["RequestUri"], "Msg": "no such name"}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def address_string(self):
        return "shoald"
os.makedirs("/run/docker/plugins", exist_ok=True)
socketserver.ThreadingUnixStreamServer("/run/docker/plugins/judge.sock", Judge).serve_forever()
"""


def test_every_command_works_under_an_authorization_plugin_that_allows_it(machine: Machine) -> None:
    machine.run("systemd-run", "--unit=judge", "/usr/bin/python3", "-c", JUDGE)
    machine.write("/etc/shoal/daemon.json", json.dumps({"authorization-plugins": ["judge"]}))
    machine.run(SHOAL, "install", "--docker-socket")
    assert (
        "denied by plugin judge: no such name" in machine.ask("docker", "create", "--name=forbidden", "busybox").stderr
    )
    assert machine.run("sh", "-c", "echo in | docker run -i --name used busybox cat") == "in\n"
    machine.run("docker", "run", "-d", "--name", "runs", "busybox", "sleep", "1000")
    assert machine.run("sh", "-c", "echo in | docker exec -i runs cat") == "in\n"
    machine.run(
        "sh", "-c", "docker cp used:/bin/busybox - | docker cp - runs:/tmp && docker save busybox | docker load"
    )
    script = "printf 'FROM busybox\\nRUN echo built\\n' | docker build -t made -"
    assert "built" in machine.run("sh", "-c", f"export DOCKER_BUILDKIT=0; {script}")
    machine.run("docker", "rm", "-f", "runs", "used")
    machine.run("rm", "/etc/shoal/daemon.json")
    machine.run(SHOAL, "uninstall")


def test_an_installed_plugin_judges_requests(machine: Machine) -> None:
    machine.run(SHOAL, "install", "--docker-socket")
    interface = {"Types": ["docker.authz/1.0"], "Socket": "judge.sock"}
    settings = config(Interface=interface, Entrypoint=["/usr/bin/python3", "-c", JUDGE])
    machine.run("mkdir", "-p", "/srv/judge/rootfs")
    machine.write("/srv/judge/config.json", json.dumps(settings))
    machine.run("docker", "plugin", "create", "acme/judge", "/srv/judge")
    machine.run("docker", "plugin", "enable", "acme/judge")
    machine.write("/etc/shoal/daemon.json", json.dumps({"authorization-plugins": ["acme/judge"]}))
    restart(machine)
    refused = machine.ask("docker", "create", "--name=forbidden", "busybox").stderr
    assert "denied by plugin acme/judge: no such name" in refused
    machine.run("docker", "run", "--rm", "busybox", "true")
    machine.run("rm", "/etc/shoal/daemon.json")
    restart(machine)
    machine.run("docker", "plugin", "rm", "-f", "acme/judge")
    machine.run(SHOAL, "uninstall")


@pytest.mark.timeout(1800)
def test_the_package_from_its_installation_to_its_removal(machine: Machine, tmp_path: Path) -> None:
    gpg = os.environ | {"GNUPGHOME": tempfile.mkdtemp(dir="/tmp")}  # its sockets need a short path
    make_key = ["gpg", "--batch", "--passphrase", "", "--quick-generate-key", "test <test@localhost>"]
    subprocess.run(make_key, env=gpg, check=True)
    try:
        subprocess.run([ROOT / "script" / "package", "--repository", tmp_path], env=gpg, check=True)
    finally:
        subprocess.run(["gpgconf", "--kill", "all"], env=gpg, check=True)
        shutil.rmtree(gpg["GNUPGHOME"])
    for name in ("shoal.asc", "InRelease", "Packages"):
        machine.write(f"/srv/shoal/{name}", (tmp_path / name).read_text())
    machine.write("/etc/apt/shoal.list", "deb [signed-by=/srv/shoal/shoal.asc] file:/srv/shoal ./\n")
    apt = ["apt-get", "-o", "Dir::Etc::sourcelist=/etc/apt/shoal.list", "-o", "Dir::Etc::sourceparts=/dev/null"]
    machine.run(*apt, "update", "--error-on=any")
    assert "file:/srv/shoal/./shoal_" in machine.run(*apt, "download", "--print-uris", "shoal")
    (package,) = map(str, (ROOT / "dist").glob("shoal_*.deb"))
    machine.run("rm", "-f", "/usr/sbin/policy-rc.d")  # container images forbid packages to start services
    machine.run("dpkg", "-i", package, timeout_s=UNPACK_S)
    assert machine.run("shoald", "--version").startswith(format_banner().removesuffix("-dirty"))
    assert commit() in machine.run("dpkg-query", "-W", "-f", "${Version}", "shoal")
    assert "Apache License" in machine.run("sh", "-c", f"dpkg-deb --fsys-tarfile {package} | tar -xO {COPYRIGHT}")
    assert "docker run" in machine.run("shoal", "install", "--docker-socket")
    machine.run("docker", "run", "-d", "--name", "stays", "busybox", "sleep", "1000")
    machine.run("dpkg", "-i", package, timeout_s=UNPACK_S)  # as an upgrade
    assert machine.run("docker", "ps", "--format", "{{.Names}}") == "stays\n"
    machine.run("dpkg", "--remove", "shoal", timeout_s=UNPACK_S)
    assert machine.ask("docker", "ps").returncode != 0
    machine.run("dpkg", "-i", package, timeout_s=UNPACK_S)
    assert machine.run("docker", "ps", "--format", "{{.Names}}") == "stays\n"

    # A node that has not left its swarm, behind a firewall that drops forwarded packets.
    machine.run("docker", "rm", "-f", "stays")
    machine.run(
        "nft", "add table ip filter; add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }"
    )
    machine.run("docker", "swarm", "init", "--advertise-addr", "127.0.0.1")
    machine.run("docker", "service", "create", "-d", "--replicas=0", "-p", "8080:80", "busybox")
    until(lambda: all(name in machine.run("nft", "list ruleset") for name in ("SHOAL-", "_mesh")), what="the rules")
    machine.run("dpkg", "--remove", "shoal", timeout_s=UNPACK_S)
    rules = machine.run("nft", "list ruleset")
    assert "shoal" not in rules.lower()
    assert "policy drop" in rules
    assert [machine.run("ip", "link", "show", "type", kind) for kind in ("bridge", "veth", "vxlan")] == [""] * 3
    assert machine.run("ls", "/var/lib/shoal")
