"""What containers must not get from the daemon and its host."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.shoald import running
from worker.engine.runtime.host import read_host

pytestmark = pytest.mark.root

SCORE = "/proc/self/oom_score_adj"


@pytest.mark.parametrize("score", [-500, 300])
def test_containers_and_execs_do_not_inherit_the_oom_score(score):
    """The installed unit protects the daemon with a score of -500."""
    if read_host().oom_score_adj_min > min(score, 0):
        pytest.skip("lowering the OOM score needs CAP_SYS_RESOURCE")
    with running(before=f"echo {score} > {SCORE}; ") as api:
        assert api.output("cat", SCORE) == "0\n"
        assert api.exec(api.run("default", "sleep", "1d"), "cat", SCORE) == (0, "0\n")
        assert api.exec(api.run("chosen", "sleep", "1d", host={"OomScoreAdj": 200}), "cat", SCORE) == (0, "200\n")
        assert Path(f"/proc/{api.pid}/oom_score_adj").read_text() == f"{score}\n"


def test_the_host_network_exposes_no_mounts_below_the_hosts_sys():
    """systemd mounts bpffs, debugfs and others there."""
    with running(before="mount -t tmpfs below-sys /sys/kernel; ") as api:
        mounts = api.output("cat", "/proc/self/mounts", host={"NetworkMode": "host"})
        assert "below-sys" not in mounts
        assert "sysfs /sys sysfs ro," in mounts
        assert "shoal0" in api.output("ls", "/sys/class/net", host={"NetworkMode": "host"})
