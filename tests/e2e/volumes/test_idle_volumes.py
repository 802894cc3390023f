"""The volume of a service without tasks is not unused, also on a worker that has lost its manager."""

import json

from lab import swarm
from lab.lab import running
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.support.volumes import shoald
from tests.support.waiting import until

SLEEP = ("--init", "--constraint=node.role==worker", "busybox", "sleep", "1d")


def shoal(lab, *words):
    done = shoald(lab, "m1", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_no_prune_takes_the_volume_of_a_stopped_or_scaled_down_service():
    with running(f"{RUN}-idle", managers=1, workers=1) as lab:
        swarm.form(lab)
        manager, worker = ModernDocker(lab.socket("m1")), ModernDocker(lab.socket("w1"))
        for name, mode in (("stopped", "global"), ("scaled", "replicated"), ("removed", "replicated")):
            manager.ok(
                "service", "create", "-d", f"--name={name}", f"--mode={mode}", f"--mount=src={name},dst=/d", *SLEEP
            )
        until(lambda: len(worker.ok("ps", "-q").split()) == 3, what="three containers")
        shoal(lab, "stop", "stopped", "--yes")
        shoal(lab, "scale", "scaled=0")
        manager.ok("service", "rm", "removed")
        until(lambda: not worker.ok("ps", "-q"), what="the end of the containers")
        worker.ok("container", "prune", "--force")
        until(
            lambda: worker.ok("volume", "ls", "-qf", "dangling=true").split() == ["removed"], what="one unused volume"
        )
        assert json.loads(worker.ok("volume", "inspect", "stopped"))[0]["Status"] == {"Services": ["stopped"]}
        rows = [line.split() for line in shoal(lab, "volume", "ls").splitlines()]
        assert {row[0]: row[3] for row in rows if row[0] != "VOLUME"}.items() >= {
            "stopped": "stopped",
            "scaled": "scaled.1",
        }.items()

        lab.stop("m1")
        lab.stop("w1")
        lab.start("w1")
        worker.ok("volume", "prune", "--all", "--force")
        assert sorted(worker.ok("volume", "ls", "-q").split()) == ["scaled", "stopped"]
