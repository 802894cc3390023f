"""The CPU time of a manager's and a worker's daemon while their tasks do nothing."""

from __future__ import annotations

import os
import time

from benchmarks.commits import idle_percent
from benchmarks.results import keep
from lab import swarm
from lab.lab import running
from lab.wait import until

HOSTS = ("m1", "w1")
SETTLE_S = 20.0


def run(*, services: int, seconds: float) -> None:
    """Measure, print, keep."""
    with running(os.environ.get("SHOAL_TEST_RUN", "bench") + "-idle", managers=1, workers=1) as lab:
        swarm.form(lab)
        for number in range(services):
            lab.docker("m1", "service", "create", "-d", f"--name=s{number}", "--mode=global", "busybox", "sleep", "1d")
        until(
            lambda: all(len(lab.docker(host, "ps", "-q").split()) == services for host in HOSTS),
            timeout_s=300,
            what="the tasks",
        )
        time.sleep(SETTLE_S)
        pids = [daemon.pid for host in HOSTS if (daemon := lab.host(host).daemon) is not None]
        percent = dict(zip(HOSTS, idle_percent(pids, seconds), strict=True))
    print(f"percent of a core: {percent}")
    print(f"kept in {keep('idle', {'services': services, 'seconds': seconds, 'percent_of_a_core': percent})}")
