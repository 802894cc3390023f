"""A real PostgreSQL keeps its rows when `shoal deploy` renames its service, and through what follows."""

import json
import re
import shutil
from functools import partial

import pytest

from lab import swarm
from lab.lab import running
from lab.paths import ROOT
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.e2e.orchestration.test_deploy import on_the_manager
from tests.support.volumes import CREDENTIALS, Writer, docker, push_postgres

pytestmark = [pytest.mark.heartbeat("2s"), pytest.mark.timeout(900)]


class Database:
    def __init__(self, lab, directory):
        self.lab, self.project, self.repository = lab, directory / "shop", directory / "repository"
        self.project.mkdir()
        self.repository.mkdir()
        shutil.copy(ROOT / "tests/site/stack/postgres.sh", self.project)
        self.image, self.rows = push_postgres(lab), 0
        self.shoal = partial(on_the_manager, lab, self.project)
        for name, data in (("backup", CREDENTIALS), ("password", "secret")):
            ModernDocker(lab.socket("m1")).ok("secret", "create", name, "-", stdin=data)

    def write_file(self, name, volume="data"):
        labels = {"shoal.volumes": "move", "shoal.volumes.standby": "5s", "shoal.backup": "@yearly"}
        labels |= {"shoal.backup.repository": str(self.repository), "shoal.backup.secret": "backup"}
        service = {
            "image": self.image,
            "command": ["sh", "/postgres.sh"],
            "user": "site",
            "stop_signal": "SIGINT",
            "secrets": ["password"],
            "volumes": [f"{volume}:/data", "./postgres.sh:/postgres.sh:ro"],
            "healthcheck": {"test": ["CMD", "pg_isready", "-h", "/tmp"], "interval": "1s", "start_period": "60s"},
            "deploy": {
                "labels": labels,
                "placement": {"constraints": ["node.role == worker"]},
                "update_config": {"monitor": "1s"},
            },
        }
        stack = {"services": {name: service}, "volumes": {volume: {}}, "secrets": {"password": {"external": True}}}
        (self.project / "compose.yaml").write_text(json.dumps(stack))

    def check(self, name):
        """It has every row so far, and gets one more. Returns its node and its container."""
        service = Writer(self.lab, f"shop_{name}")
        node = service.running()
        (container,) = service.containers(node)
        psql = partial(docker, self.lab, node, "exec", container["Id"], "psql", "-h", "/tmp", "-At", "postgres", "-c")
        assert int(psql("SELECT count(*) FROM entries")) == self.rows
        psql(f"INSERT INTO entries VALUES ({self.rows})")
        self.rows += 1
        return node, container["Id"]


def test_postgres_keeps_its_rows_through_a_rename_a_rollback_a_failover_and_a_lost_host(tmp_path):
    with running(f"{RUN}-rename", managers=1, workers=3) as lab:
        swarm.form(lab)
        db, service = Database(lab, tmp_path), Writer(lab, "shop_db")
        db.write_file("db")
        db.shoal("deploy", "shop")
        home, _ = db.check("db")
        snapshot = db.shoal("volume", "backup", "shop_db").split()[2]

        db.write_file("db", "pgdata")
        assert "it would mount volume shop_pgdata, which is empty" in db.shoal("deploy", "shop", status=1)
        db.write_file("pg")
        assert "shop_db is not in the file, and still writes" in db.shoal("deploy", "shop", status=1)
        db.shoal("deploy", "--prune", "shop")
        assert db.check("pg")[0] == home
        assert "nothing would change" in db.shoal("deploy", "--dry-run", "shop")
        assert snapshot in db.shoal("volume", "backups", "shop_pg")
        db.shoal("rollback", "shop")
        assert db.check("db")[0] == home
        assert "node.id" not in docker(lab, "m1", "service", "inspect", "shop_db")

        for _ in range(2):  # the first copy may have begun before the last row
            taken = service.row()["Standby"]["Time"]
            service.until(lambda taken=taken: service.row()["Standby"]["Time"] != taken, "a new standby copy")
        lab.power_off(home)
        db.shoal(*hint(service, "failover"), "--yes")
        assert service.api.tasks("shop_db", "running"), "the command returns once the task runs"
        second, _ = db.check("db")

        db.shoal("volume", "backup", "shop_db")
        lab.power_off(second)
        docker(lab, "m1", "node", "rm", "--force", second)
        db.shoal(*hint(service, "restore --replace"), "--yes")
        assert db.check("db")[0] not in (home, second)

        shutil.rmtree(db.repository)
        assert "the backup of shop_db.1 failed" in db.shoal("volume", "backup", "shop_db", status=1)


def hint(service, command):
    """The arguments of the command that the doctor advises."""
    found = service.until(lambda: re.search(rf"shoal (volume {command} \w+)", service.problems()), "the hint")
    return found[1].split()
