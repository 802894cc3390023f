"""Three managers of 1 GB, each with a small ext4 disk. No greedy container ends the database or the quorum."""

import subprocess
import sys

import pytest

from lab import swarm
from lab.lab import running
from lab.network import REGISTRY
from lab.paths import VENV_BIN
from tests.e2e.conftest import RUN
from tests.support import alertreceiver
from tests.support.pressuredrill import INCIDENTS, Drill
from tests.support.smallhosts import DATA_ROOT, shrink

pytestmark = [pytest.mark.heartbeat("5s"), pytest.mark.timeout(1500)]
DISK = f"truncate -s 1G /var/lib/disk; mkfs.ext4 -q /var/lib/disk; mount -o loop /var/lib/disk {DATA_ROOT}"


@pytest.fixture(scope="module")
def drill():
    with running(f"{RUN}-pressure", managers=3) as lab:

        def run(script, stdin=b"", host="m1"):
            argv = ["sh", "-ec", f"PATH={VENV_BIN}:$PATH; unset DOCKER_API_VERSION; {script}"]
            done = subprocess.run(lab.command(host, argv), env=lab.environment(), input=stdin, capture_output=True)
            assert done.returncode == 0, f"{script}: {done.stderr.decode()}"
            return done.stdout.decode().strip()

        for host in ("m1", "m2", "m3"):
            lab.stop(host)
            run(DISK, host=host)
            lab.start(host)
            shrink(lab, host)
        swarm.form(lab)
        receiver = f"{sys.executable} {alertreceiver.__file__} 8099 /run/alerts.jsonl"
        run(f"touch /run/alerts.jsonl; setsid {receiver} >/dev/null 2>&1 &", host="registry")
        yield Drill(run, f"http://{REGISTRY}:8099/", lambda: run("cat /run/alerts.jsonl", host="registry"), held_mb=530)


@pytest.mark.parametrize("incident", INCIDENTS)
def test_the_database_and_the_quorum_stay_and_the_alert_names_the_culprit(drill, incident):
    getattr(drill, incident)()
