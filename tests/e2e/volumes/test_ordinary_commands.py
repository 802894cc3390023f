"""Seeded sequences of what operators do. After each step the task has the last data written, unless a command chose
otherwise, and the last snapshot of each volume still exists."""

import json
import random
import shutil

import pytest

from lab import swarm
from lab.lab import running
from lab.paths import VENV_BIN
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.support.volumes import CREDENTIALS, Writer, copies, docker

pytestmark = pytest.mark.heartbeat("2s")

WORKERS = ("w1", "w2")
SERVICE, VOLUME = "shop_db", "shop_data"
MOVE = {"shoal.volumes": "move"}
STANDBY = MOVE | {"shoal.volumes.standby": "5s"}


class Operator:
    """Each `step_` method leaves a healthy swarm."""

    def __init__(self, lab, directory, seed):
        self.lab, self.directory, self.random = lab, directory, random.Random(seed)
        self.writer = Writer(lab, SERVICE)
        self.writer.volumes = (VOLUME,)
        (repository := directory / "repository").mkdir()
        self.repository = (f"--repository={repository}", "--secret=backup")
        self.backup = {
            "shoal.backup": "@yearly",
            "shoal.backup.repository": str(repository),
            "shoal.backup.secret": "backup",
            "shoal.backup.keep": "last=1",
        }
        self.labels, self.node, self.mark, self.marks = MOVE | self.backup, "", "", 0
        self.snapshots = [""]
        """The last one of each volume that had the name."""
        ModernDocker(lab.socket("m1")).ok("secret", "create", "backup", "-", stdin=CREDENTIALS)
        self.deploy()

    def docker(self, *words):
        return docker(self.lab, "m1", *words)

    def until(self, condition, what):
        return self.writer.until(condition, what, 120)

    @property
    def other(self):
        return next(worker for worker in WORKERS if worker != self.node)

    def deploy(self, labels=None):
        self.labels = self.labels if labels is None else labels
        service = {
            "image": "busybox",
            "command": ["sh", "-c", "trap exit TERM; sleep 1d & wait"],
            "volumes": ["data:/data"],
            "deploy": {
                "labels": self.labels,
                "placement": {"constraints": ["node.role == worker"]},
                "restart_policy": {"delay": "200ms"},
            },
        }
        stack = self.directory / "stack.json"
        stack.write_text(json.dumps({"version": "3.9", "services": {"db": service}, "volumes": {"data": {}}}))
        self.docker("stack", "deploy", "--detach", "-c", str(stack), "shop")

    def check(self):
        """Reads through the task, and then writes the next mark."""

        def read():
            self.node = self.writer.running()
            (container,) = self.writer.containers(self.node)
            self.shell = lambda command: docker(self.lab, self.node, "exec", container["Id"], "sh", "-c", command)
            return [self.shell("cat /data/mark 2>/dev/null; true")]

        assert self.until(read, "the task to run") == [self.mark]
        assert not self.writer.containers(self.other)
        self.marks += 1
        self.mark = f"mark {self.marks}"
        self.shell(f"echo {self.mark} >/data/mark; sync /data/mark /data")

    def check_snapshots(self):
        found = json.loads(self.writer.ok("backups", "--json", "--node=m1", *self.repository))
        assert {task["ID"] for task in found} == set(self.snapshots) - {""}

    def waits(self, reason):
        self.until(lambda: reason in self.docker("service", "ps", "--no-trunc", SERVICE), f"the reason {reason!r}")
        self.until(
            lambda: not self.writer.containers(self.other) and not self.writer.api.tasks(SERVICE, "running"), "no task"
        )

    def stop(self, *command):
        """Until no container holds the volume."""
        self.docker(*command or ("service", "scale", "-d", f"{SERVICE}=0"))
        for host in WORKERS:

            def free(host=host):
                docker(self.lab, host, "container", "prune", "-f")
                return not docker(self.lab, host, "ps", "-aq")

            self.until(free, f"the containers on {host} to go")

    def start(self):
        self.docker("service", "scale", "-d", f"{SERVICE}=1")

    def back_up(self):
        self.deploy(self.labels | self.backup)
        self.snapshots[-1] = self.writer.ok("backup", SERVICE).split()[2]

    def await_standby(self):
        """The second copy was certainly begun after the last write."""
        self.deploy(self.labels | STANDBY)
        for _ in range(2):
            seen = (self.writer.row()["Standby"] or {}).get("Time", "")
            self.until(lambda seen=seen: (self.writer.row()["Standby"] or {}).get("Time", "") > seen, "a standby copy")

    def step_prune_at_scale_0(self):
        self.stop()
        for host in WORKERS:
            docker(self.lab, host, "volume", "prune", "-af")
        self.start()

    def step_remove_the_volume_and_back_up_the_empty_one(self):
        self.back_up()
        self.stop()
        docker(self.lab, self.node, "volume", "rm", VOLUME)
        self.mark = ""
        self.snapshots.append("")
        self.start()
        self.check()
        self.back_up()
        self.check_snapshots()

    def step_lose_the_volume_and_restore_it(self):
        self.back_up()
        self.stop()
        shutil.rmtree(self.writer.path(self.node))
        self.start()
        self.waits(f"volume {VOLUME} is missing on node {self.node}")
        assert "is missing" in self.writer.refused("backup", SERVICE)
        assert "volume rm" not in self.writer.problems()
        self.writer.ok("restore", "--replace", SERVICE)
        self.snapshots.append("")
        self.check_snapshots()

    def step_remove_the_stack_and_deploy_it(self):
        self.stop("stack", "rm", "shop")
        self.docker("node", "update", "--availability", "pause", self.node)  # the scheduler would choose the other
        self.deploy()
        self.waits("no suitable node")
        self.docker("node", "update", "--availability", "active", self.node)

    def step_change_the_labels(self):
        kinds = [MOVE, STANDBY, {"shoal.volumes": "stay"}, self.backup, MOVE | self.backup]
        self.deploy(self.random.choice([kind for kind in kinds if kind != self.labels]))

    def step_remove_the_labels_and_roll_back(self):
        labels = self.labels
        self.deploy({})
        self.check()
        self.docker("service", "rollback", "-d", SERVICE)
        self.labels = labels

    def step_drain(self):
        drained = self.node
        self.docker("node", "update", "--availability", "drain", drained)
        if self.labels.get("shoal.volumes") == "move":
            self.writer.running(self.other)
        else:
            self.waits("no suitable node")
        self.docker("node", "update", "--availability", "active", drained)

    def step_lose_the_node(self):
        self.lab.power_off(self.node)
        self.until(lambda: "Down" in self.docker("node", "ls"), "the node to be down")
        self.lab.start(self.node)
        swarm.wait_ready(self.lab, 3)
        self.until(lambda: self.writer.containers(self.node), "the task to return")

    def step_lose_the_node_remove_the_standby_label_and_fail_over(self):
        self.await_standby()
        lost, standby = self.node, self.other
        self.lab.power_off(lost)
        self.deploy({name: value for name, value in self.labels.items() if name != "shoal.volumes.standby"})
        self.until(lambda: "shoal volume failover" in self.writer.problems(), "the node to be down")
        assert copies(self.lab, standby)
        self.writer.ok("failover", SERVICE)
        self.lab.start(lost)
        self.writer.old_copies(lost)

    def step_leave_and_join_again(self):
        old = docker(self.lab, self.node, "info", "-f", "{{.Swarm.NodeID}}")
        docker(self.lab, self.node, "swarm", "leave")
        self.docker("node", "rm", "--force", old)
        self.waits("has left the swarm")
        token = self.docker("swarm", "join-token", "-q", "worker")
        docker(self.lab, self.node, "swarm", "join", "--token", token, f"{self.lab.host('m1').address}:2377")

    def step_move_and_restore_an_earlier_manager(self):
        self.deploy(self.labels | MOVE)
        self.until(lambda: not self.writer.command("move", "--dry-run", SERVICE).returncode, "a possible move")
        files = ("--key-file", "/var/lib/pass", "/var/lib/swarm.backup")
        self.lab.run("m1", "sh", "-c", "echo a long enough passphrase >/var/lib/pass; rm -f /var/lib/swarm.backup")
        assert self.lab.run("m1", str(VENV_BIN / "shoal"), "backup", *files).returncode == 0
        self.writer.ok("move", SERVICE)
        self.check()
        self.writer.old_copies(self.other)
        self.lab.stop("m1")
        self.lab.run("m1", "rm", "-r", "/var/lib/shoal/swarm")
        restored = self.lab.run("m1", str(VENV_BIN / "shoal"), "restore", *files)
        assert restored.returncode == 0, restored.stderr
        self.lab.start("m1")
        self.writer.running(self.node)

    def step_move_and_adopt_the_old_copy(self):
        self.deploy(self.labels | MOVE)
        self.until(lambda: not self.writer.command("move", "--dry-run", SERVICE).returncode, "a possible move")
        node, mark = self.node, self.mark
        old = self.writer.ok("move", SERVICE).split()[-1]
        self.check()
        self.writer.old_copies(node)
        assert old in self.writer.refused("adopt", SERVICE, node)
        self.writer.ok("adopt", SERVICE, node, "--copy", old)
        self.writer.old_copies(self.node)
        self.mark = mark


STEPS = sorted(name for name in dir(Operator) if name.startswith("step_"))


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("seed", range(4))
def test_ordinary_commands_lose_no_data(tmp_path, seed):
    """Seed 0 takes each step once."""
    with running(f"{RUN}-cmd", managers=1, workers=2) as lab:
        swarm.form(lab)
        operator = Operator(lab, tmp_path, seed)
        operator.check()
        for step in operator.random.choices(STEPS, k=20) if seed else operator.random.sample(STEPS, len(STEPS)):
            print(step, *operator.labels)
            getattr(operator, step)()
            operator.check()
        operator.check_snapshots()
        for log in (lab.log(host).read_text() for host in ("m1", *WORKERS)):
            assert "Traceback" not in log, log[max(log.find("Traceback") - 500, 0) :][:5000]
