"""For the same file and the same fault, a site on Shoal serves whenever it does with Compose on dockerd.

Each fault is a function that returns what the site shows afterwards. It runs on dockerd first, and that result is the
expected one. Only one of the two labs exists at a time.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import Lab, running
from tests.differential.engines import latest
from tests.e2e.conftest import RUN
from tests.integration.shoald import Api
from tests.support.deploy import Project
from tests.support.volumes import push_postgres
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(900)

SLOW_S = 25
"""Of the recovery and the migration. The health checks allow 3 s."""
COMPOSE_FILE = """
name: shop
x-service: &service
  image: ${IMAGE}
  init: true
  restart: always
  stop_grace_period: 1s
  deploy: {update_config: {monitor: 300ms}}
services:
  db:
    <<: *service
    user: site
    command: sh /db.sh
    volumes: ["data:/data", "./db.sh:/db.sh:ro"]
    healthcheck: {test: [CMD, pg_isready, --host=127.0.0.1, --timeout=30], interval: 1s, retries: 3}
  cache:
    <<: *service
    command: sh -c '[ ! -e /cache/corrupt ] && exec httpd -f -h /etc'
    volumes: ["cache:/cache"]
    healthcheck: {test: "wget -qO- 127.0.0.1/passwd", interval: 1s, retries: 3}
  web:
    <<: *service
    command: sh /web.sh
    environment: {VERSION: "${VERSION}"}
    ports: ["0.0.0.0:8080:80"]  # a port of a database's image has to name its address
    volumes: ["files:/files", "./web.sh:/web.sh:ro", "./page.sh:/page.sh:ro"]
    depends_on: [db, cache]
    healthcheck: {test: "wget -qO- 127.0.0.1/health", interval: 1s, retries: 3}
volumes: {data: , cache: , files: }
"""
# After a crash, PostgreSQL also asks its archive for WAL. The archive's first response takes long at each start, so a
# recovery that is interrupted begins again.
DATABASE = f"""
set -eu
export PGDATA=/data/postgres
[ -d $PGDATA ] || initdb --no-sync --no-locale --auth=trust
echo "host all all all trust" >>$PGDATA/pg_hba.conf
if [ -e $PGDATA/postmaster.pid ]; then
    rm $PGDATA/postmaster.pid
    touch $PGDATA/recovery.signal
fi
[ ! -e $PGDATA/recovery.signal ] || echo began >>/data/recoveries
rm -rf /tmp/asked
exec postgres -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c shared_buffers=16MB -c hot_standby=off \\
    -c 'restore_command=case %f in *.history) ;; *) mkdir /tmp/asked && sleep {SLOW_S};; esac; exit 1'
"""
WEB = f"""
set -eu
[ -e /files/schema ] || echo $VERSION >/files/schema
if [ $(cat /files/schema) != $VERSION ]; then
    echo began >>/files/migrations
    sleep {SLOW_S}
    echo $VERSION >/files/schema
fi
mkdir -p /www/cgi-bin
cp /page.sh /www/cgi-bin/page
chmod +x /www/cgi-bin/page
cat /proc/sys/kernel/random/uuid >/www/health
exec httpd -f -h /www
"""
PAGE = """#!/bin/sh
PGCONNECT_TIMEOUT=5 /usr/lib/postgresql/15/bin/psql -h db -U site -c SELECT postgres >/dev/null || exit
printf '\\r\\nversion %s' $(cat /files/schema)
"""
FILES = {"compose.yaml": COMPOSE_FILE, "db.sh": DATABASE, "web.sh": WEB, "page.sh": PAGE}


class Site:
    """The project on the host m1, with either engine."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab = lab
        self.is_shoal = lab.state().engine == "shoald"
        self.project = Project(Api(lab.socket("m1")), directory)
        self.project.write(FILES)
        for name in FILES:
            (self.project.directory / name).chmod(0o644)
        self.project.environment["IMAGE"] = push_postgres(lab)
        self.deploy(version=1)
        self.wait_for_page()

    def deploy(self, version: int) -> None:
        self.project.environment["VERSION"] = str(version)
        if self.is_shoal:
            self.project.deploy()
        else:
            self.project.docker("compose", f"--project-directory={self.project.directory}", "up", "--detach")

    def find_container(self, service: str) -> str:
        label = "com.docker.swarm.service.name=shop_" if self.is_shoal else "com.docker.compose.service="
        command = ("ps", "--quiet", f"--filter=label={label}{service}", "--filter=status=running")
        return until(lambda: self.project.docker(*command).strip() or None, what=f"{service} to run", interval_s=0.5)

    def run(self, service: str, script: str) -> str:
        return self.project.docker("exec", self.find_container(service), "sh", "-c", script).strip()

    def query(self, sql: str) -> str:
        return self.run("db", f"psql --host=127.0.0.1 --tuples-only --command='{sql}' postgres")

    def crash(self, service: str) -> None:
        """From outside, because `docker kill` would turn the restart policy off."""
        container = self.find_container(service)

        def read_pid() -> int:
            """0 if the container has ended, or was removed."""
            response = Api(self.lab.socket("m1"), version="1.44")("GET", f"/containers/{container}/json")
            return 0 if response.status == 404 else int(response.value["State"]["Pid"])

        pid = read_pid()
        assert pid > 1
        self.lab.run("m1", "sh", "-c", f"kill -9 {pid}").check_returncode()
        # dockerd lists a container as running for a moment after its process has gone.
        until(lambda: read_pid() != pid, what=f"the engine to notice the end of {service}")

    def fetch(self, path: str) -> str | None:
        url = f"http://{self.lab.host('m1').address}:8080/{path}"
        return self.lab.run("m1", "timeout", "10", "busybox", "wget", "-qO-", url).stdout or None

    def wait_for_page(self) -> str:
        """The page needs `web` and the database. The deadline includes the minute in which `web` may wait."""
        return until(lambda: self.fetch("cgi-bin/page"), what="the site to serve", interval_s=1)


def crash_the_database(site: Site) -> dict[str, object]:
    site.query("CREATE TABLE entries AS SELECT generate_series(1, 1000)")
    site.crash("db")
    until(
        lambda: "rejecting connections" in site.run("db", "pg_isready --host=127.0.0.1; true"),
        what="the recovering server to refuse clients",
        interval_s=0.5,
    )
    health = ("inspect", "--format={{.State.Health.Status}}", site.find_container("db"))
    until(lambda: "unhealthy" in site.project.docker(*health), what="the check to give up", interval_s=0.5)
    site.wait_for_page()
    return {"rows": site.query("SELECT count(*) FROM entries"), "recoveries": site.run("db", "cat /data/recoveries")}


def deploy_a_long_migration(site: Site) -> dict[str, object]:
    site.deploy(version=2)
    return {"page": site.wait_for_page(), "migrations": site.run("web", "cat /files/migrations")}


def crash_web_beside_a_broken_cache(site: Site) -> dict[str, object]:
    first_start = until(lambda: site.fetch("health"), what="web to serve")
    site.run("cache", "touch /cache/corrupt")
    site.crash("cache")
    site.crash("web")
    site.wait_for_page()
    cache_request = "timeout 5 wget -qO- cache/passwd >/dev/null 2>&1 && echo serves || echo broken"
    return {
        "web has restarted": site.run("web", "cat /www/health") != first_start.strip(),
        "cache": site.run("web", cache_request),
    }


def crash_the_site_without_a_quorum(site: Site) -> dict[str, object]:
    """Compose has no managers to lose."""
    containers = [site.find_container(service) for service in ("db", "web")]
    if site.is_shoal:
        site.lab.power_off("m2")
    site.crash("db")
    site.crash("web")
    return {
        "page": site.wait_for_page(),
        "same containers": [site.find_container(service) for service in ("db", "web")] == containers,
        "recoveries": site.run("db", "cat /data/recoveries").split(),
    }


Fault = Callable[[Site], dict[str, object]]
FAULTS: dict[Fault, dict[str, object]] = {
    crash_the_database: {"rows": "1000", "recoveries": "began"},
    deploy_a_long_migration: {"page": "version 2", "migrations": "began"},
    crash_web_beside_a_broken_cache: {"web has restarted": True, "cache": "broken"},
    crash_the_site_without_a_quorum: {"page": "version 2", "same containers": True, "recoveries": ["began", "began"]},
}
"""With the results that show that each fault has happened. The cache and the quorum stay broken, so they come last."""


@pytest.fixture(scope="module")
def with_compose(tmp_path_factory: pytest.TempPathFactory) -> dict[Fault, dict[str, object]]:
    with running(f"{RUN}-oracle", engine=latest().judge) as lab:
        site = Site(lab, tmp_path_factory.mktemp("compose"))
        results = {fault: fault(site) for fault in FAULTS}
    assert results == FAULTS
    return results


@pytest.fixture(scope="module")
def lab(with_compose: object) -> Iterator[Lab]:
    with running(f"{RUN}-serves", managers=2) as lab:
        swarm.form(lab)
        lab.docker("m1", "node", "update", "--availability=drain", "m2")
        yield lab


@pytest.fixture(scope="module")
def site(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Site:
    return Site(lab, tmp_path_factory.mktemp("shoal"))


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
def test_shoal_serves_whenever_compose_does(
    with_compose: dict[Fault, dict[str, object]], site: Site, fault: Fault
) -> None:
    assert fault(site) == with_compose[fault]
