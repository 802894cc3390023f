"""Observes the cluster of examples/postgres-ha from inside its containers, and keeps a writer on each host."""

import itertools
import re
import time
from pathlib import Path

from lab.paths import ROOT, LabError
from tests.site.owner import HOSTS
from tests.support.waiting import until

GUIDE = "docs/guides/postgres-ha.md"
RECOVERY_DEADLINE_S = 300


class Cluster:
    def __init__(self, owner):
        self.owner = owner
        self.lab = owner.lab
        self._notes = owner.home / "acknowledged"
        self._notes.mkdir(exist_ok=True)

    def find_container(self, host, service="db"):
        return self.lab.docker(host, "ps", "-q", f"--filter=name=pg_{service}.").strip()

    def query(self, host, sql):
        """Returns the rows; None if the member does not respond, as during its start."""
        try:
            return self.lab.docker(host, "exec", self.find_container(host), "psql", "app", "-Atc", sql).split()
        except LabError:
            return None

    def wait_for_all_members(self):
        """Returns the host of the primary, once both standbys replicate and Shoal counts all members as serving."""

        def find_primary():
            states = "SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming' ORDER BY 1"
            primary = next((host for host in HOSTS if self.query(host, states) == ["async", "sync"]), None)
            if primary is None:
                return None
            # Patroni records the synchronous standby two seconds after PostgreSQL. Only then can that one take over.
            if not self._has_recorded_standby(primary):
                return None
            try:
                replicas = self.lab.docker(primary, "service", "ls", "--filter=name=pg_", "--format={{.Replicas}}")
            except LabError:  # the managers are electing a leader
                return None
            return primary if replicas.count("3/3") == 2 else None

        return until(find_primary, what="a primary with two standbys", timeout_s=RECOVERY_DEADLINE_S, interval_s=2)

    def _has_recorded_standby(self, host):
        request = ("curl", "--silent", "http://127.0.0.1:8008/cluster")
        try:
            return '"sync_standby"' in self.lab.docker(host, "exec", self.find_container(host), *request)
        except LabError:
            return False

    def start_writers(self):
        """They connect as the guide says, and their notes are outside the hosts."""
        table = "SET ROLE app; CREATE TABLE IF NOT EXISTS entries (id text PRIMARY KEY)"
        assert self.query(self.wait_for_all_members(), table) is not None
        settings = re.search(r"^host=db-1[^`]*", (ROOT / GUIDE).read_text(), re.MULTILINE)[0]
        password = (self.owner.project / "app_password.txt").read_text().strip()
        options = ["--name=writer", "--mode=global", "--network=pg_default", "--init", f"--env=PGPASSWORD={password}"]
        options.append(f"--mount=type=bind,source={self._notes},target=/acknowledged")
        program = ("python3", "-c", (Path(__file__).parent / "stack/writer.py").read_text(), settings)
        self.lab.docker(self.owner.manager, "service", "create", "-d", *options, "debian:trixie-slim", *program)
        self.wait_for_writes()

    def stop_writers(self):
        self.lab.docker(self.owner.manager, "service", "rm", "writer")
        until(
            lambda: not any(self.lab.docker(host, "ps", "-q", "--filter=name=writer") for host in HOSTS),
            what="the writers to stop",
            interval_s=1,
        )

    def read_acknowledged(self):
        """Returns the time of each acknowledged row."""
        text = "".join(path.read_text() for path in self._notes.iterdir())
        return {row: float(moment) for row, moment in re.findall(r"(\w{32}) ([\d.]+)\n", text)}

    def wait_for_writes(self):
        """Ten rows are more than can have been under way."""
        count = len(self.read_acknowledged())
        until(lambda: len(self.read_acknowledged()) >= count + 10, what="acknowledged writes", interval_s=1)

    def measure_pauses(self, since):
        """Returns the length in seconds of each pause of over a second between acknowledgements."""
        moments = sorted(moment for moment in self.read_acknowledged().values() if moment > since)
        gaps = [later - earlier for earlier, later in itertools.pairwise([since, *moments, time.time()])]
        return [round(gap, 1) for gap in gaps if gap > 1]

    def assert_stored(self, rows):
        """The primary must have the rows now. A standby may still be replaying them."""
        lost = set(rows) - self.read_rows(self.wait_for_all_members())
        assert not lost, f"{len(lost)} of {len(rows)} acknowledged rows are lost"
        for host in HOSTS:
            until(lambda host=host: set(rows) <= self.read_rows(host), what=f"all rows on {host}", interval_s=1)

    def read_rows(self, host):
        return set(self.query(host, "SELECT id FROM entries") or ())
