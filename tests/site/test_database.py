"""PostgreSQL, SQLite and Redis under write load are moved, backed up, failed over, and restored onto an empty swarm."""

import os
import time
from datetime import datetime
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import running
from tests.site import images, results
from tests.site.deployment import DATABASE, DEADLINE_S, MANAGERS, STACK, WORKERS, Site, deployed_site, image_names
from tests.site.stores import SERVICE as STORES
from tests.site.stores import Stores
from tests.support.volumes import CREDENTIALS, push_postgres, shoald

pytestmark = [pytest.mark.root, pytest.mark.e2e, pytest.mark.timeout(1800)]
LAB = f"{os.environ.get('SHOAL_TEST_RUN', f't{os.getpid()}')}-data"
SIZE = {"managers": len(MANAGERS), "workers": len(WORKERS), "timeout_s": DEADLINE_S}


def volume(lab, *words: str) -> str:
    done = shoald(lab, "m1", "volume", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def relabel(site: Site, labels: dict[str, str], service: str = DATABASE) -> None:
    site.docker(
        "service", "update", "--detach", *(f"--label-add={key}={value}" for key, value in labels.items()), service
    )


def follow_database(site: Site) -> None:
    """Waits until it runs on the other worker."""
    site.wait(lambda: site.task_nodes(DATABASE) == [site.other_worker], "the database to run on the other worker")
    site.database_node = site.other_worker


def drain(site: Site, stores: Stores) -> float:
    """Returns the outage in seconds."""
    node, start = site.database_node, time.monotonic()
    written = stores.acknowledged(node)
    site.avoid(node)
    site.docker("node", "update", "--availability", "drain", node)
    follow_database(site)
    stores.check(site.database_node, written)
    site.docker("node", "update", "--availability", "active", node)
    site.wait_recovered()
    requests = site.client.completed()
    assert not results.row_problems(requests, site.stored_rows())
    return results.impact(requests, start, time.monotonic()).outage_s


def fail_over(site: Site, stores: Stores) -> None:
    acknowledged: list[tuple[float, set[int]]] = []

    def standby() -> str:
        rows = {request.row for request in site.client.completed() if not request.error}
        acknowledged.append((time.time(), rows))
        (row,) = site.get(f"/swarm/volumes?service={DATABASE}")["Volumes"]
        return row["Standby"]["Time"] if row["Standby"] else ""

    written = stores.acknowledged(site.database_node)
    relabel(site, {"shoal.volumes.standby": "10s"}, STORES)
    site.wait(
        lambda: (site.get(f"/swarm/volumes?service={STORES}")["Volumes"][0]["Standby"] or {}).get("Time") or None,
        "a copy",
    )
    relabel(site, {"shoal.volumes.standby": "10s"})
    first = site.wait(lambda: standby() or None, "a standby copy")
    site.wait(lambda: standby() > first, "a refresh of the standby copy")
    node = site.database_node
    site.avoid(node)
    site.lab.power_off(node)
    site.wait_down(node)
    announced = volume(site.lab, "failover", DATABASE)
    volume(site.lab, "failover", STORES)
    follow_database(site)
    stores.check(site.database_node, written)
    site.wait_serving()
    site.lab.start(node, timeout_s=DEADLINE_S)
    site.wait_recovered()
    since = datetime.fromisoformat(f"{announced.partition(' from ')[2][:19]}Z").timestamp()
    safe, stored = [rows for at, rows in acknowledged if at < since][-1], set(site.stored_rows())
    assert safe, "no row was acknowledged before the standby copy"
    assert safe <= stored, f"rows from before the announced time are lost: {sorted(safe - stored)}"


def test_drains_a_failover_and_a_restore(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    images.build_missing(image_names("nginx"))
    (repository := tmp_path / "repository").mkdir()
    (credentials := tmp_path / "backup.env").write_text(CREDENTIALS)
    with running(LAB, **SIZE) as lab, deployed_site(lab, "nginx") as site:
        site.docker("secret", "create", "backup", str(credentials))
        backup = {
            "shoal.backup": "@yearly",
            "shoal.backup.repository": str(repository),
            "shoal.backup.secret": "backup",
        }
        command = {"shoal.backup.command": "psql --host=/tmp --dbname=postgres --command=CHECKPOINT"}
        relabel(site, {"shoal.volumes": "move"} | backup | command)
        site.wait_recovered()
        stores = Stores(site, {"shoal.volumes": "move"} | backup, site.database_node)
        outages = [drain(site, stores) for _ in range(3)]
        acknowledged = {request.row for request in site.client.completed() if not request.error}
        made = volume(lab, "backup", DATABASE)
        written = stores.acknowledged(site.database_node)
        made += volume(lab, "backup", STORES)
        fail_over(site, stores)
    with capsys.disabled():
        print(f"\noutages of three drains: {', '.join(f'{outage:.1f} s' for outage in outages)}\n{made}")

    with running(LAB, **SIZE) as lab:
        swarm.form(lab, timeout_s=DEADLINE_S)
        source = (f"--repository={repository}", f"--credentials={credentials}")
        volume(lab, "restore", DATABASE, "--replace", "--node=w2", *source)
        site, override = Site(lab), tmp_path / "database.yaml"
        override.write_text("services: {db: {deploy: {labels: {shoal.volumes: move}}}, app: {deploy: {replicas: 0}}}")
        push_postgres(lab)
        site.docker("secret", "create", "password", "-", stdin="unused")
        site.docker("stack", "deploy", "--detach", "-c", str(STACK / "site.yaml"), "-c", str(override), "site")
        (task,) = site.wait(lambda: site.tasks(DATABASE) or None, "the database to run")
        assert site.task_nodes(DATABASE) == ["w2"]
        assert acknowledged <= set(site.stored_rows())
        check = ("pg_amcheck", "--host=/tmp", "--all", "--install-missing", "--heapallindexed")
        site.docker("exec", task["Status"]["ContainerStatus"]["ContainerID"], *check, node="w2")

        volume(lab, "restore", STORES, "--replace", "--node=w2", *source)
        Stores(site, {"shoal.volumes": "move"}, "w2").check("w2", written)
