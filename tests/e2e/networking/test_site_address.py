"""The recipes of docs/guides/site-address.md, while nodes shut down, leave the swarm, or are cut off."""

import contextlib
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

import pytest

from api.rules.labels.httplabels import HEALTH_PATH
from lab import swarm
from lab.lab import running
from lab.paths import HTTP_TOOLS, KEEPALIVED, ROOT
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.e2e.network_load import app
from tests.support.https import OUTSIDE, connect, labels, outside, send, wait_served
from tests.support.swarm_cli import wait_running
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.timeout(600)
NODES = ("m1", "m2", "m3")
FLOATING = "10.99.0.200"
LOAD_BALANCER, FLOATING_ADDRESS, _ = re.findall(
    r"```\n(.*?)```", (ROOT / "docs/guides/site-address.md").read_text(), re.DOTALL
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


@contextlib.contextmanager
def both_recipes(name, directory, processes):
    """Yields the lab, and a function that starts keepalived on a node."""
    (directory / "haproxy.cfg").write_text(LOAD_BALANCER.replace("192.0.2.", "10.99.0."))
    (directory / "keepalived.conf").write_text(FLOATING_ADDRESS.replace("192.0.2.10", FLOATING))
    keepalived = (KEEPALIVED, "--dont-fork", "--vrrp", "--use-file", directory / "keepalived.conf")

    def start_keepalived(node):
        wait_served(lab, node, "shop.test")
        processes.append(start(lab, node, *keepalived))

    with running(f"{RUN}-{name}", managers=3, workers=0) as lab:
        swarm.form(lab)
        app(lab, "shop", *labels("shop.test", tls="off"), replicas=3)
        processes.append(start(lab, OUTSIDE, HTTP_TOOLS / "haproxy", "-f", directory / "haproxy.cfg"))
        for node in NODES:
            start_keepalived(node)
        yield lab, start_keepalived


def holders(lab):
    return [node for node in NODES if FLOATING in lab.run(node, "ip", "address").stdout]


@pytest.mark.timed
def test_a_cut_off_node_gets_no_requests_unless_all_are_cut_off(tmp_path, processes):
    def cut_off(node):
        """As the loss of a private network: clients and VRRP still pass."""
        rules = "add table inet cut; add chain inet cut in { type filter hook input priority -10; }; "
        others = ", ".join(lab.host(other).address for other in NODES if other != node)
        rules += f"add rule inet cut in ip saddr {{ {others} }} meta l4proto {{ tcp, udp }} drop"
        assert lab.run(node, "nft", rules).returncode == 0

    def served_by():
        """The nodes that get the requests to both addresses, by their access logs. None if one fails."""
        path = f"/{time.monotonic_ns()}"
        for address in (lab.host(OUTSIDE).address, FLOATING) * 6:
            if lab.run(OUTSIDE, "curl", "-fsm5", "-HHost:shop.test", f"http://{address}{path}").returncode:
                return None

        def counts():
            script = f"cat /var/lib/shoal/access-log/* | grep -c {path}"
            found = {node: int(lab.run(node, "sh", "-c", script).stdout) for node in NODES}
            return sum(found.values()) == 12 and found

        return {node for node, count in until(counts, what="the access logs").items() if count}

    with both_recipes("cutoff", tmp_path, processes) as (lab, _):
        until(lambda: len(holders(lab)) == 1 and served_by() == set(NODES), what="requests at all nodes")
        (first,) = holders(lab)
        others = set(NODES) - {first}
        cut_off(first)
        time.sleep(15)  # the promise
        assert served_by() == others

        for node in others:
            cut_off(node)
        strict = ("curl", "-fs", f"http://127.0.0.1{HEALTH_PATH}?strict")
        until(lambda: all(lab.run(node, *strict).returncode for node in NODES), what="all to be cut off")
        time.sleep(5)  # two failed checks of the load balancer
        assert served_by() == set(NODES)


def test_clients_of_both_recipes_are_served_throughout(tmp_path, processes):
    with both_recipes("address", tmp_path, processes) as (lab, start_keepalived):

        def holder():
            return holders(lab)[0]

        with requests(lab, lab.host(OUTSIDE).address) as balanced, requests(lab, FLOATING) as floating:
            for node in sorted(NODES, key=lambda name: name != holder()):
                lab.shut_down(node)
                lab.start(node)
                # Ask this node: the others can still list it as Ready before its manager is back.
                swarm.wait_ready(lab, len(NODES), via=node)
                wait_running(lab, "shop", 3)
                start_keepalived(node)

            leaving = holder()
            staying = next(node for node in NODES if node != leaving)
            ModernDocker(lab.socket(staying)).ok("service", "update", "--detach", "--update-order=start-first", "shop")
            lab.docker(staying, "node", "update", "--availability=drain", leaving)
            until(lambda: not lab.docker(leaving, "ps", "-q"), what="the end of the drain")
            lab.docker(leaving, "swarm", "leave", "--force")
            assert holder() != leaving
            count = len(balanced)
            until(lambda: len(balanced) > count + 20, what="requests after the departure")

    assert [result for result in [*balanced, *floating] if result != 200] == []
    print(f"load balancer: {len(balanced)} requests; floating address: {len(floating)}")
