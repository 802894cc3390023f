"""A task fills the disk of a manager. The swarm can still be changed, and the space comes back."""

import pytest

from lab import swarm
from lab.lab import running
from lab.state import alive
from tests.e2e.conftest import RUN
from tests.support.laptop import SHOAL
from tests.support.smallhosts import DATA_ROOT, Host, shrink_disk
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

FILL = "echo filling; dd if=/dev/zero of=/tmp/big bs=64k"


@pytest.fixture
def host():
    with running(f"{RUN}-filled") as lab:
        shrink_disk(lab, "m1", megabytes=256)
        swarm.form(lab)
        yield Host(lab)


def free_kb(host):
    return int(host.lab.run("m1", "df", "--output=avail", "-k", DATA_ROOT).stdout.split()[-1])


def test_an_ended_task_gives_its_layer_back_and_keeps_its_log(host):
    host.create("web", "sleep 1d")
    host.docker.ok("commit", host.wait_for_task("web", "running")["ContainerStatus"]["ContainerID"], "rescue")
    host.docker.ok("run", "--name=plain", "rescue", "dd", "if=/dev/zero", "of=/kept", "bs=1M", "count=20")
    host.create("fill", FILL, "--restart-condition=none")
    problem = host.wait_for_problem("disk", "ended tasks of fill")
    assert problem["Why"].startswith("the largest users are fill (")
    assert free_kb(host) > 100_000
    assert "filling" in host.docker.ok("service", "logs", "fill")
    assert "A /kept" in host.docker.ok("diff", "plain")


def test_a_task_that_takes_all_free_space_can_be_removed(host):
    host.docker.ok("build", "--tag=built", "-", stdin="FROM busybox\nRUN touch /a\nRUN touch /b\n")
    host.create("fill", "while :; do cat /dev/zero >>/tmp/big; sleep 0.05; done 2>/dev/null")
    until(lambda: free_kb(host) == 0, what="a full disk")
    problem = host.wait_for_problem("disk", "is 100% full", why="the largest users are fill (")
    assert "run shoal restart fill" in problem["Cure"]

    node = host.docker.http("GET", "/nodes").value[0]["ID"]
    for number in range(400):
        present = host.docker.http("GET", f"/nodes/{node}").value
        spec = present["Spec"] | {"Labels": {"number": str(number)}}
        host.docker.http("POST", f"/nodes/{node}/update?version={present['Version']['Index']}", spec)
    assert int(host.docker.http("GET", f"/nodes/{node}").value["Spec"]["Labels"]["number"]) > 390

    host.create("web", "sleep 1d")
    host.wait_for_task("web", "no space left on 1 node")
    host.docker.ok("system", "prune", "--force")
    host.docker.ok("builder", "prune", "--all", "--force")
    host.docker.ok("service", "rm", "fill")
    host.wait_for_task("web", "running")


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_a_manager_that_restarts_on_a_full_disk_can_remove_the_task(host, how):
    host.docker.ok("run", "--name=plain", "busybox", "true")
    export = "docker export plain | docker import - own"
    assert host.lab.run("m1", "sh", "-c", export).returncode == 0
    host.docker.ok("rm", "plain")
    host.docker.ok("rmi", "busybox")  # the next start would write it again
    filler = "while :; do cat /dev/zero >>/tmp/big; sleep 0.2; done 2>/dev/null"
    options = ("--detach", "--no-resolve-image", "--stop-grace-period=1s", "--name=fill")
    host.docker.ok("service", "create", *options, "own", "sh", "-c", filler)
    until(lambda: free_kb(host) == 0, what="a full disk")
    getattr(host.lab, how)("m1")
    until(lambda: not alive(host.lab.host("m1").daemon) and free_kb(host) == 0, what="its end")
    host.lab.start("m1")
    until(lambda: host.docker.run("service", "rm", "fill").code == 0, what="the removal")
    until(lambda: free_kb(host) > 100_000, what="free space")


def test_a_manager_that_waits_for_its_disk_can_prune(host):
    host.docker.ok("run", "--name=plain", "busybox", "dd", "if=/dev/zero", "of=/big", "bs=1M", "count=50")
    host.lab.stop("m1")
    without_reserve = f"cd {DATA_ROOT}/swarm && cp --sparse=always raft.db copy && mv copy raft.db"
    assert host.lab.run("m1", "sh", "-c", without_reserve).returncode == 0
    host.lab.run("m1", "sh", "-c", f"cat /dev/zero >{DATA_ROOT}/filler")
    host.lab.start("m1")
    until(lambda: "waits for its disk" in host.docker.run("node", "ls").err, what="the error")
    assert "bridge" in host.docker.ok("network", "ls")
    host.docker.ok("network", "prune", "--force")
    host.docker.ok("system", "prune", "--force")
    until(lambda: host.docker.run("node", "ls").code == 0, what="the manager")


@pytest.mark.parametrize("placement", ["--mode=global", "--constraint=node.role==manager"])
def test_the_restart_in_the_hint_frees_the_disk_and_succeeds(host, placement):
    host.create("fill", "sleep 1d", placement, "--update-monitor=1s", "--stop-grace-period=10s")
    container = host.wait_for_task("fill", "running")["ContainerStatus"]["ContainerID"]
    host.docker.run("exec", container, "sh", "-c", "cat /dev/zero >/tmp/big")
    problem = host.wait_for_problem("disk", "is 100% full", why="the largest users are fill (")
    assert "run shoal restart fill." in problem["Cure"]
    done = host.lab.run("m1", SHOAL, "restart", "fill")
    assert done.returncode == 0, done.stdout + done.stderr
    assert free_kb(host) > 100_000
