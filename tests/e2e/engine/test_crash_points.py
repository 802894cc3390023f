"""The engine kills itself at each point where something has just been made or taken away (`base.faultpoint`): what it
answered is kept, what runs is what it says, nothing is left behind, and work goes on.

Images and plugins have theirs in images/test_image_crashes.py and plugin/test_plugin_faults.py. SHOAL_LONG=1 takes all
points, and also the second and later times that each is reached.
"""

import http.client
import os

import pytest

from base import faultpoint
from lab.lab import Lab
from lab.paths import LabError
from lab.state import alive
from tests.e2e.client import Docker
from tests.support.crash_points import ALL, Always, Driver
from tests.support.crashes import wait_until_consistent
from tests.support.waiting import until

LONG = bool(os.environ.get("SHOAL_LONG"))
NEAR_ANOTHER = {"records.image_holds.before", "monitor.forked", "removal.volumes", "netns.removed"}
"""What they leave is what a neighbour leaves, too."""
POINTS = ALL if LONG else [point for point in ALL if point not in NEAR_ANOTHER and not point.endswith(".after")]
TIMES = (1, 2, 3, 4) if LONG else (1,)


@pytest.mark.timeout(600 + 20 * len(POINTS) * len(TIMES))
def test_the_engine_recovers_from_every_crash_point(single: Lab, docker: Docker) -> None:
    driver = Driver(0, docker, Always())
    single.kill("m1")
    last = ""
    for point in [*(f"{point}:{times}" for times in TIMES for point in POINTS), ""]:
        # A point counts from the moment that the engine is ready, and who only looks reaches none: the one that shows
        # what the last crash left is the one that dies next.
        single.start("m1", env={faultpoint.VARIABLE: point})
        try:
            wait_until_consistent(single, docker)
            driver.check()
        except AssertionError as error:
            raise AssertionError(f"{last}: {error}") from None
        if point:
            driver.until_it_dies(point)
            until(lambda: not alive(single.host("m1").daemon), what="the engine to end")
        last = point
    driver.leave_nothing()


def test_an_unknown_crash_point_is_refused(single: Lab) -> None:
    single.stop("m1")
    with pytest.raises(LabError, match="SHOAL_CRASH_AT: unknown fault point 'nowhere'"):
        single.start("m1", env={faultpoint.VARIABLE: "nowhere"})


def test_crash_while_the_parent_link_of_a_macvlan_network_is_created(single: Lab, docker: Docker) -> None:
    single.kill("m1")
    single.start("m1", env={faultpoint.VARIABLE: "parent.made"})
    with pytest.raises((OSError, http.client.HTTPException)):
        docker.http("POST", "/v1.24/networks/create", {"Name": "lone", "Driver": "macvlan"})
    until(lambda: not alive(single.host("m1").daemon), what="the engine to end")
    single.start("m1")
    link = f"dm-{docker.inspect('lone')['Id'][:12]}"  # its record was written first: the network is there, and whole
    assert docker.ok("run", "--rm", "--network", "lone", "busybox", "ls", "/sys/class/net").split() == ["eth0", "lo"]
    assert link in single.run("m1", "ip", "link").stdout
    docker.ok("network", "rm", "lone")
    assert link not in single.run("m1", "ip", "link").stdout
