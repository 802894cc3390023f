"""The port of the peer channel gives way to containers, and a setting moves or disables it."""

from collections.abc import Iterator

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.paths import VENV_BIN
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.support.waiting import until

SERVER = ("busybox", "sh", "-c", "echo ok >/tmp/index.html; exec httpd -f -p 7946 -h /tmp")


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-peer", managers=1, workers=1, daemon_args=["--swarm-wide-api"]) as found:
        swarm.form(found)
        yield found


def wait_served(lab: Lab) -> None:
    url = f"http://{lab.host('w1').address}:7946/"
    until(lambda: lab.run("m1", "curl", "-sm2", url).stdout == "ok\n", what=url)


def listeners(lab: Lab, port: int) -> str:
    return lab.run("w1", "ss", "-Hltn", f"sport = :{port}").stdout


def assert_reaches_worker(lab: Lab, container: str) -> None:
    """A manager reaches another node's container over the peer channel."""
    assert Docker(lab.socket("m1")).ok("exec", container, "echo", "reached").strip() == "reached"


def test_a_container_gets_the_port_and_the_node_stays_reachable(lab: Lab) -> None:
    until(lambda: listeners(lab, 7946), what="the listener")
    lab.docker("w1", "run", "-d", "--name=serf", "-p7946:7946", *SERVER)
    wait_served(lab)
    assert_reaches_worker(lab, "serf")
    lab.docker("w1", "rm", "-f", "serf")
    until(lambda: listeners(lab, 7946), what="the listener to return")


@pytest.mark.parametrize("port", [0, 7947])
def test_the_setting_leaves_the_port_to_a_container_on_the_host_network(lab: Lab, port: int) -> None:
    lab.stop("w1")
    lab.start("w1", program=[str(VENV_BIN / "shoald"), f"--swarm-peer-port={port}"])
    swarm.wait_ready(lab, 2)
    lab.docker("w1", "run", "-d", "--name=loki", "--network=host", *SERVER)
    wait_served(lab)
    assert bool(listeners(lab, 7947)) == bool(port)
    assert_reaches_worker(lab, "loki")
    lab.docker("w1", "rm", "-f", "loki")
