"""What moves, backups and standby copies cost a PostgreSQL under light write load, and the copy beside plain rsync.

A client on the manager updates a random row of pgbench's table ten times a second, each time on a new connection. The
checkpoint at shutdown then changes every segment of the table, which is the worst case for a move's last pass. Plain
rsync runs between the same two hosts, against an rsync daemon and without encryption. Both times include the flush.
"""

import itertools
import os
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from functools import partial
from typing import Any

from benchmarks.results import keep
from lab import swarm
from lab.lab import Lab, running
from tests.e2e.client import ModernDocker
from tests.support.volumes import CREDENTIALS, Writer, daemon_proc, push_postgres, volumes_root

OTHER = {"w1": "w2", "w2": "w1"}
SERVER = """
if [ ! -d /data/pg ]; then
    initdb -D /data/pg --no-sync --no-locale -A trust && echo 'host all all all trust' >>/data/pg/pg_hba.conf
fi
exec postgres -D /data/pg -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c jit=off -c max_wal_size=64MB
"""
CLIENT = """
while :; do
    psql -qh pg postgres -c "UPDATE pgbench_accounts SET abalance = 1 WHERE aid = (SELECT (random() * $0)::int)" &&
        cut -d' ' -f1 /proc/uptime
    usleep 100000
done 2>/dev/null
"""
ROWS_PER_MB = 6400
Samples = dict[str, list[float]]


class Database(Writer):
    def __init__(self, lab: Lab, size_mb: int) -> None:
        super().__init__(lab, "pg")
        self.cli, image, scale = (
            ModernDocker(lab.socket("m1")),
            push_postgres(lab),
            max(size_mb * ROWS_PER_MB // 100_000, 1),
        )
        self.cli.ok("network", "create", "-d", "overlay", "net")
        common = ("service", "create", "-d", "--network=net", "--user=site", "--no-resolve-image")
        options = ("--name=pg", "--mount=source=pg,target=/data", "--label=shoal.volumes=move", "--stop-signal=INT")
        more = ("--label=shoal.volumes.keep-old=0s", "--constraint=node.role==worker")
        self.cli.ok(*common, *options, *more, image, "sh", "-c", SERVER)
        node = self.running()
        inside = ModernDocker(lab.socket(node)), self.containers(node)[0]["Id"]
        self.until(lambda: inside[0].run("exec", inside[1], "pg_isready", "-h/tmp").code == 0, "PostgreSQL")
        inside[0].ok("exec", inside[1], "pgbench", "-h/tmp", "-iq", f"-s{scale}", "postgres", timeout_s=1800)
        inside[0].ok("exec", inside[1], "psql", "-h/tmp", "postgres", "-cCHECKPOINT", timeout_s=600)
        client = ("--name=load", "--constraint=node.hostname==m1", "--env=PGCONNECT_TIMEOUT=2")
        self.cli.ok(*common, *client, image, "sh", "-c", CLIENT, str(scale * 100_000))
        self.wait_for_writes()

    def writes(self) -> list[float]:
        """The times of the client's acknowledged writes, on CLOCK_BOOTTIME."""
        return [float(line) for line in self.cli.ok("service", "logs", "--raw", "load").split()]

    def wait_for_writes(self) -> None:
        since = time.clock_gettime(time.CLOCK_BOOTTIME)
        self.until(lambda: sum(each > since for each in self.writes()) > 10, "the client to write", 600)

    def standby_after(self, seen: str) -> dict[str, Any] | None:
        standby = (self.row() or {}).get("Standby")
        return standby if standby and standby["Time"] > seen else None

    def timed(self, *command: str) -> tuple[float, float]:
        """The command's duration, and the client's longest wait for a write meanwhile."""
        began = time.clock_gettime(time.CLOCK_BOOTTIME)
        self.ok(*command)
        took = time.clock_gettime(time.CLOCK_BOOTTIME) - began
        self.wait_for_writes()
        return took, max(b - a for a, b in itertools.pairwise(self.writes()) if b > began)


def plain_rsync(lab: Lab, source: str, volume: str) -> float:
    target, config = OTHER[source], daemon_proc(lab, source) / "root/run/rsyncd.conf"
    config.write_text(f"reverse lookup = no\n[v]\npath = /var/lib/shoal/volumes/{volume}/_data\nuid = 0\ngid = 0\n")
    serve = lab.command(source, ["rsync", "--daemon", "--no-detach", "--config=/run/rsyncd.conf"])
    with subprocess.Popen(serve, stdin=subprocess.DEVNULL, start_new_session=True) as server:
        try:
            url = f"rsync://{lab.host(source).address}/"
            Writer(lab, "").until(lambda: lab.run(target, "rsync", url).returncode == 0, "the rsync daemon")
            began = time.monotonic()
            copy = f"rsync -aHAXS --numeric-ids {url}v/ /var/lib/plain && sync -f /var/lib/plain"
            lab.run(target, "sh", "-c", copy, timeout_s=1800).check_returncode()
            return time.monotonic() - began
        finally:
            os.killpg(server.pid, 15)
            lab.run(target, "rm", "-rf", "/var/lib/plain", timeout_s=600)


def peak_memory_mb(lab: Lab) -> float:
    """Of the workers' daemons, the larger one."""
    texts = [(daemon_proc(lab, host) / "status").read_text() for host in OTHER]
    return max(int(text.partition("VmHWM:")[2].split()[0]) for text in texts) / 1024


def settle(service: Writer, host: str) -> None:
    service.until(lambda: not [*volumes_root(service.lab, host).glob("*.old-*")], "the old copy to go", 600)
    os.sync()


def enable_backups(service: Writer) -> None:
    """Into a directory of the node on which the service runs."""
    (volumes_root(service.lab, service.running()).parent / "repository").mkdir()
    ModernDocker(service.lab.socket("m1")).ok("secret", "create", "backup", "-", stdin=CREDENTIALS)
    labels = {
        "shoal.backup": "@yearly",
        "shoal.backup.repository": "/var/lib/shoal/repository",
        "shoal.backup.secret": "backup",
    }
    spec = service.api.service(service.name)["Spec"]
    service.api.update(service.name, spec | {"Labels": spec["Labels"] | labels})


def measure_database(lab: Lab, size_mb: int, turns: int, samples: Samples) -> None:
    database = Database(lab, size_mb)
    samples["shoald's peak memory before, MB"].append(peak_memory_mb(lab))
    for _ in range(turns):
        source = database.running()
        samples["move under load: interruption, s"].append(database.timed("move", "pg")[1])
        settle(database, source)
    enable_backups(database)
    for _ in range(turns):
        samples["backup: duration, s"].append(database.timed("backup", "pg")[0])
        samples["backup: freeze, s"].append(database.row()["Backup"]["FreezeSeconds"])  # type: ignore[index]
    database.label("shoal.volumes.standby", "5s")
    seen = ""
    for _ in range(turns):
        standby = database.until(partial(database.standby_after, seen), "a refresh", 900)
        seen = standby["Time"]
        samples["standby refresh: freeze, s"].append(standby["FreezeSeconds"])
    database.cli.ok("service", "update", "-d", "--label-rm=shoal.volumes.standby", "--replicas=0", "pg")
    database.cli.ok("service", "rm", "load")
    database.until(lambda: not any(database.containers(host) for host in OTHER), "PostgreSQL to stop")
    for _ in range(turns):
        source = database.row()["Node"]  # type: ignore[index]
        settle(database, OTHER[source])
        samples["copy at rest: plain rsync, s"].append(plain_rsync(lab, source, "pg"))
        samples["copy at rest: shoald, s"].append(timed_move(database))
    samples["shoald's peak memory after the database, MB"].append(peak_memory_mb(lab))


def timed_move(service: Writer) -> float:
    os.sync()
    began = time.monotonic()
    transfer = service.api.call("POST", "/swarm/volumes/move", {"Service": service.name}).value["ID"]
    service.until(lambda: service.api.get(f"/swarm/volumes/transfers/{transfer}")["State"] == "done", "the move", 1800)
    return time.monotonic() - began


def run(*, size_mb: int, turns: int) -> None:
    samples: Samples = defaultdict(list)
    try:
        with running(f"volumes{os.getpid()}", managers=1, workers=2) as lab:
            swarm.form(lab)
            measure_database(lab, size_mb, turns, samples)
    finally:
        for name, values in samples.items():
            print(f"{name:<50}{statistics.median(values):>8.2f}   ({', '.join(f'{each:.2f}' for each in values)})")
        sys.stdout.flush()
    print(f"kept in {keep('volumes', {'size_mb': size_mb, **samples})}")
