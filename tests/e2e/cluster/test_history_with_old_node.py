"""A node of release 0.2.0 cannot search its logs, and records no rates."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab import swarm as swarms
from lab.lab import running
from lab.paths import VENV_BIN
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm, spec
from tests.releases import V0_2_0, unpack
from tests.support.waiting import until


@pytest.mark.thorough
def test_its_logs_are_filtered_by_the_client_and_its_rates_are_missing(tmp_path: Path) -> None:
    program = unpack(V0_2_0, tmp_path)
    with running(f"{RUN}-history-old", managers=1, workers=1) as lab:
        lab.stop("w1")
        assert lab.run("w1", "rm", "-r", "/var/lib/shoal").returncode == 0
        lab.power_off("w1")
        lab.start("w1", program=program)
        swarms.form(lab)
        swarm = Swarm(lab)
        swarm.create(spec("web", "sh", "-c", "echo other; echo wanted; sleep 1d", Mode={"Global": {}}))
        swarm.running("web", 2, timeout_s=60)

        def printed() -> bool:
            done = lab.run("m1", str(VENV_BIN / "shoal"), "logs", "web", "--grep=wanted")
            assert done.returncode == 0, done.stderr
            return sorted(done.stdout.splitlines()) == ["web@m1 | wanted", "web@w1 | wanted"]

        until(printed, what="one line of each node")
        assert swarm.get("/swarm/rates?service=web")["Missing"] == [
            {"Node": "w1", "Reason": "it runs an older release"}
        ]
