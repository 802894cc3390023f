"""A stack's certificate with the grant exec, on the managers' port of a swarm of one node."""

import json
import re
import subprocess
import sys

import pytest

from tests.integration.shoald import running
from tests.support.deploy import SHOAL, Project
from tests.support.waiting import DEADLINE_S, until

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]
FILES = {
    "Dockerfile": "FROM busybox\nRUN mkdir /www && echo hello >/www/index.html\n",
    "compose.yaml": """
name: shop
x-base: &base
  init: true
  restart: always
  deploy: {update_config: {monitor: 500ms}}
services:
  web: {<<: *base, build: ., command: [httpd, -f, -p, "80", -h, /www]}
  db: {<<: *base, image: busybox, command: [sleep, 1d], volumes: ["data:/data"]}
  agent: {<<: *base, image: busybox, command: [sleep, 1d], cap_add: [SYS_ADMIN]}
volumes:
  data:
""",
}
FETCH = "import http.client, sys; c = http.client.HTTPConnection(sys.argv[1]); c.request('GET', '/'); "
FETCH += "sys.stdout.buffer.write(c.getresponse().read())"


@pytest.fixture
def team(tmp_path):
    """An administrator who has deployed the stack, and a developer who got a certificate afterwards."""
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        for name in ("ann", "bob"):
            (tmp_path / name).mkdir()
        ann, bob = (Project(found.at("1.44"), tmp_path / name) for name in ("ann", "bob"))
        for project in (ann, bob):
            project.write(FILES)
        ann.deploy()
        context = str(tmp_path / "context")
        ann.command("access", "add", "bob", "--stack", "shop", "--address", "127.0.0.1", "--yes", "-o", context)
        bob.docker("context", "import", "prod", context)
        del bob.environment["DOCKER_HOST"]
        bob.environment["DOCKER_CONTEXT"] = "prod"
        bob.prefix = ["nsenter", "-t", str(found.pid), "--net"]
        yield ann, bob


def start(project, *words):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return subprocess.Popen([*project.prefix, SHOAL, *words], cwd=project.directory, env=project.environment, **pipes)


def test_a_developer_works_in_the_stack_until_the_grant_is_removed(team):
    ann, bob = team
    for words in (["exec", "web"], ["run", "web"], ["run", "-d", "web"]):
        assert "shoal access allow bob exec" in bob.command(*words, status=125)
    ann.command("access", "allow", "bob", "exec")

    assert "shoal restart shop_web" in bob.command("exec", "web", "--", "true", status=125), "it has raw sockets"
    bob.command("restart", "web")
    assert bob.shoald("exec", "-T", "web", "--", "cat", "/www/index.html").stdout == b"hello\n"
    assert "SYS_ADMIN" in bob.command("exec", "agent", "--", "true", status=125)
    assert "SYS_ADMIN" in bob.command("run", "agent", "--", "true", status=125)
    done = bob.shoald("run", "db", "--", "cat", stdin=b"input")
    assert (done.returncode, done.stdout) == (0, b"input"), done
    bob.command("run", "web", "--", "sh", "-c", "exit 4", status=4)
    assert "administrator's or a reader's" in bob.command("open", "--context", "prod", status=1)

    name = bob.shoald("run", "-d", "web", "--", "sh", "-c", "echo migrated; exit 3").stdout.decode().strip()
    until(lambda: "non-zero exit (3)" in bob.command("ps", name), what="the exit status")
    assert "| migrated" in bob.command("logs", name)
    assert "| migrated" in bob.command("logs", name, "--since", "1h")
    hidden = ann.shoald("run", "-d", "agent", "--", "echo", "private").stdout.decode().strip()
    until(lambda: "| private" in ann.command("logs", hidden), what="the administrator's output")
    assert "private" not in bob.command("logs") + bob.command("logs", "--since", "1h")

    assert "began a deployment" in bob.command("timeline", "shop")
    assert "network" in ann.command("timeline")
    assert "network" not in bob.command("timeline")
    bob.command("logs", "--access")

    ann.deploy("blog", "db")
    assert "access denied" in bob.command("forward", "blog_db", "0:80", status=1)
    with start(bob, "forward", "web", "0:80") as forward:
        try:
            fetch = [*bob.prefix, sys.executable, "-c", FETCH, forward.stdout.readline().split()[1].decode()]
            assert subprocess.run(fetch, capture_output=True, check=True).stdout == b"hello\n"
        finally:
            forward.terminate()

    for revocation in (["deny", "bob", "exec"], ["revoke", "bob"]):
        ann.command("access", "allow", "bob", "exec")
        with start(bob, "exec", "web", "--", "sh", "-c", "echo open; sleep 1d") as session:
            assert session.stdout.readline() == b"open\n"
            ann.command("access", *revocation)
            assert session.wait(DEADLINE_S) in (125, 137)

    entries = list(map(json.loads, ann.command("audit", "--user", "bob", "--json").splitlines()))
    allowed = {entry["Action"] for entry in entries if entry["Result"] == "ok"}
    assert {"task.exec", "task.start-exec", "task.attach", "task.forward", "service.create"} <= allowed
    assert {"stack.read-timeline", "stack.read-access-log", "stack.read-run-output"} <= allowed
    assert any(entry["Action"] == "task.exec" and entry["Result"] == "denied" for entry in entries)


def test_a_revocation_ends_the_commands_of_that_certificate_and_no_others(team):
    ann, bob = team
    ann.command("access", "allow", "bob", "exec")
    ann.command("restart", "web")

    def start_commands(user, seconds):
        user.command("exec", "-T", "web", "--", "sh", "-c", f"setsid sleep {seconds}1 >/dev/null 2>&1 &")
        session = start(user, "exec", "web", "--", "sh", "-c", f"(env -i sleep {seconds}2 &); echo; sleep {seconds}3")
        session.stdout.readline()
        return session, user.shoald("run", "-d", "web", "--", "sleep", "1d").stdout.decode().strip()

    def sleepers():
        listing = ann.command("exec", "-T", "web", "--", "sh", "-c", "cat /proc/[0-9]*/cmdline; true")
        return set(re.findall(r"sleep\0(\d+)\0", listing))

    (own, own_run), (revoked, revoked_run) = start_commands(ann, 100), start_commands(bob, 200)
    with own, revoked:
        try:
            until(lambda: len(sleepers()) == 6, what="all commands")
            ann.command("access", "revoke", "bob")
            until(lambda: sleepers() == {"1001", "1002", "1003"}, what="the end of the revoked commands")
            services = ann.docker("service", "ls")
            assert (own_run in services, revoked_run in services) == (True, False)
        finally:
            own.kill()
            revoked.kill()
