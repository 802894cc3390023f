"""A site is backed up, copied while it runs, destroyed with all its hosts, and restored on others."""

import json
import os
import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from lab import hosts, swarm
from lab.guide import FIRST_GUIDE, blocks
from lab.lab import running
from lab.paths import NEWER, VENV_BIN, newer
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.support.https import Pebble, get, wait_served
from tests.support.volumes import CREDENTIALS, docker
from tests.support.waiting import until

pytestmark = [pytest.mark.heartbeat("5s"), pytest.mark.timeout(900)]
SECRET = "SHOAL-SECRET-site"
COMPOSE = """
services:
  db:
    build: .
    init: true
    command: sh -c 'cp /build /run/secrets/token /tmp; ln -s /data/rows /tmp; exec httpd -f -h /tmp'
    volumes: ["data:/data"]
    secrets: [token]
    deploy:
      labels: {shoal.backup: "@yearly"}
      placement: {constraints: [node.hostname == w1, node.labels.disk == ssd]}
      update_config: {monitor: 300ms}
  web:
    image: busybox
    init: true
    command: sh -c 'cd /tmp; for name in rows build token; do wget -qO- db/$$name; done >index.html; exec httpd -f'
    depends_on: [db]
    deploy:
      labels: {shoal.http.host: shop.test, shoal.http.port: "80"}
      update_config: {monitor: 300ms}
secrets: {token: {file: token}}
volumes: {data: }
"""
SLEEP = ("--init", "busybox", "sleep", "1d")


class User:
    """Has the project, the credentials and the key."""

    def __init__(self, lab, directory):
        self.lab, self.directory = lab, directory
        self.repository = directory / "repository"
        self.repository.mkdir()
        (directory / "backup.env").write_text(CREDENTIALS)
        self.source = (f"--repository={self.repository}", "--credentials=backup.env", "--key-file=site.key")
        plugins = {"cliPluginsExtraDirs": [str(NEWER / "usr/libexec/docker/cli-plugins")]}
        (directory / "config.json").write_text(json.dumps(plugins))

    def shoal(self, host, *words, status=0):
        """Returns all that it has printed."""
        prologue = f"cd {self.directory}; unset DOCKER_API_VERSION; export DOCKER_CONFIG={self.directory}"
        command = f"{prologue}; PATH={newer('docker').parent}:$PATH {shlex.join([str(VENV_BIN / 'shoal'), *words])}"
        done = self.lab.run(host, "bash", "-ec", command, timeout_s=300)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def report(self, host):
        return ModernDocker(self.lab.socket(host)).http("GET", "/swarm/site").value

    def in_database(self, host, script):
        container = docker(self.lab, host, "ps", "-q", "--filter=name=shop_db").strip()
        return docker(self.lab, host, "exec", container, "sh", "-c", script)

    def files(self):
        return {path: path.stat().st_mtime_ns for path in self.repository.rglob("*")}

    def destroy(self, *names):
        for name in names:
            self.lab.power_off(name)
            shutil.rmtree(hosts.host_lib(self.lab.name, name))


@pytest.fixture
def lab():
    with running(f"{RUN}-site", managers=3, workers=2) as found:
        yield found


def test_one_repository_brings_back_the_rows_the_build_and_the_certificate(lab, tmp_path):
    (tmp_path / "pebble").mkdir()
    user, pebble = User(lab, tmp_path), Pebble(lab, tmp_path / "pebble")
    pebble.resolve("shop.test", "m1")
    roots = pebble.start()
    try:
        page, certificate = run_the_site(user, pebble, roots)
        rehearse(user, pebble, roots, page)
    finally:
        pebble.stop()
    user.destroy("m1", "w1", "m3")
    for name in ("Dockerfile", "compose.yaml", "token"):
        (tmp_path / name).unlink()

    swarm.form(lab, members=["m2", "w2"])
    printed = user.shoal("m2", "site", "restore", *user.source, "--take-over", "--allow-empty-volumes", "--yes")
    assert "retire node w1: w2 takes its place" in printed
    served = wait_served(lab, "w2", "shop.test", roots)
    assert (served.body, served.certificate) == (page, certificate)
    assert {node["Hostname"] for node in swarm.nodes(lab, "m2")} == {"m2", "w2"}

    user.in_database("w2", "echo row 3 >>/data/rows")
    user.shoal("m2", "site", "restore", *user.source, "--take-over", "--yes")
    assert user.in_database("w2", "cat /data/rows") == "row 1\nrow 2\nrow 3", "a repetition replaces no data"
    until(lambda: tasks(lab, "m2", "tick"), what="a scheduled run")
    user.shoal("m2", "volume", "backup", "shop_db")
    until(lambda: not user.report("m2")["Pending"], what="the new swarm's own backup")
    listed = json.loads(user.shoal("m2", "site", "snapshots", "--json"))
    assert len({snapshot["Swarm"] for snapshot in listed}) == 2, user.report("m2")


def test_the_first_guides_site_comes_back_whole_without_a_backup_label(lab, tmp_path):
    """Deployed on its manager, so that `./uploads` is a directory of that host, and not a volume."""
    user, project = User(lab, tmp_path), tmp_path / "shop"
    assert "shoal.backup" not in "".join(blocks(FIRST_GUIDE, "sh"))
    swarm.form(lab, members=["m1", "w1"])
    files = blocks(FIRST_GUIDE, "sh")[1].partition("shoal deploy")[0]
    uploads = '    volumes: ["./uploads:/www/uploads"]\n    labels: {shoal.share-volumes: "true"}\n'
    files = files.replace('    ports: ["8080:80"]\n', f'    ports: ["8080:80"]\n{uploads}')
    # A snapshot then lacks one volume of the service.
    files = files.replace('["data:/data"]\n', '["data:/data", "/cache"]\n    labels: {shoal.disposable: /cache}\n')
    lab.run("m1", "sh", "-ec", f"cd {tmp_path}; {files} mkdir uploads; echo photo >uploads/a").check_returncode()
    deploy = ("deploy", "-f", "shop/compose.yaml")
    assert user.shoal("m1", *deploy).count("has no backup") == 1
    user.shoal("m1", "exec", "shop_db", "--", "sh", "-c", "echo first order >/data/orders")
    before = tasks(lab, "m1", "shop_web") + tasks(lab, "m1", "shop_db")

    assert "warning" not in user.shoal("m1", "site", "set", *user.source, "--yes")
    assert [row["State"] for row in user.report("m1")["MissingData"]] == ["disposable"]
    assert "backup" not in user.shoal("m1", *deploy)
    assert tasks(lab, "m1", "shop_web") + tasks(lab, "m1", "shop_db") == before
    user.destroy("m1", "w1")
    shutil.rmtree(project)  # the lab's hosts share this directory

    swarm.form(lab, members=["m2", "w2"])
    user.shoal("m2", "site", "restore", *user.source, "--take-over", "--yes")
    address = lab.state().hosts["w2"].address
    served = [lab.run("m3", "curl", "-sm5", f"http://{address}:8080/{path}").stdout for path in ("", "uploads/a")]
    assert served == ["version 1\n", "photo\n"]
    assert "first order" in user.shoal("m2", "exec", "shop_db", "--", "cat", "/data/orders")
    user.shoal("m2", "volume", "restore", "shop_db", "--replace", "--yes")
    assert "frozen for" in user.shoal("m2", "volume", "backup", "shop_web")
    assert "warning" not in user.shoal("m2", "site", "backup")


ALL_DATA = """
services:
  app:
    image: busybox
    init: true
    command: [{python}, -I, /writer.py]
    volumes: [data:/data, device:/device, /var/lib/media:/media, ./app.db:/app.db, ./uploads:/uploads,
      ./writer.py:/writer.py:ro, /usr:/usr:ro, /lib:/lib:ro, /lib64:/lib64:ro, "{prefix}:{prefix}:ro"]
  leaky:
    build: .
    init: true
    command: sleep 1d
volumes:
  data:
  device: {{driver_opts: {{type: none, o: bind, device: /var/lib/device}}}}
"""
WRITER = """
import itertools, os, sqlite3, time
database = sqlite3.connect("/app.db", autocommit=True)
is_new = not database.execute("SELECT * FROM sqlite_schema").fetchall()
database.executescript("PRAGMA journal_mode=wal; CREATE TABLE IF NOT EXISTS rows (number)")
if not is_new:
    print("restored", *database.execute("SELECT count(*) FROM rows").fetchone(), flush=True)
    time.sleep(86400)
for number in itertools.count(1):
    database.execute("INSERT INTO rows VALUES (?)", [number])
    for directory in ("/uploads", "/media", "/device", "/data"):
        with open(f"{directory}/rows", "a") as file:
            print(number, file=file)
    time.sleep(0.2)
"""


def test_every_kind_of_data_comes_back_with_its_acknowledged_rows(lab, tmp_path):
    user, project = User(lab, tmp_path), tmp_path / "shop"
    (project / "uploads").mkdir(parents=True)
    (project / "app.db").touch()
    (project / "writer.py").write_text(WRITER)
    (project / "Dockerfile").write_text("FROM busybox\nCOPY key /\n")
    for key in (tmp_path / "site.key", project / "key", project / "uploads/key"):
        key.write_text("a key that the user has chosen, and copied\n")
    python = os.path.realpath(sys.executable)
    (project / "compose.yaml").write_text(ALL_DATA.format(python=python, prefix=Path(python).parents[1]))
    swarm.form(lab, members=["m1", "w1"])
    lab.run("m1", "mkdir", "/var/lib/media", "/var/lib/device").check_returncode()
    deploy = ("deploy", "-f", "shop/compose.yaml")
    user.shoal("m1", *deploy)
    assert "shop_app has no backup on another disk" in user.shoal("m1", "alerts")
    assert "'/key' of a build" in user.shoal("m1", "site", "set", *user.source, "--yes", status=1)
    (project / "key").write_text("another file")
    user.shoal("m1", *deploy)

    def last_row(host, directory):
        return int(user.shoal(host, "exec", "shop_app", "--", "tail", "-n1", f"{directory}/rows"))

    acknowledged = last_row("m1", "/data")
    user.shoal("m1", "site", "backup")
    assert "/var/lib/media" in user.shoal("m1", "volume", "ls")
    user.destroy("m1", "w1")
    (project / "app.db").unlink()  # the lab's hosts share this directory
    shutil.rmtree(project / "uploads")

    swarm.form(lab, members=["m2", "w2"])
    user.shoal("m2", "site", "restore", *user.source, "--take-over", "--yes")
    restored = until(lambda: re.search(r"restored (\d+)", user.shoal("m2", "logs", "shop_app")), what="the rows")
    rows = [int(restored[1]), *(last_row("m2", path) for path in ("/uploads", "/media", "/device", "/data"))]
    assert min(rows) >= acknowledged
    assert max(rows) - min(rows) <= 1, "they are of one moment"
    assert os.listdir(project / "uploads") == ["rows"]


def test_the_ingress_network_makes_room_for_a_subnet_of_the_site(lab, tmp_path):
    user, addresses = User(lab, tmp_path), {name: host.address for name, host in lab.state().hosts.items()}
    swarm.form(lab, members=["m1"])
    docker(lab, "m1", "network", "create", "--driver=overlay", "--subnet=10.148.5.0/24", "app")
    server = ("busybox", "sh", "-c", "echo restored >/tmp/index.html; exec httpd -f -h /tmp")
    docker(lab, "m1", "service", "create", "-d", "--name=web", "--network=app", "-p", "8080:80", "--init", *server)
    user.shoal("m1", "site", "set", *user.source, "--yes")
    user.shoal("m1", "site", "backup")
    user.destroy("m1")

    def subnet(network):
        return docker(
            lab, "m2", "network", "inspect", "-f", "{{range .IPAM.Config}}{{.Subnet}}{{end}}", network
        ).strip()

    docker(lab, "m2", "swarm", "init", f"--advertise-addr={addresses['m2']}", "--default-addr-pool=10.148.0.0/16")
    token = docker(lab, "m2", "swarm", "join-token", "-q", "worker").strip()
    docker(lab, "w2", "swarm", "join", f"--token={token}", f"{addresses['m2']}:2377")
    swarm.wait_ready(lab, 2, via="m2")
    assert subnet("ingress") == "10.148.0.0/20"
    closing = "table inet host { chain input { type filter hook input priority 0; tcp dport 8080 drop; }; }"
    assert lab.run("w2", "nft", closing).returncode == 0
    printed = user.shoal("m2", "site", "restore", *user.source, "--take-over", "--yes")
    assert "ingress network overlaps 10.148.5.0/24 of the site, so it gets another subnet" in printed
    assert (subnet("ingress"), subnet("app")) == ("10.148.16.0/20", "10.148.5.0/24")

    def is_served_by(host):
        return lab.run("m3", "curl", "-sm2", f"http://{addresses[host]}:8080").stdout == "restored\n"

    until(lambda: is_served_by("m2"), what="the routing mesh")
    assert not is_served_by("w2")
    assert "could not be checked" not in printed
    (command,) = re.findall("port 8080/tcp is not open to everyone on w2. If it should be, run there: (.*)", printed)
    assert lab.run("w2", "sh", "-c", command).returncode == 0
    until(lambda: is_served_by("w2"), what="the routing mesh on the node with a firewall")


def tasks(lab, host, service):
    return docker(lab, host, "service", "ps", "-q", service).split()


def run_the_site(user, pebble, roots):
    """Returns the page as it is after a restart of `web`, and the certificate."""
    lab, directory = user.lab, user.directory
    (directory / "Dockerfile").write_text("FROM busybox\nRUN cat /proc/sys/kernel/random/uuid >/build\n")
    (directory / "compose.yaml").write_text(COMPOSE)
    (directory / "token").write_text(SECRET)
    (directory / ".dockerignore").write_text("*\n")
    swarm.form(lab, members=["m1", "w1"])
    docker(lab, "m1", "swarm", "update", "--autolock=true")
    docker(lab, "m1", "node", "update", "--label-add=disk=ssd", "w1")
    user.shoal("m1", "http", "set", *pebble.settings, "--accept-terms")
    docker(lab, "m1", "service", "create", "-d", "--name=cache", "--mount=source=cache,target=/cache", *SLEEP)
    printed = user.shoal("m1", "status")
    assert "the site has no backup" in printed
    assert "the data of cache has no backup" in printed
    assert "warning  backup: the data of cache has no backup" in lab.run("m1", "shoal", "doctor").stdout

    assert "pass --yes" in user.shoal("m1", "site", "set", *user.source, status=1)
    user.shoal("m1", "site", "set", *user.source, "--yes")
    schedule = ("--label=shoal.schedule=@every 10s", "--replicas=0", "--restart-condition=none")
    docker(lab, "m1", "service", "create", "-d", "--name=tick", *schedule, "busybox", "true")
    user.shoal("m1", "deploy", "shop")
    user.in_database("w1", "echo row 1 >/data/rows; echo row 2 >>/data/rows")
    page = user.in_database("w1", "cat /data/rows /build /run/secrets/token")
    certificate = wait_served(lab, "m1", "shop.test", roots).certificate
    before = user.report("m1")["Snapshot"]
    user.shoal("m1", "volume", "backup", "shop_db")
    until(lambda: user.report("m1")["Snapshot"] != before, what="a backup after the deployment")
    user.shoal("m1", "site", "backup", "--check")
    assert "the last backup of the site is" in user.shoal("m1", "status")

    # All that a worker can read with the repository's credentials.
    command = f"RESTIC_PASSWORD='correct horse' restic -r {user.repository} --no-lock --no-cache dump --tag shoal-site"
    done = lab.run("w1", "sh", "-c", f"{command} latest /state >{directory}/state")
    assert done.returncode == 0, done.stderr
    for plain in (b"PRIVATE KEY", SECRET.encode(), b"shop_db"):
        assert plain not in (directory / "state").read_bytes()
    return page, certificate


def rehearse(user, pebble, roots, page):
    """On one host, while the site runs."""
    lab = user.lab
    swarm.form(lab, members=["m3"])
    files, orders = user.files(), pebble.count("Added order")
    printed = user.shoal("m3", "site", "restore", *user.source, "--rehearsal", "--yes", status=1)
    assert "cannot restore volume cache of cache.1: it has no backup" in printed
    assert "the old swarm had autolock" in printed
    assert wait_served(lab, "m3", "shop.test", roots).body == page
    assert "cache" not in docker(lab, "m3", "volume", "ls", "-q").split(), "it has not started on an empty volume"

    docker(lab, "m3", "service", "update", "-d", "--label-add=shoal.http.host=shop.test,copy.test", "shop_web")
    assert "is a rehearsal" in user.shoal("m3", "volume", "backup", "shop_db", status=1)
    assert "is a rehearsal" in user.shoal("m3", "site", "backup", status=1)
    runs = set(tasks(lab, "m1", "tick"))
    until(lambda: len(set(tasks(lab, "m1", "tick")) - runs) > 1, what="two runs in the site itself")
    assert not tasks(lab, "m3", "tick")
    assert (user.files(), pebble.count("Added order")) == (files, orders)
    assert [node["Status"] for node in swarm.nodes(lab, "m1")] == ["Ready", "Ready"]
    assert get(lab, "m1", "shop.test", roots).status == 200
