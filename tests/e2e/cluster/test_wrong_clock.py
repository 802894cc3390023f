"""A host that boots with its clock far off says so, keeps its log quiet, and comes back once the clock is set."""

import pytest

from lab import swarm
from lab.hosts import host_lib
from lab.lab import running
from lab.paths import TOOLS
from tests.e2e.conftest import RUN
from tests.e2e.managers import cli
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

YEAR_S = 365 * 86400


@pytest.mark.parametrize(("host", "offset_s"), [("m1", -YEAR_S), ("w1", -YEAR_S), ("w1", YEAR_S)])
def test_a_wrong_clock_at_boot_is_reported_as_the_swarms_error(host: str, offset_s: int) -> None:
    (library,) = (TOOLS / "root" / "usr" / "lib").glob("*/faketime/libfaketimeMT.so.1")
    env = {
        "LD_PRELOAD": str(library),
        "FAKETIME_TIMESTAMP_FILE": "/var/lib/faketime",
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "NO_FAKE_STAT": "1",
    }
    with running(f"{RUN}-clock", managers=1, workers=1, registry=False) as lab:
        swarm.form(lab)
        lab.stop(host)
        clock = host_lib(lab.name, host) / "faketime"
        clock.write_text(f"{offset_s:+d}\n")
        logged = len(lab.log(host).read_text())
        lab.start(host, env=env)

        def error() -> str:
            return cli(lab, host).ok("info", "--format", "{{.Swarm.Error}}")

        until(lambda: "this host's clock" in error(), what="the clock to be named")
        until(lambda: "session ended" in lab.log(host).read_text()[logged:], what="a failed session")
        assert "Handshake failed" not in lab.log(host).read_text()[logged:]
        clock.write_text("+0\n")
        until(lambda: not error(), what="the error to end")
