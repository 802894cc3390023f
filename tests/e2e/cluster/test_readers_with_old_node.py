"""A node of release 0.3.1 serves every forwarded request as an administrator's."""

from __future__ import annotations

from pathlib import Path

from lab import swarm as swarms
from lab.lab import running
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm, spec
from tests.releases import V0_3_1, unpack
from tests.support.waiting import until


def test_a_reader_gets_its_logs_without_details(tmp_path: Path) -> None:
    program = unpack(V0_3_1, tmp_path)
    with running(f"{RUN}-readers-old", managers=1, workers=1) as lab:
        lab.stop("w1")
        assert lab.run("w1", "rm", "-r", "/var/lib/shoal").returncode == 0
        lab.power_off("w1")
        lab.start("w1", program=program)
        swarms.form(lab)
        task = {"Placement": {"Constraints": ["node.hostname==w1"]}}
        task["LogDriver"] = {"Name": "json-file", "Options": {"env": "PW"}}
        Swarm(lab).create(spec("app", "sh", "-c", "echo hi; sleep 1d", task=task, container={"Env": ["PW=planted"]}))
        container = Swarm(lab).running("app")[0]["Status"]["ContainerStatus"]["ContainerID"]
        admin, reader = (Docker(lab.socket("m1").parent / name) for name in ("swarm.sock", "reader/swarm.sock"))
        path = f"/containers/{container}/logs?stdout=1&details=1"
        until(lambda: b"PW=planted hi" in admin.http("GET", path).body, what="the line")
        shown = reader.http("GET", path).body
        assert (b"hi" in shown, b"planted" in shown) == (True, False)
