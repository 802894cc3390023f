"""The recipes of docs/site-address.md, while each node shuts down in turn and one leaves the swarm."""

import contextlib
import re
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

import pytest

from api.wire.httplabels import HEALTH_PATH
from lab import swarm
from lab.lab import running
from lab.paths import HTTP_TOOLS, KEEPALIVED, ROOT
from tests.e2e.client import Today
from tests.e2e.conftest import RUN
from tests.e2e.network_load import app
from tests.support.https import OUTSIDE, connect, labels, outside, send, wait_served
from tests.support.swarm_cli import wait_running
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.timeout(600)
NODES = ("m1", "m2", "m3")
FLOATING = "10.99.0.200"
LOAD_BALANCER, FLOATING_ADDRESS, _ = re.findall(
    r"```\n(.*?)```", (ROOT / "docs/site-address.md").read_text(), re.DOTALL
)


def start(lab, host, *argv):
    """It ends with its host."""
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    return subprocess.Popen(lab.command(host, list(map(str, argv))), env=lab.environment(), **quiet)


@pytest.fixture
def processes():
    """Waits for them also after a failure, or their ResourceWarning would fail a later test."""
    started = []
    yield started
    for process in started:
        process.wait(DEADLINE_S)


def post(address):
    """The status, or the error. No proxy repeats a POST."""
    try:
        with contextlib.closing(connect(address, 80, "shop.test", "", 30)) as connection:
            return send(connection, method="POST").status
    except (OSError, HTTPException) as error:
        return error


@contextlib.contextmanager
def requests(lab, address):
    """Yields the results of one request after the other."""
    until(lambda: outside(lab, lambda: post(address)) == 200, what=f"a response from {address}")
    stop, results = threading.Event(), []

    def client():
        while not stop.wait(0.05):
            results.append(post(address))

    thread = threading.Thread(target=outside, args=(lab, client))
    thread.start()
    try:
        yield results
    finally:
        stop.set()
        thread.join()


def test_a_shutdown_and_leaving_the_swarm_fail_the_health_path_while_the_site_is_served():
    def status(path):
        with contextlib.closing(connect(lab.host("m1").address, 80, "shop.test", "", 30)) as connection:
            connection.request("GET", path, headers={"Host": "shop.test"})
            return connection.getresponse().status

    with running(f"{RUN}-health", managers=1, workers=0) as lab, ThreadPoolExecutor() as pool:
        swarm.form(lab)
        app(lab, "shop", *labels("shop.test", tls="off"), replicas=1)

        def check_departure(depart):
            wait_served(lab, "m1", "shop.test")
            assert outside(lab, lambda: status(HEALTH_PATH)) == 200
            departure = pool.submit(depart)
            until(lambda: outside(lab, lambda: status(HEALTH_PATH)) == 503, what="a failed check")
            assert outside(lab, lambda: post(lab.host("m1").address)) == 200
            # During the reload, the proxy's earlier process may still answer a check.
            for _ in range(2):
                until(lambda: outside(lab, lambda: status(HEALTH_PATH)) == 503, what="another failed check")
            departure.result()

        check_departure(lambda: lab.shut_down("m1"))
        lab.start("m1")
        swarm.wait_ready(lab, 1)
        wait_running(lab, "shop", 1)
        check_departure(lambda: lab.docker("m1", "swarm", "leave", "--force"))


def test_clients_of_both_recipes_are_served_throughout(tmp_path, processes):
    (tmp_path / "haproxy.cfg").write_text(LOAD_BALANCER.replace("192.0.2.", "10.99.0."))
    (tmp_path / "keepalived.conf").write_text(FLOATING_ADDRESS.replace("192.0.2.10", FLOATING))
    keepalived = (KEEPALIVED, "--dont-fork", "--vrrp", "--use-file", tmp_path / "keepalived.conf")
    with running(f"{RUN}-address", managers=3, workers=0) as lab:
        swarm.form(lab)
        app(lab, "shop", *labels("shop.test", tls="off"), replicas=3)
        processes.append(start(lab, OUTSIDE, HTTP_TOOLS / "haproxy", "-f", tmp_path / "haproxy.cfg"))
        for node in NODES:
            wait_served(lab, node, "shop.test")
            processes.append(start(lab, node, *keepalived))

        def holder():
            return next(node for node in NODES if FLOATING in lab.run(node, "ip", "address").stdout)

        with requests(lab, lab.host(OUTSIDE).address) as balanced, requests(lab, FLOATING) as floating:
            for node in sorted(NODES, key=lambda name: name != holder()):
                lab.shut_down(node)
                lab.start(node)
                # Ask this node: the others can still list it as Ready before its manager is back.
                swarm.wait_ready(lab, len(NODES), via=node)
                wait_running(lab, "shop", 3)
                wait_served(lab, node, "shop.test")
                processes.append(start(lab, node, *keepalived))

            leaving = holder()
            staying = next(node for node in NODES if node != leaving)
            Today(lab.socket(staying)).ok("service", "update", "--detach", "--update-order=start-first", "shop")
            lab.docker(staying, "node", "update", "--availability=drain", leaving)
            until(lambda: not lab.docker(leaving, "ps", "-q"), what="the end of the drain")
            lab.docker(leaving, "swarm", "leave", "--force")
            assert holder() != leaving
            count = len(balanced)
            until(lambda: len(balanced) > count + 20, what="requests after the departure")

    assert [result for result in [*balanced, *floating] if result != 200] == []
    print(f"load balancer: {len(balanced)} requests; floating address: {len(floating)}")
