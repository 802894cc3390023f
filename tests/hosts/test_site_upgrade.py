"""A whole site of the last release's package is upgraded under load with the changelog's steps, and can go back."""

import contextlib
import json
import shutil
import subprocess

import pytest

from daemon import VERSION
from lab.paths import TOOLS
from tests import releases
from tests.hosts.rented import RentedSite
from tests.hosts.site import ADDRESSES, LONG_S, SITE
from tests.site import images, results
from tests.site.client import Client
from tests.site.deployment import STACK
from tests.support.laptop import SHOAL
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]

PASSWORD = "stored-password"
COMPOSE = """
services:
  app:
    build: app
    command: [gunicorn, --bind=:8000, --threads=32, --worker-tmp-dir=/dev/shm, --chdir=/, "app:application"]
    environment: {VERSION: "${VERSION}"}
    configs: [{source: app, target: /app.py}]
    secrets: [password]
    ports: ["8080:8000"]
    depends_on: [db]
    healthcheck: {test: "wget -qO- 127.0.0.1:8000/health", interval: 2s, timeout: 30s, start_period: 120s}
    deploy:
      replicas: 3
      labels: {shoal.http.host: shop.test, shoal.http.port: "8000", shoal.http.tls: internal}
  db:
    build: postgres
    command: [sh, /postgres.sh]
    user: site
    configs: [{source: postgres, target: /postgres.sh}]
    secrets: [password]
    volumes: ["data:/data"]
    healthcheck: {test: "pg_isready --host=127.0.0.1", interval: 2s, timeout: 30s, start_period: 120s}
    deploy: {labels: {shoal.backup: "@daily"}}
  files:
    image: busybox
    init: true
    command: sleep 1d
    volumes: ["uploads:/uploads"]
volumes: {data: {}, uploads: {}}
secrets: {password: {file: password.txt}}
configs:
  app: {file: app.py}
  postgres: {file: postgres.sh}
"""
FILES = """
  files:
    image: busybox
    init: true
    command: httpd -f -h /etc
    ports: ["8080:80"]
    volumes: ["uploads:/uploads"]
volumes: {uploads: {}}
"""
DOCKER = "docker -H unix:///run/shoal/shoal.sock"
CONTAINERS = f"{DOCKER} ps -q | xargs -r {DOCKER} inspect --format '{{{{.Name}}}} {{{{.Id}}}} {{{{.State.StartedAt}}}}'"
RUN_OLD = """run -d --name old --health-cmd true --health-interval 1s busybox sh -c '
trap "echo stopped; exit 7" TERM; echo started; while :; do sleep 1; done'"""
CHECKS = "inspect --format '{{json .State.Health.Log}}' old"
HIDE_PYTHON = "mount --bind /dev/null /usr/bin/python3; mount -t tmpfs none /usr/lib/python3.13"
IN_DAEMON = "nsenter -m -t $(systemctl show -P MainPID shoald)"
REGISTRY = "10.0.0.100:5000"


def write_project(directory):
    """Returns the files that only the swarm should keep."""
    images.build_missing(("app", "postgres"))
    for name in ("app", "postgres"):
        (directory / name).mkdir(parents=True)
        shutil.copy(images.cached_image(name) / "layer.tar.gz", directory / name)
        (directory / name / "Dockerfile").write_text(f"FROM scratch\nADD layer.tar.gz /\nENV PATH={images.PATH}\n")
    for name in ("app.py", "postgres.sh"):
        shutil.copy(STACK / name, directory)
    (directory / "compose.yaml").write_text(COMPOSE)
    private = {directory / ".env": "VERSION=1\n", directory / "password.txt": PASSWORD}
    for path, text in private.items():
        path.write_text(text)
    return list(private)


def prepare_repository(laptop):
    """Returns the options of `shoal site set` for a directory on the host c."""
    host_key = laptop.run("ssh-keygen", "-F", ADDRESSES["c"], "-f", "known").splitlines()[1]
    credentials = f"RESTIC_PASSWORD=secret\nSSH_KNOWN_HOSTS={host_key}\n{(laptop.directory / 'key').read_text()}"
    (laptop.directory / "backup.env").write_text(credentials)
    repository = f"sftp:ann@{ADDRESSES['c']}:/home/ann/backups"
    return "--repository", repository, "--credentials=backup.env", "--key-file=site.key", "--yes"


def list_containers(site):
    return {line for name in ADDRESSES for line in site.shell(name, CONTAINERS).splitlines()}


@contextlib.contextmanager
def writing_rows(site):
    """Through the published port of each host. Yields the clients."""
    clients = [
        Client(site.network, address, port=8080, first_row=number * 10**6)
        for number, address in enumerate(ADDRESSES.values())
    ]
    with contextlib.ExitStack() as stack:
        for client in clients:
            client.start()
            stack.callback(client.stop)
        yield clients


class Clients:
    """`shoal` of the last release and of this one, on a laptop."""

    def __init__(self, laptop, tree):
        tree.mkdir()
        self._laptop, self._old = laptop, releases.unpack(releases.RELEASES[0], tree)

    def old(self, *words):
        print(text := self._laptop.run(*self._old, *words, timeout_s=LONG_S))
        return text

    def new(self, *words):
        print(text := self._laptop.shoal(*words, timeout_s=LONG_S))
        return text


@pytest.fixture
def site(tmp_path):
    with contextlib.ExitStack() as stack:
        yield RentedSite(stack, tmp_path)


@contextlib.contextmanager
def private_registry(site):
    """On the laptop, with a certificate that the stores of the hosts a and b trust."""
    laptop = site.laptop
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", "registry.key")
    names = ("-subj", "/CN=registry", "-addext", f"subjectAltName=IP:{REGISTRY.partition(':')[0]}")
    laptop.run("openssl", "req", "-x509", *key, *names, "-out", "registry.crt")
    for name in "ab":
        certificate = (laptop.directory / "registry.crt").read_text()
        site.machines[name].write("/usr/local/share/ca-certificates/registry.crt", certificate)
        site.shell(name, "update-ca-certificates")
    settings = {
        "version": "0.1",
        "storage": {"inmemory": {}},
        "http": {"addr": REGISTRY, "tls": {"certificate": "registry.crt", "key": "registry.key"}},
    }
    (laptop.directory / "registry.yml").write_text(json.dumps(settings))
    command = laptop.command([TOOLS / "bin/docker-registry", "serve", "registry.yml"])
    with subprocess.Popen(
        command, cwd=laptop.directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as server:
        try:
            yield
        finally:
            server.kill()


def check_old_containers(site):
    """Their monitors run on the host's Python, with the code of the last release."""

    def docker(arguments):
        return site.shell("a", f"{DOCKER} {arguments}").strip()

    def count_checks_since(time):
        return sum(check["Start"] > time and not check["ExitCode"] for check in json.loads(docker(CHECKS)))

    now = site.shell("a", "date -u +%FT%T").strip()
    until(lambda: count_checks_since(now) > 1, what="health checks")
    docker("exec old sh -c 'echo later >/proc/1/fd/1'")
    docker("stop old")
    assert docker("logs old").split() == ["started", "later", "stopped"]
    assert docker("inspect --format '{{.State.ExitCode}}' old") == "7"


def test_an_upgrade_fails_no_request_and_restarts_no_task(package, old_package, site, tmp_path):
    laptop = site.laptop
    clients = Clients(laptop, tmp_path / "release")
    old, new = clients.old, clients.new
    file = ("-f", "shop/compose.yaml")

    def read(*words):
        return laptop.run("sh", "-c", '"$@" 2>/dev/null', "-", SHOAL, *words).strip()

    for name, address in ADDRESSES.items():
        old("node", "add", f"ann@{address}", "--manager", "--package", str(old_package), "--yes")
        site.shell(name, "ufw allow 8080/tcp")
    old("site", "set", *prepare_repository(laptop))
    private = write_project(laptop.directory / "shop")
    old("env", "import", *file)
    for path in private:
        path.unlink()
    old("deploy", *file)
    old("exec", "shop_files", "--", "sh", "-c", "echo photo >/uploads/first")
    old("volume", "backup", "shop_db")
    site.shell("a", f"{DOCKER} {RUN_OLD}")
    until(lambda: {site.get(name) for name in ADDRESSES} == {"200"}, what="the route")
    before = list_containers(site)
    assert len(before) == 6

    with private_registry(site), writing_rows(site) as writers, site.without_failed_requests(*ADDRESSES):
        assert "upgraded 3 of 3" in site.node("upgrade", "--package", str(package))
        versions = laptop.run("docker", "node", "ls", "--format={{.EngineVersion}}").split()
        assert [version.partition("+")[0] for version in versions] == [VERSION] * 3
        assert "not open" not in new("deploy", *file)
        old("deploy", *file)

        # From here on, neither the daemon nor `shoal node` can use the host's Python.
        # A new daemon may join the mount namespace of the last one.
        site.shell("a", f"{IN_DAEMON} sh -ec '{HIDE_PYTHON}'; {HIDE_PYTHON}; systemctl restart shoald")
        site.shell("a", f"! {IN_DAEMON} /usr/bin/python3 -V")
        site.node("upgrade", "--package", str(package))
        image = f"{REGISTRY}/private"
        site.shell("b", f"{DOCKER} tag busybox {image}; {DOCKER} push {image}")
        site.shell("a", f"{DOCKER} pull {image}; {DOCKER} run --rm {image} true")
        assert "certificate" in site.shell("c", f"! {DOCKER} pull {image} 2>&1")
        new("site", "backup")
        new("status")
    assert list_containers(site) == before
    check_old_containers(site)

    requests = [request for writer in writers for request in writer.completed()]
    query = ("psql", "--host=/tmp", "--dbname=postgres", "-At", "--command=SELECT id FROM entries")
    rows = read("exec", "shop_db", "--", *query).split()
    print(f"{len(requests)} rows were sent, and {len(rows)} are stored")
    assert requests
    assert [request for request in requests if request.error] == []
    assert results.row_problems(requests, map(int, rows)) == []

    assert read("env", "get", "--stack=shop", "VERSION") == "1"
    assert read("exec", "shop_db", "--", "cat", "/run/secrets/password") == PASSWORD

    # The last release has backed up the database before it had a row.
    read("exec", "shop_files", "--", "rm", "/uploads/first")
    new("volume", "restore", "shop_files", "--replace", "--yes")
    assert read("exec", "shop_files", "--", "cat", "/uploads/first") == "photo"
    snapshots = json.loads(read("volume", "backups", "shop_db", "--json"))
    oldest = min(snapshots, key=lambda snapshot: snapshot["Time"])
    new("volume", "restore", "shop_db", "--snapshot", oldest["ID"], "--replace", "--yes")
    assert read("exec", "shop_db", "--", *query) == ""


def test_the_guide_leads_back_to_the_last_release(package, old_package, site, tmp_path):
    """The steps of "Go back" in docs/guides/upgrading.md, for hosts that this release has set up."""
    laptop = site.laptop
    clients = Clients(laptop, tmp_path / "release")
    old, new = clients.old, clients.new

    def count_downgraded_nodes():
        nodes = laptop.run("sh", "-c", "docker node ls --format='{{.Status}} {{.EngineVersion}}' || true")
        return nodes.count(f"Ready {releases.RELEASES[0].version}")

    for address in ADDRESSES.values():
        site.node("add", f"ann@{address}", "--manager", "--package", str(package))
    new("site", "set", *prepare_repository(laptop))
    (laptop.directory / "compose.yaml").write_text(SITE + FILES)
    new("deploy", "shop")
    new("exec", "shop_files", "--", "sh", "-c", "echo photo >/uploads/first")
    new("site", "backup")
    until(lambda: {site.get(name) for name in ADDRESSES} == {"200"}, what="the route")

    before = list_containers(site)
    with site.without_failed_requests(*ADDRESSES):
        for count, (name, address) in enumerate(ADDRESSES.items(), 1):
            copy = f'ssh ann@{address} "sudo tee /var/local/shoal.deb >/dev/null" <"$0"'
            laptop.run("sh", "-c", copy, str(old_package))
            site.shell(name, "apt-get install -y --allow-downgrades /var/local/shoal.deb")
            until(lambda count=count: count_downgraded_nodes() == count, what=f"the last release on {name}")
    assert list_containers(site) == before

    old("deploy", "shop")
    old("exec", "shop_files", "--", "rm", "/uploads/first")
    old("volume", "restore", "shop_files", "--replace", "--yes")
    assert "photo" in old("exec", "shop_files", "--", "cat", "/uploads/first")
    old("volume", "backup", "shop_files")
    old("site", "backup")
