"""The HTTP proxy on a swarm of a manager and a worker, as docs/reference/http-proxy.md describes it."""

import contextlib
import json
import signal
import sys
import time
from collections.abc import Iterator, Sequence

import pytest

from lab import hosts, swarm
from lab.lab import Lab, running
from manager.httpproxy import x509
from tests.browser import Browser, serve_web_ui
from tests.e2e.client import ModernDocker, fetch
from tests.e2e.conftest import RUN
from tests.e2e.network_load import app
from tests.e2e.services import Swarm
from tests.support.https import connect, get, labels, no_failed_request, outside, send, shoald, wait_served
from tests.support.swarm_cli import cli, containers, wait_running
from tests.support.users import BCRYPT
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

NODES = ("m1", "w1")
HTTPD = 'mkdir /www; hostname >/www/index.html; trap exit TERM; httpd -p "${PORT:-80}" -h /www; sleep 1d & wait'
ANN = {"Authorization": "Basic YW5uOnNlY3JldA=="}
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], 80), 0.5)"


@pytest.fixture(scope="module")
def _lab() -> Iterator[Lab]:
    with running(f"{RUN}-https", managers=1, workers=1, daemon_args=("--metrics-addr", "127.0.0.1:9323")) as lab:
        swarm.form(lab)
        yield lab


@pytest.fixture
def lab(_lab: Lab) -> Iterator[Lab]:
    yield _lab
    if left := cli(_lab).ok("service", "ls", "-q").split():
        cli(_lab).ok("service", "rm", *left)
    for node in NODES:
        until(
            lambda node=node: not (hosts.host_run(_lab.name, node) / "shoal/http").exists(),
            what="no proxy",
        )
        assert get(_lab, node, "shop.test") is None
    until(lambda: not any(containers(_lab, "shop", NODES).values()), what="the end of the last task")


def httpd(lab: Lab, name: str, *options: str) -> None:
    cli(lab).ok("service", "create", "--name", name, *options, "busybox", "sh", "-c", HTTPD)


def update(lab: Lab, name: str, *options: str) -> None:
    """Waits until the update has replaced all tasks."""
    before = {container_id for ids in containers(lab, name, NODES).values() for container_id in ids}
    ModernDocker(lab.socket("m1")).ok("service", "update", "--detach", "--update-order=start-first", *options, name)

    def replaced() -> bool:
        now = {container_id for ids in containers(lab, name, NODES).values() for container_id in ids}
        return len(now) == len(before) and not now & before

    until(replaced, what=f"new tasks of {name}", interval_s=0.2)


def test_every_node_serves_https_through_a_rolling_update(lab: Lab) -> None:
    app(lab, "shop", *labels("shop.test", tls="internal"), "--update-parallelism=2", replicas=2)
    roots = shoald(lab, "http", "ca")
    for node in NODES:
        wait_served(lab, node, "shop.test", roots)
        assert get(lab, node, "shop.test", path="/a?b").location == "https://shop.test/a?b"
    tasks = {container_id for ids in containers(lab, "shop", NODES).values() for container_id in ids}
    until(lambda: {get(lab, "w1", "shop.test", roots).body for _ in tasks} == tasks, what="both tasks")
    with no_failed_request(lab, NODES, "shop.test", roots):
        update(lab, "shop", "--force")
    key = (next((hosts.host_run(lab.name, "w1") / "shoal/http/certificates").iterdir())).read_bytes().splitlines()[-3]
    for node in NODES:
        stored = (path for path in hosts.host_lib(lab.name, node).rglob("*.db*") if path.is_file())
        assert not [path for path in stored if key in path.read_bytes()]


def test_a_program_that_listens_on_its_host_name_is_served_and_a_503_has_a_reason(lab: Lab) -> None:
    cli(lab).ok("network", "create", "--driver=overlay", "own")
    for name, address in (("next", "$(hostname -i)"), ("local", "127.0.0.1")):
        script = f"touch /etc/index.html; exec httpd -f -p {address}:80 -h /etc"
        options = ("--network=own", "--stop-signal=KILL", *labels(f"{name}.test", tls="off"))
        if name == "local":  # otherwise its task would never count as running
            options += ("--label=shoal.port-check=false",)
        ModernDocker(lab.socket("m1")).ok(
            "service", "create", "-d", "--name", name, *options, "busybox", "sh", "-c", script
        )
    for node in NODES:
        wait_served(lab, node, "next.test")
    reason = "requests get a 503: no task accepts connections to port 80 from w1"
    until(
        lambda: get(lab, "w1", "local.test").status == 503 and reason in shoald(lab, "status", "local"),
        what="the reason",
    )
    assert "Requests for local get a 503" in lab.run("m1", "shoal", "doctor").stdout
    cli(lab).ok("service", "scale", "local=0")
    until(lambda: "503: no task is running" in shoald(lab, "status", "local"), what="the other reason")


def restart(lab: Lab, node: str, program: Sequence[str] = ()) -> None:
    lab.stop(node)
    lab.start(node, program=program)


def test_protected_routes_and_their_log(lab: Lab) -> None:
    ModernDocker(lab.socket("m1")).ok("secret", "create", "users", "-", stdin=BCRYPT)
    cli(lab).ok("network", "create", "--driver=overlay", "two-ports")
    script = (
        "mkdir /a /b; echo a >/a/index.html; echo b >/b/index.html; httpd -h /a; httpd -f -h /b -p $(hostname -i):81"
    )
    second = {"route.b.path": "/b", "route.b.port": "81", "route.b.strip-prefix": "true"}
    options = labels("shop.test", tls="off", **{"basic-auth": "secret:users"}, **second)
    options += ("--network=two-ports", "--stop-signal=KILL", "--constraint=node.role==manager")
    ModernDocker(lab.socket("m1")).ok("service", "create", "-d", "--name=shop", *options, "busybox", "sh", "-c", script)
    for node in NODES:
        wait_served(lab, node, "shop.test", status=401)
        until(lambda node=node: get(lab, node, "shop.test", **ANN).body == "a\n", what="the task")
    assert [get(lab, node, "shop.test", path="/b", **ANN).body for node in NODES] == ["b\n", "b\n"]
    assert "route b: http://shop.test/b -> port 81 (basic-auth, strip-prefix)" in shoald(lab, "status", "shop")

    def last_requests() -> list[tuple[str, str, int, str]]:
        lines = shoald(lab, "http", "logs", "--tail=2", "--json").splitlines()
        found = ((entry["Node"], entry["Request"]) for entry in map(json.loads, lines))
        return [(node, entry["Path"], entry["Status"], entry["Task"][:7]) for node, entry in found]

    until(lambda: last_requests() == [(node, "/b", 200, "shop.1.") for node in NODES], what="the log")
    lines = shoald(lab, "logs", "--access", "shop", "--since=10m", "--grep=/b 200").splitlines()
    assert [line.split()[1] for line in lines] == list(NODES)
    assert not shoald(lab, "logs", "--access", "shop", "--since=2200-01-01")
    stored = (path for path in hosts.host_lib(lab.name, "w1").rglob("*") if path.is_file() and ".db" in path.name)
    assert not [path for path in stored if BCRYPT.encode() in path.read_bytes()]


def test_services_on_different_networks_do_not_reach_each_other(lab: Lab) -> None:
    for name in ("one", "two"):
        cli(lab).ok("network", "create", "--driver=overlay", name)
        httpd(lab, name, "--mode=global", f"--network={name}", *labels(f"{name}.test", tls="off"))
    httpd(lab, "published", "--mode=global", "--publish=8080:80")
    tasks = []
    for name in ("one", "two", "published"):
        wait_running(lab, name, 2)
        for node, (container,) in containers(lab, name, NODES).items():
            pid = cli(lab, node).state(container)["Pid"]
            shown = lab.run(node, "nsenter", "-t", str(pid), "-n", "ip", "-j", "-4", "addr").stdout
            addresses = [address["local"] for link in json.loads(shown)[1:] for address in link["addr_info"]]
            tasks.append((name, node, pid, addresses))
    reached = {
        (name, other)
        for name, node, pid, own in tasks
        for other, _, _, addresses in tasks
        for address in addresses
        if node == "w1"
        and address not in own  # each host has the same addresses on docker_gwbridge
        and lab.run(node, "nsenter", "-t", str(pid), "-n", sys.executable, "-IS", "-c", CONNECT, address).returncode
        == 0
    }
    assert reached == {("one", "one"), ("two", "two")}  # the ingress network does not connect tasks
    assert all(wait_served(lab, node, f"{name}.test") for node in NODES for name in ("one", "two"))
    assert fetch(lab, "w1", "http://m1:8080/")


def test_no_request_fails_during_restarts_drains_and_renewals(lab: Lab) -> None:
    app(lab, "shop", *labels("shop.test", tls="internal"), replicas=2)
    roots = shoald(lab, "http", "ca")
    first, _ = (wait_served(lab, node, "shop.test", roots) for node in NODES)
    with no_failed_request(lab, NODES, "shop.test", roots):
        for node in NODES:
            lab.kill(node, signal.SIGKILL)
            lab.start(node)
        swarm.wait_ready(lab, 2)
        shoald(lab, "http", "renew", "shop.test")
        for node in NODES:
            wait_served(lab, node, "shop.test", roots, unlike=first.certificate)
        shoald(lab, "http", "set", "--trusted-proxy", "192.0.2.0/24")  # starts a new process
        cli(lab).ok("node", "update", "--availability=drain", "w1")
        until(lambda: not containers(lab, "shop", NODES)["w1"], what="the drain")
        wait_running(lab, "shop", 2)
        cli(lab).ok("node", "update", "--availability=active", "w1")
        update(lab, "shop", "--force")
    assert lab.log("w1").read_text().count("restarting the HTTP proxy") == 0


def test_a_get_that_was_sent_to_a_dead_host_goes_to_another_task(lab: Lab) -> None:
    app(lab, "shop", *labels("shop.test", tls="internal"), replicas=2)
    roots = shoald(lab, "http", "ca")
    wait_served(lab, "m1", "shop.test", roots)
    with contextlib.closing(outside(lab, lambda: connect(lab.host("m1").address, 443, "shop.test", roots, 30))) as kept:
        until(lambda: len({send(kept).body for _ in range(4)}) == 2, what="connections to both tasks")
        lab.power_off("w1")
        statuses = [send(kept).status for _ in range(4)]
    lab.start("w1")
    assert statuses == [200] * 4
    wait_served(lab, "w1", "shop.test", roots)


async def test_the_web_ui_shows_routes_and_certificates(lab: Lab) -> None:
    httpd(lab, "shop", *labels("shop.test"))
    async with Browser() as browser:
        with serve_web_ui(lab.socket("m1")) as link:
            tab = await browser.open(link)
            await tab.until_text("shop has no certificate for shop.test")
            await tab.click("table a", "shop")
            await tab.until_text("https://shop.test → port 80")
            cli(lab).ok("service", "update", "--label-add=shoal.http.tls=internal", "shop")
            wait_served(lab, "w1", "shop.test", shoald(lab, "http", "ca"))
            section = "document.querySelector('section[aria-label=HTTP]').innerText"
            await tab.until(f"/[1-9]\\d*, of which[^]*shop.test\\s+valid/.test({section})")
            assert not tab.complaints


def test_labels_change_on_a_running_service(lab: Lab) -> None:
    httpd(lab, "shop", "--endpoint-mode=dnsrr")
    wait_running(lab, "shop", 1)
    add = [option.replace("--label", "--label-add") for option in labels("shop.test", tls="off")]
    update(lab, "shop", *add)
    wait_served(lab, "w1", "shop.test")
    update(lab, "shop", "--label-add=shoal.http.port=81", "--env-add=PORT=81")
    task = wait_served(lab, "w1", "shop.test").body
    ca, key = x509.new_ca("mine", time.time_ns())
    pem = x509.issue("*.shop.test", ca, key, time.time_ns()).pem.decode()
    ModernDocker(lab.socket("m1")).ok("secret", "create", "site", "-", stdin=pem)
    cli(lab).ok(
        "service", "update", "--label-add=shoal.http.tls=secret:site", "--label-add=shoal.http.host=a.shop.test", "shop"
    )
    assert wait_served(lab, "w1", "a.shop.test", ca.decode()).body == task
    assert get(lab, "w1", "shop.test").status == 404
    assert Swarm(lab).call("POST", "/swarm/http/renew?host=a.shop.test").status == 409


def test_settings_status_doctor_and_metrics(lab: Lab) -> None:
    cli(lab, "w1").ok("run", "-d", "--name=holder", "-p", "443:80", "busybox", "sleep", "1d")
    httpd(lab, "shop", *labels("shop.test", tls="off"))
    httpd(lab, "blog", *labels("blog.test"))
    wait_served(lab, "m1", "shop.test")
    until(lambda: "Failed:   w1: cannot listen on port 443" in shoald(lab, "http"), what="the error")
    doctor = " ".join(lab.run("m1", "shoal", "doctor").stdout.split())
    assert "The HTTP proxy on w1 has failed: cannot listen on port 443" in doctor
    assert "blog has no certificate for blog.test: no ACME directory is set" in doctor
    assert "certificate of blog.test (acme): none yet; no ACME directory is set" in shoald(lab, "status", "blog")
    cli(lab, "w1").ok("rm", "-f", "holder")
    wait_served(lab, "w1", "shop.test")
    expected = ('shoal_proxy_requests_total{node="w1"', 'shoal_proxy_route_info{host="shop.test",path="/"')
    until(
        lambda: all(text in fetch(lab, "m1", "http://127.0.0.1:9323/metrics") for text in expected),
        what="metrics",
    )
    shoald(lab, "http", "set", "--http-port=8000", "--constraint=node.role==manager")
    wait_served(lab, "m1", "shop.test", port=8000)
    until(lambda: not (hosts.host_run(lab.name, "w1") / "shoal/http").exists(), what="no proxy on w1")
    until(lambda: get(lab, "m1", "shop.test") is None, what="port 80 to close")
    shoald(lab, "http", "set", "--http-port=80", "--constraint=")
    wait_served(lab, "w1", "shop.test")
