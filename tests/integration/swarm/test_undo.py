"""The guide "Undo a mistake", with an ordinary PostgreSQL and a backup that a stack's certificate has made."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.integration.shoald import running
from tests.site import images
from tests.site.owner import read_commands
from tests.support.deploy import SHOAL, Project
from tests.support.waiting import DEADLINE_S, until

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]
GUIDE = "docs/guides/undo.md"
DOCKERFILE = f"""
FROM scratch
ADD layer.tar.gz /
ENV PATH={images.PATH} PGHOST=/tmp
RUN sed -i s/site/postgres/ /etc/passwd
USER postgres
"""
SERVER = """
initdb -D /data/pg --no-sync --no-locale -A trust -U "$$POSTGRES_USER"
echo 'CREATE DATABASE orders' | postgres --single -D /data/pg postgres
exec postgres -D /data/pg -k /tmp -c jit=off
"""
BASE = {"init": True, "restart": "always", "deploy": {"update_config": {"monitor": "300ms"}}}
SERVICES = {
    "web": BASE | {"image": "busybox", "command": "sleep 1d", "volumes": ["uploads:/uploads"]},
    "db": BASE
    | {
        "image": "database",
        "command": ["sh", "-ec", SERVER],
        "environment": {"POSTGRES_USER": "shop", "POSTGRES_DB": "orders"},
        "volumes": ["data:/data"],
    },
}


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    images.build_missing(["postgres"])
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        admin, ci = (Project(found.at("1.44"), tmp_path_factory.mktemp(name)) for name in ("admin", "ci"))
        document = {"name": "shop", "services": SERVICES, "volumes": {"uploads": {}, "data": {}}}
        admin.write({"compose.yaml": json.dumps(document), "image/Dockerfile": DOCKERFILE})
        admin.write({"backup.env": "RESTIC_PASSWORD=secret"})
        shutil.copy(images.cached_image("postgres") / "layer.tar.gz", admin.directory / "image")
        admin.docker("build", "-t", "database", str(admin.directory / "image"))
        source = (f"--repository={tmp_path_factory.mktemp('repository')}", "--credentials=backup.env")
        admin.command("site", "set", *source, "--key-file=site.key", "--yes")
        admin.deploy()

        context = str(admin.directory / "context")
        admin.command("access", "add", "ci", "--stack", "shop", "--address", "127.0.0.1", "--yes", "-o", context)
        ci.directory.mkdir()
        ci.docker("context", "import", "prod", context)
        del ci.environment["DOCKER_HOST"]
        ci.environment["DOCKER_CONTEXT"] = "prod"
        ci.prefix = ["nsenter", "-t", str(found.pid), "--net"]
        yield admin, ci


def shell(project, script):
    environment = project.environment | {"PATH": f"{Path(SHOAL).parent}:{project.environment['PATH']}"}
    done = subprocess.run(
        ["sh", "-ec", script],
        cwd=project.directory,
        env=environment,
        input=b"",
        capture_output=True,
        timeout=DEADLINE_S,
    )
    assert done.returncode == 0, done
    return (done.stdout + done.stderr).decode()


def restore_copy(admin, service, snapshot):
    """Returns the copy's name, and the command that was printed for it."""
    listing, restore = (block.replace("shop_web", service) for block in read_commands(GUIDE, "Restore a copy"))
    assert snapshot in shell(admin, listing)
    printed = shell(admin, restore.replace("4f1c09ab", snapshot))
    return re.search(r" as (\S+)", printed)[1], re.search(r"run: (.*)", printed)[1]


def back_up(ci, service):
    return re.search(r"made snapshot (\w+)", ci.command("volume", "backup", service))[1]


def test_a_file_returns_and_later_files_stay(shop):
    admin, ci = shop
    admin.command("exec", "web", "--", "sh", "-c", "echo logo >/uploads/logo.png")
    snapshot = back_up(ci, "shop_web")
    admin.command("exec", "web", "--", "sh", "-c", "rm /uploads/logo.png; echo later >/uploads/later")
    assert "An administrator can run" in ci.command("volume", "backups", "shop_web", status=1)

    copy, command = restore_copy(admin, "shop_web", snapshot)
    assert shell(admin, f"echo 'cat /restored/*' | {command}") == "logo\n"
    for block in read_commands(GUIDE, "Get a file back"):
        shell(admin, block.replace("COPY", copy))
    assert admin.run("web", "--", "cat", "/uploads/logo.png", "/uploads/later") == "logo\nlater\n"
    assert (admin.directory / "logo.png").read_text() == "logo\n"

    assert "takes only an unused copy" in admin.command("run", "-v", "shop_data:/old", "web", status=125)
    shell(admin, read_commands(GUIDE, "Remove the copy")[0].replace("COPY", copy))
    assert "no node has a volume" in admin.command("run", "-v", f"{copy}:/old", "web", status=125)


def test_a_table_and_its_rows_return_and_later_writes_stay(shop):
    admin, ci = shop

    def sql(text):
        return admin.command("exec", "db", "--", "psql", "-U", "shop", "-qAt", "orders", "-c", text).strip()

    until(lambda: admin.shoald("exec", "db", "--", "pg_isready").returncode == 0, what="PostgreSQL")
    sql("CREATE TABLE orders AS SELECT generate_series(1, 50) AS id; ALTER TABLE orders ADD PRIMARY KEY (id)")
    snapshot = back_up(ci, "shop_db")
    sql("DROP TABLE orders; CREATE TABLE later AS SELECT 7")

    copy, _ = restore_copy(admin, "shop_db", snapshot)
    dump, load = read_commands(GUIDE, "Get a PostgreSQL table back")
    assert "/data is read-only" in shell(admin, dump.replace("COPY", copy) + load)
    assert (sql("SELECT count(*) FROM orders"), sql("TABLE later")) == ("50", "7")

    sql("DELETE FROM orders WHERE id > 10; INSERT INTO orders VALUES (51)")
    options = re.search(r"add `(.*)` to `pg_dump`", (Path(__file__).parents[3] / GUIDE).read_text())[1]
    shell(admin, dump.replace("COPY", copy).replace("pg_dump", f"pg_dump {options}") + load)
    assert sql("SELECT count(*) FROM orders") == "51"
