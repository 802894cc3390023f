"""A real PostgreSQL and a site on small hosts, beside one greedy container after the other."""

import json
import re
import shlex
from contextlib import contextmanager

from lab.paths import ROOT
from tests.site import images
from tests.support.smallhosts import FORK_BOMB, hold_memory
from tests.support.waiting import until

DEADLINE_S = 600
SERVE = "echo ok >/tmp/index.html; exec httpd -f -p 80 -h /tmp"
ROUTE = "-l shoal.http.host=shop.test -l shoal.http.port=80 -l shoal.http.tls=off"
WATCH_RESTIC = """
: >/run/restic.seen
while kill -0 $! && ! grep -A20 -x 1000 /run/restic.seen | grep -Eq '^[0-9]+:(memory)?:/shoal'; do
    for pid in $(pidof restic); do cat /proc/$pid/oom_score_adj /proc/$pid/cgroup >>/run/restic.seen || true; done
    sleep 0.2
done
cat /run/restic.seen"""
"""Prints restic's OOM scores and cgroups. It ends early, because under emulation it takes the CPU from the backup."""


class Drill:
    def __init__(self, run, hook, read_alerts, held_mb):
        """
        Args:
            run: runs shell commands on a manager, with optional `stdin` bytes, and returns their output.
            hook: the URL of a receiver.
            read_alerts: returns what it has got, one message a line.
            held_mb: the memory that a task holds during the backup. It should leave about 150 MB for the database
                and restic.
        """
        self._held_mb = held_mb
        self.run, self._read_alerts, self.rows = run, read_alerts, 0
        self.here = f"--constraint=node.hostname=={run('hostname')}"
        run(f"echo {hook} | shoal alerts add hook -")
        images.build_missing(["postgres"])
        layer = (images.cached_image("postgres") / "layer.tar.gz").read_bytes()
        run(f"docker import -c 'ENV PATH={images.PATH}' - postgres", stdin=layer)
        run("echo secret | docker secret create password -")
        database = (ROOT / "tests/site/stack/postgres.sh").read_text()
        health = "--health-cmd='pg_isready -t 60 -h /tmp' --health-interval=5s --health-start-period=10m"
        options = f"{self.here} --user=site --secret=password --mount=source=data,target=/data {health}"
        self.create("db", database, options, image="postgres")
        self.create("web", SERVE, f"--mode=global {ROUTE}")
        healthy = "docker ps -q -f name=db -f health=healthy"
        self.container = until(lambda: run(healthy) or None, timeout_s=DEADLINE_S, what="db", interval_s=2)
        self.started = self.sql("SELECT min(backend_start) FROM pg_stat_activity")
        until(self.serves, timeout_s=DEADLINE_S, what="the site", interval_s=1)

    def create(self, name, script, options="", image="busybox"):
        quick = "-d --no-resolve-image --stop-grace-period=1s"
        self.run(f"docker service create {quick} --name={name} {options} {image} sh -c {shlex.quote(script)}")

    def sql(self, statement):
        return self.run(f"docker exec {self.container} psql -h /tmp -At postgres -c {shlex.quote(statement)}")

    def serves(self):
        return self.run("curl -s -m 60 -H Host:shop.test http://127.0.0.1/ || true") == "ok"

    def wait_for_alert(self, check, culprit):
        named = f"the largest users are {culprit} ("

        def is_sent():
            messages = [json.loads(line) for line in self._read_alerts().splitlines()]
            return any(
                problem["Key"].startswith(f"{check}/") and named in problem.get("Why", "")
                for message in messages
                if message["Status"] == "firing"
                for problem in message["Problems"]
            )

        until(is_sent, timeout_s=DEADLINE_S, what=f"an alert about {check} that names {culprit}", interval_s=2)

    def check_site_and_quorum(self):
        assert self.serves()
        assert "Unreachable" not in self.run("docker node ls")

    def check_database(self):
        """After the death of any of its processes, PostgreSQL would start all of them again."""
        assert self.sql("SELECT min(backend_start) FROM pg_stat_activity") == self.started
        self.sql(f"INSERT INTO entries VALUES ({self.rows})")
        self.rows += 1
        assert int(self.sql("SELECT count(*) FROM entries")) == self.rows

    @contextmanager
    def culprit(self, name, script, options):
        self.create(name, script, options)
        try:
            yield
            self.check_site_and_quorum()
        finally:
            self.run(f"docker service rm {name}")
        until(lambda: not self.run(f"docker ps -aq -f name={name}"), timeout_s=DEADLINE_S, what="its end", interval_s=2)
        self.check_database()

    def wait_for_resolution(self, check):
        """An open fault is not sent again for another culprit."""

        def is_resolved():
            (receiver,) = json.loads(self.run("shoal alerts --json"))["Receivers"]
            return not any(key.startswith(f"{check}/") for key in receiver["Open"])

        until(is_resolved, timeout_s=DEADLINE_S, what=f"the resolution of {check}", interval_s=5)

    def leak(self):
        with self.culprit("leak", hold_memory(150, processes=8), self.here):
            self.wait_for_alert("memory", "leak")

    def fork_bomb(self):
        with self.culprit("bomb", FORK_BOMB, self.here):
            self.wait_for_alert("pids", "bomb")
            self.check_database()

    def disk_filler(self):
        with self.culprit("fill", "dd if=/dev/zero of=/tmp/big bs=1M; sleep 1d", "--mode=global"):
            self.wait_for_alert("disk", "fill")

    def busy_loops(self):
        with self.culprit("busy", "for _ in $(seq 30); do while :; do :; done & done; wait", self.here):
            self.wait_for_alert("cpu", "busy")
            self.check_database()

    def backup(self):
        """Beside a task with data that holds most of the memory, restic fits into the containers' limit."""
        self.sql("CREATE TABLE filler AS SELECT sha512(n::text::bytea) FROM generate_series(1, 1000000) AS n")
        self.run("mkdir -p /var/lib/backups; echo RESTIC_PASSWORD=secret >/run/backup.env")
        command = "shoal volume backup db --volume data --repository /var/lib/backups --credentials /run/backup.env"
        hold = hold_memory(self._held_mb // 10, processes=10)
        with self.culprit("holder", hold, f"{self.here} --mount=source=held,target=/held"):
            task = until(lambda: self.run("docker ps -q -f name=holder") or None, what="holder", interval_s=1)
            printed = self.run(f"{command} & {WATCH_RESTIC}; wait $!")
            assert "made snapshot" in printed
            assert re.search(r"^1000$.*^\d+:(memory)?:/shoal", printed, re.MULTILINE | re.DOTALL), printed
            assert self.run(f"docker inspect -f '{{{{.State.OOMKilled}}}}' {task}") == "false"

    def greedy_build(self):
        self.wait_for_resolution("memory")
        dockerfile = b"FROM busybox\nRUN exec dd if=/dev/zero of=/dev/null bs=900M count=1000000\n"
        assert "out of memory on the host" in self.run("docker build - 2>&1 || true", stdin=dockerfile)
        self.wait_for_alert("memory", "build steps")
        self.check_site_and_quorum()
        self.check_database()


INCIDENTS = ("leak", "fork_bomb", "disk_filler", "busy_loops", "greedy_build", "backup")
