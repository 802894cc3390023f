"""A routed Django with an uploads volume and default settings fails no request, and stores each upload once."""

import contextlib
import http.client
import itertools
import json
import socket
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from api.types.httpproxy import WAIT_S
from lab import swarm
from lab.engines import MIRROR
from lab.lab import running
from lab.paths import ROOT
from tests.e2e.conftest import RUN
from tests.integration.shoald import Api
from tests.site import images
from tests.site.usual.services import IMAGE, ROUTE, START_S, env, program
from tests.support.deploy import Project
from tests.support.https import OUTSIDE
from tests.support.waiting import until
from worker.engine.syscalls import netns

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]
HOST, NODES = "uploads.test", ("m1", "w1")
INTERVAL_S = 0.2
APP = Path(__file__).with_name("usual") / "uploadsapp.py"
WEB = program(
    f"sleep {START_S}; exec gunicorn --preload --threads 4 --bind 0.0.0.0:$$LISTEN {APP.stem}",
    8000,
    ROUTE,
    env(VERSION="$VERSION", MISTAKE="$MISTAKE", LISTEN="$LISTEN"),
    {"configs": [APP.name], "volumes": ["uploads:/data"]},
)


class Visit(NamedTuple):
    upload: str
    """Empty for a GET."""
    status: int | str
    lines: list[str]
    sent_s: float
    ended_s: float


class Site:
    def __init__(self, lab, directory):
        self.lab = lab
        self.project = Project(Api(lab.socket("m1")).at("1.44"), directory)
        self.versions, self.uploads = itertools.count(1), itertools.count(1)
        document = {"services": {"web": WEB}, "configs": {APP.name: {"file": APP.name}}, "volumes": {"uploads": {}}}
        self.project.write({APP.name: APP.read_text(), "compose.yaml": json.dumps(document)})

    def deploy(self, mistake="none", port=8000, status=0):
        """Returns the version and the output."""
        version = str(next(self.versions))
        self.project.environment |= {"HOST": HOST, "VERSION": version, "MISTAKE": mistake, "LISTEN": str(port)}
        return version, self.project.deploy("s", status=status)

    def visit(self, node="w1", upload=""):
        """The visitor repeats no request."""
        sent_s, connection = time.monotonic(), http.client.HTTPConnection(HOST)
        connection.sock = netns.call(Path(f"/proc/{self.lab.host(OUTSIDE).init.pid}/ns/net"), socket.socket)
        try:
            connection.sock.settimeout(2 * WAIT_S)
            connection.sock.connect((self.lab.host(node).address, 80))
            connection.request("POST" if upload else "GET", "/", upload or None)
            with connection.getresponse() as response:
                status, lines = response.status, response.read().decode().splitlines()
        except (OSError, http.client.HTTPException) as error:
            status, lines = repr(error), []
        finally:
            connection.close()
        return Visit(upload, status, lines, sent_s, time.monotonic())

    @contextlib.contextmanager
    def visited(self):
        """Five visitors a second come to both nodes, whether or not earlier ones still wait. Yields a list that has
        their visits afterwards."""
        visits, futures, ended = [], [], threading.Event()

        def send():
            for node, posts in itertools.cycle(itertools.product(NODES, (False, True))):
                futures.append(pool.submit(self.visit, node, f"upload-{next(self.uploads)}" if posts else ""))
                if ended.wait(INTERVAL_S):
                    return

        with ThreadPoolExecutor(1000) as pool:
            sender = pool.submit(send)
            try:
                until(lambda: len(futures) > 4, what="the first visitors")
                yield visits
            finally:
                ended.set()
                sender.result()
        visits += [future.result() for future in futures]
        print(f"{len(visits)} requests, the slowest in {max(visit.ended_s - visit.sent_s for visit in visits):.1f} s")
        stored = Counter(self.visit().lines[1:])
        assert {stored[visit.upload] for visit in visits if visit.upload and visit.status == 200} == {1}
        assert set(stored.values()) == {1}

    def find_container(self):
        """Returns its node and its ID."""
        (found,) = [
            (node, container["Id"])
            for node in NODES
            for container in Api(self.lab.socket(node)).ok("GET", "/containers/json")
            if container["Names"][0].startswith("/s_web.")
        ]
        return found


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    images.build_missing([IMAGE])
    with running(f"{RUN}-uploads", managers=1, workers=1) as lab:
        swarm.form(lab)
        pushed = lab.run("registry", "env", f"PYTHONPATH={ROOT}", sys.executable, "-m", images.__name__, MIRROR, IMAGE)
        assert pushed.returncode == 0, pushed.stderr
        site = Site(lab, tmp_path_factory.mktemp("site"))
        site.deploy()
        until(lambda: all(site.visit(node).status == 200 for node in NODES), what="both proxies")
        yield site


def failures(visits):
    return [visit for visit in visits if visit.status != 200]


def test_a_good_deployment(site):
    with site.visited() as visits:
        version, output = site.deploy()
    assert not failures(visits)
    assert visits[-1].lines[0] == version != visits[0].lines[0]
    assert f"requests for {HOST} wait meanwhile" in output
    assert "ms for a task)" in site.project.command("logs", "--access", "s")


def test_a_restart(site):
    before = site.find_container()
    with site.visited() as visits:
        site.project.command("restart", "s_web")
    assert not failures(visits)
    assert site.find_container() != before


def test_a_crash_fails_only_the_requests_in_flight(site):
    node, container_id = site.find_container()
    with site.visited() as visits:
        began_s = time.monotonic()
        Api(site.lab.socket(node)).ok("POST", f"/containers/{container_id}/kill")
        killed_s = time.monotonic()
        assert site.visit().status == 200
    assert all(visit.sent_s < killed_s and visit.ended_s > began_s for visit in failures(visits)), failures(visits)
    assert site.find_container()[1] != container_id


@pytest.mark.parametrize(
    "change", [{"mistake": "exit"}, {"mistake": "500"}, {"port": 9000}], ids=["exit", "500", "wrong port"]
)
def test_a_broken_version(site, change):
    version = site.visit().lines[0]
    with site.visited() as visits:
        _, output = site.deploy(**change, status=1)
    assert not failures(visits), output
    assert {visit.lines[0] for visit in visits} == {version}


def test_a_move_of_the_volume(site):
    """It comes last, because only a move needs a label."""
    site.project.replace("compose.yaml", '"labels": {', '"labels": {"shoal.volumes": "move", ')
    site.deploy()
    node, _ = site.find_container()
    with site.visited() as visits:
        site.project.command("volume", "move", "s_web")
    assert not failures(visits)
    assert site.find_container()[0] != node
