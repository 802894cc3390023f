"""`shoal access` on three managers, with the docker CLI as the client."""

import json
import subprocess
import time
from collections.abc import Iterator

import pytest

from daemon.access.port import HOLD_S
from lab import swarm as swarms
from lab.lab import Lab, running
from lab.paths import VENV_BIN, newer
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm, spec
from tests.support.waiting import DEADLINE_S, until

MANAGERS = ("m1", "m2", "m3")
LAPTOP = "registry"
"""The lab's host without a daemon."""
PROMISED_S = 5
ENVIRONMENT = ("env", "-uDOCKER_HOST", "-uDOCKER_API_VERSION", "DOCKER_CONFIG=/run/docker-config")


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-access", managers=3, workers=0) as found:
        swarms.form(found)
        Swarm(found).create(spec("web", container={"Env": ["PASSWORD=planted"]}))
        yield found


def access(lab: Lab, *words: str, host: str = "m1") -> subprocess.CompletedProcess[str]:
    return lab.run(host, str(VENV_BIN / "shoal"), "access", *words)


def command(lab: Lab, *words: str) -> list[str]:
    return lab.command(LAPTOP, [*ENVIRONMENT, str(newer("docker")), *words])


def docker(lab: Lab, context: str, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command(lab, "--context", context, *words), capture_output=True, text=True, timeout=DEADLINE_S
    )


def add(lab: Lab, name: str, *flags: str) -> None:
    """Gives the laptop the context NAME-MANAGER for each manager."""
    done = access(lab, "add", name, f"--output=/run/{name}", *flags)
    assert done.returncode == 0, done.stderr
    assert lab.run("m1", "stat", "-c%a", f"/run/{name}").stdout == "600\n"
    file = subprocess.run(lab.command("m1", ["cat", f"/run/{name}"]), capture_output=True, check=True).stdout
    for host in MANAGERS:
        subprocess.run(command(lab, "context", "import", f"{name}-{host}", "-"), input=file, check=True)
    assert docker(lab, f"{name}-m1", "node", "ls").returncode == 0, "it works at once, and unchanged"
    tls = json.loads(docker(lab, "default", "context", "inspect", f"{name}-m1").stdout)[0]["Storage"]["TLSPath"]
    files = ",".join(f"{kind}={tls}/docker/{kind}.pem" for kind in ("ca", "cert", "key"))
    for host in MANAGERS[1:]:
        address = Swarm(lab, host).get("/info")["Swarm"]["NodeAddr"]
        endpoint = f"--docker=host=tcp://{address}:2378,{files}"
        assert docker(lab, "default", "context", "update", endpoint, f"{name}-{host}").returncode == 0
        until(lambda host=host: docker(lab, f"{name}-{host}", "ps").returncode == 0, what=host)


def follow_events(lab: Lab, context: str) -> subprocess.Popen[bytes]:
    process = subprocess.Popen(command(lab, "--context", context, "events", "--since=1"), stdout=subprocess.PIPE)
    assert process.stdout.readline()
    return process


def is_listening(lab: Lab, host: str) -> bool:
    return ":2378" in lab.run(host, "ss", "-Hltn").stdout


def test_the_port_is_open_only_while_there_is_a_client(lab: Lab) -> None:
    assert not is_listening(lab, "m1")
    add(lab, "first")
    shoal = [*ENVIRONMENT, str(VENV_BIN / "shoal"), "--context=first-m2", "access", "revoke", "first"]
    assert lab.run(LAPTOP, *shoal).stdout == "the certificate of first is revoked\n"
    until(lambda: not any(is_listening(lab, host) for host in MANAGERS), what="closed ports")


def test_a_certificate_has_its_role_and_its_name(lab: Lab) -> None:
    add(lab, "ann")
    add(lab, "grafana", "--reader")
    assert "shoal.client.role=admin" in docker(lab, "ann-m2", "info").stdout
    assert "shoal.client.role=reader" in docker(lab, "grafana-m2", "info").stdout
    assert "PASSWORD=planted" in docker(lab, "ann-m3", "service", "inspect", "--pretty", "web").stdout
    assert "PASSWORD=<hidden>" in docker(lab, "grafana-m3", "service", "inspect", "--pretty", "web").stdout
    assert "the reader role does not allow" in docker(lab, "grafana-m1", "volume", "create", "data").stderr
    assert docker(lab, "ann-m1", "volume", "create", "data").returncode == 0
    entries = Swarm(lab).get("/audit?action=volume.create")["Entries"]
    assert [(entry["User"], entry["Result"]) for entry in entries] == [("grafana", "denied"), ("ann", "ok")]
    listed = json.loads(access(lab, "ls", "--json", host="m3").stdout)
    assert [(client["Name"], client["Role"]) for client in listed] == [("ann", "admin"), ("grafana", "reader")]


def test_a_laptop_serves_the_web_ui_with_its_role(lab: Lab) -> None:
    script = """
        shoal=$1; $shoal --context=grafana-m2 open --port=9500 >/run/link & server=$!
        for _ in $(seq 300); do grep -q key= /run/link && break; sleep 0.1; done
        ask() { curl -s -m 20 --noproxy '*' -b /run/jar -c /run/jar -H 'X-Shoal-Page: 1' "$@"; }
        ask -H 'Content-Type: application/json' -d "{\\"Key\\": \\"$(cut -d= -f2 /run/link)\\"}" 127.0.0.1:9500/session
        ask 127.0.0.1:9500/session 127.0.0.1:9500/api/services/web
        kill $server; wait $server
    """
    done = lab.run(LAPTOP, *ENVIRONMENT, "sh", "-c", script, "-", str(VENV_BIN / "shoal"), timeout_s=DEADLINE_S)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr, done.stderr
    assert '"Reader":true' in done.stdout, done
    assert "PASSWORD=<hidden>" in done.stdout, done


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["add", "ann"], "already has a certificate"),
        (["add", "x,OU=shoal:reader"], "invalid name"),
        (["add", "new", "--days=0"], "1 to 3650 days"),
        (["add", "new", "--address=m1:2378"], "without a port"),
    ],
)
def test_a_refused_request_leaves_nothing(lab: Lab, words: list[str], message: str) -> None:
    before = access(lab).stdout
    assert message in access(lab, *words, "--output=/run/refused").stderr
    assert "cannot create" in access(lab, "add", "new", "--output=/run/ann").stderr
    assert (access(lab).stdout, lab.run("m1", "test", "-e", "/run/refused").returncode) == (before, 1)


@pytest.mark.timed
def test_a_revoked_client_is_refused_everywhere_within_five_seconds(lab: Lab) -> None:
    add(lab, "bob")
    add(lab, "other")
    for host in MANAGERS:
        assert docker(lab, f"bob-{host}", "volume", "create", "event").returncode == 0
    streams, other = [follow_events(lab, f"bob-{host}") for host in MANAGERS], follow_events(lab, "other-m2")
    assert access(lab, "revoke", "bob", host="m2").returncode == 0
    began = time.monotonic()
    for stream in streams:
        stream.communicate(timeout=PROMISED_S)
    ended_s = time.monotonic() - began
    print(f"the connections ended after {ended_s:.2f} s")
    assert ended_s < PROMISED_S
    assert access(lab, "add", "bob", "--output=/run/bob-again").returncode == 0
    for host in MANAGERS:
        assert "has been revoked" in docker(lab, f"bob-{host}", "ps").stderr
    assert other.poll() is None
    assert access(lab, "revoke", "other").returncode == 0
    other.communicate(timeout=PROMISED_S)


@pytest.mark.timed
def test_a_manager_that_is_cut_off_refuses_a_revoked_client_too(lab: Lab) -> None:
    add(lab, "eve")
    add(lab, "kept")
    stream = follow_events(lab, "eve-m3")
    lab.partition(["m3"], ["m1", "m2"])
    try:
        time.sleep(PROMISED_S)
        assert stream.poll() is None
        assert lab.run("m3", "docker", "volume", "create", "held-back").returncode == 0
        assert b"held-back" not in stream.communicate(timeout=HOLD_S + PROMISED_S)[0]
        until(lambda: access(lab, "revoke", "eve").returncode == 0, what="the revocation")
        refusal = docker(lab, "eve-m3", "ps").stderr
        assert "no contact with a leader" in refusal
        assert "access denied" not in refusal
    finally:
        lab.heal()
    until(lambda: docker(lab, "kept-m3", "ps").returncode == 0, what="the manager's return")
    assert "has been revoked" in docker(lab, "eve-m3", "ps").stderr
