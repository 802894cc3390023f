"""A task keeps its variables from secrets while its node has no manager."""

import json

from lab import swarm as swarms
from lab.lab import running
from tests.e2e.conftest import RUN
from tests.e2e.services import NS, Swarm, spec
from tests.support.waiting import until


def test_execs_and_health_checks_get_the_value_after_a_restart_without_a_manager() -> None:
    with running(f"{RUN}-env", managers=1, workers=1, daemon_args=["--exec-root=/dev/shm/shoal"]) as lab:
        swarms.form(lab)
        swarm = Swarm(lab)
        assert swarm.call("POST", "/secrets/create", {"Name": "key", "Data": "cGxhbnRlZC0zZjFh"}).status == 201
        check = {"Test": ["CMD-SHELL", 'test -n "$KEY"'], "Interval": NS // 5, "Retries": 1}
        task = {"Placement": {"Constraints": ["node.hostname==w1"]}}
        swarm.create(spec("app", container={"Healthcheck": check}, task=task, Labels={"shoal.env.KEY": "key"}))
        container = swarm.running("app")[0]["Status"]["ContainerStatus"]["ContainerID"]
        lab.stop("m1")
        lab.kill("w1")
        lab.start("w1")
        assert lab.docker("w1", "exec", container, "sh", "-c", "echo $KEY").strip() == "planted-3f1a"
        checks = until(
            lambda: json.loads(lab.docker("w1", "inspect", container))[0]["State"]["Health"]["Log"] or None,
            what="a health check of the new daemon",
        )
        assert {check["ExitCode"] for check in checks} == {0}
        assert lab.run("w1", "grep", "-rl", "--devices=skip", "planted-3f1a", "/var/lib/shoal").stdout == ""
