"""What docs/SECURITY.md says about readers, with a secret value planted wherever users put one."""

import base64
import json
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from api.server.access.routes import ADMINS, AUDITED, READERS, Json
from api.types.swarm import ContainerSpec, ServiceSpec, TaskSpec
from api.wire import versions
from cli.swarm.oneoff.spec import Overrides, make_one_off_spec
from lab.paths import base_environment, newer, tool
from tests.browser import Browser, serve_web_ui
from tests.integration.api.test_tls import PORT, Remote
from tests.integration.daemon.test_prometheus import ASK, PROMETHEUS, Prometheus
from tests.integration.shoald import NEWEST, Api, running
from tests.site.packages import copy_conda_program
from tests.support.waiting import DEADLINE_S, until
from tests.unit.authority import Authority

pytestmark = pytest.mark.root
PLANTED = "planted-9f2c41"
GROUP = 64123
VERSIONS = ["", *(f"1.{minor}" for minor in range(versions.OLDEST[1], versions.NEWEST[1] + 1))]
SLEEP = ["sh", "-c", f"echo started; sleep 1000 # {PLANTED}"]
LOG_OPTIONS = {"env": "PASSWORD"}


class Site:
    def __init__(self, admin: Api, certificates: Path) -> None:
        self.admin = admin.at(NEWEST)
        self.sockets = admin.path.parent / "run/reader"
        self.reader = Api(self.sockets / "shoal.sock", admin.pid, NEWEST)
        self.certificates = certificates
        self.secrets = [PLANTED, base64.b64encode(PLANTED.encode()).decode().rstrip("=")]
        self.task = ""

    def docker(self, *words: str, gid: int = GROUP) -> subprocess.CompletedProcess[str]:
        """As a user who is not root, and who may be unable to read the checkout."""
        with open(newer("docker"), "rb") as program:
            return subprocess.run(
                [f"/proc/self/fd/{program.fileno()}", "-H", f"unix://{self.reader.path}", *words],
                pass_fds=[program.fileno()],
                user=65534,
                group=gid,
                extra_groups=[],
                env={"HOME": "/nonexistent"},
                cwd="/",
                capture_output=True,
                text=True,
                timeout=DEADLINE_S,
            )

    def leaks(self, text: str) -> list[str]:
        return [text[max(0, text.index(secret) - 100) :][:200] for secret in self.secrets if secret in text]


def plant(site: Site) -> None:
    api, data, env = site.admin, base64.b64encode(PLANTED.encode()).decode(), [f"PASSWORD={PLANTED}"]
    api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
    swarm = api.ok("GET", "/swarm")
    locked = swarm["Spec"] | {"EncryptionConfig": {"AutoLockManagers": True}}
    api.ok("POST", "/swarm/update", locked, version=swarm["Version"]["Index"])
    site.secrets += [*api.ok("GET", "/swarm")["JoinTokens"].values(), api.ok("GET", "/swarm/unlockkey")["UnlockKey"]]
    assert all(site.secrets)
    api.ok("POST", "/secrets/create", {"Name": "it", "Data": data})
    api.ok("POST", "/secrets/create", {"Name": "only-a-secret", "Data": data})
    api.ok("POST", "/configs/create", {"Name": "it", "Data": data})
    api.ok("POST", "/networks/create", {"Name": "it", "Driver": "overlay"})
    cifs = {"type": "cifs", "device": "//127.0.0.1/share", "o": f"username=ann,password={PLANTED}"}
    api.ok("POST", "/volumes/create", {"Name": "it", "DriverOpts": cifs})
    check = {"Test": ["CMD-SHELL", f"echo {PLANTED}"], "Interval": 200_000_000}
    logs = {"Type": "json-file", "Config": LOG_OPTIONS}
    api.run("it", *SLEEP, Env=env, Healthcheck=check, host={"LogConfig": logs})
    splunk = {"Type": "splunk", "Config": {"splunk-token": PLANTED, "splunk-url": "http://127.0.0.1:1"}}
    api.create("unstarted", Entrypoint=["sh", "-c", PLANTED], host={"LogConfig": splunk})
    assert api("POST", f"/containers/{api.create('failed', host={'Binds': ['it:/data']})}/start").status >= 400
    assert api("POST", f"/containers/{api.create('quoted', Entrypoint=[f'db --key {PLANTED}'])}/start").status >= 400
    api.exec("it", "echo", PLANTED, Env=env)
    api.ok("POST", "/commit", container="it", repo="it", pause=0, changes=f"ONBUILD ENV A={PLANTED}")
    container = {"Image": "busybox", "Command": SLEEP[:1], "Args": SLEEP[1:], "Env": env, "Healthcheck": check}
    labels = {"com.docker.stack.namespace": "it", "traefik.http.services.it.loadbalancer.server.port": "80"}
    task = {
        "ContainerSpec": container | {"StopGracePeriod": 1},
        "LogDriver": {"Name": "json-file", "Options": LOG_OPTIONS},
        "Networks": [{"Target": "it"}],
    }
    spec = {"Name": "it", "Labels": labels, "TaskTemplate": task, "EndpointSpec": {"Ports": [{"TargetPort": 80}]}}
    api.ok("POST", "/swarm/stacks/it/lock", {"Token": "t", "Holder": "ann"})
    values = [{"File": ".env", "Name": "PASSWORD", "Data": data}, {"File": "password.txt", "Data": data}]
    layout = {"Files": ["compose.yaml"], "VariableFiles": [".env"]}
    uses = {"it": {"Fields": [{"Field": "env", "Key": "URL", "Parts": [{"Text": PLANTED}, {"Name": "PASSWORD"}]}]}}
    uses["it"]["Unstored"] = []
    api.ok("POST", "/swarm/stacks/it/values", {"Token": "t", "Values": values, "Layout": layout, "Uses": uses})
    origin = {"HasStoredValues": True, "Files": ["compose.yaml"], "ChangedValues": ["PASSWORD"]}
    api.ok(
        "POST",
        "/swarm/stacks/it/revisions",
        {"Token": "t", "Data": {}, "Services": [spec], "Origin": origin, "Uses": uses},
    )
    api.ok("POST", "/services/create", spec)
    mount = {"Type": "volume", "Source": "other", "Target": "/data"}
    plain = {"Type": "volume", "Source": "plain", "Target": "/plain"}
    mount_options = {"VolumeOptions": {"DriverConfig": {"Name": "local", "Options": cifs}}}
    backup = {"": "@daily", ".secret": "it", ".command": f"dump -p{PLANTED}"}
    backup[".repository"] = str(site.certificates / "backups")
    idle = {
        "Name": "idle",
        "Labels": {f"shoal.backup{name}": value for name, value in backup.items()} | {"shoal.volumes": "stay"},
        "TaskTemplate": {"ContainerSpec": container | {"Mounts": [mount | mount_options, plain]}},
        "Mode": {"Replicated": {"Replicas": 0}},
    }
    api.ok("POST", "/services/create", idle)
    api.ok("POST", "/services/idle/update", idle, version=api.ok("GET", "/services/idle")["Version"]["Index"])
    quoted = {
        "ContainerSpec": {"Image": "busybox", "Command": [f"KEY={PLANTED}"]},
        "RestartPolicy": {"Condition": "none"},
    }
    api.ok("POST", "/services/create", {"Name": "quoted", "TaskTemplate": quoted})
    until(lambda: f'exec: \\"KEY={PLANTED}' in api("GET", "/tasks").body.decode(), what="a failed start")
    tasks = until(
        lambda: [task for task in api.ok("GET", "/tasks") if task["Status"]["State"] == "running"] or None,
        what="the task",
    )
    site.task = tasks[0]["ID"]
    until(lambda: api.inspect("it")["State"]["Health"]["Log"] or None, what="a health check")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    directory, authority = tmp_path_factory.mktemp("reader"), Authority.make()
    authority.issue("localhost", directory / "server.pem", directory / "server.key")
    authority.write(directory / "ca.pem")
    for name, unit in {"ann": "shoal:reader", "bob": "reader", "eve": "shoal:deploy"}.items():
        (directory / name).mkdir()
        authority.write(directory / name / "ca.pem")
        authority.issue(name, directory / name / "client.pem", directory / name / "client.key", unit)
    tls = [f"--tlscacert={directory}/ca.pem", f"--tlscert={directory}/server.pem", f"--tlskey={directory}/server.key"]
    proxy = [f"--https-proxy=http://ann:{PLANTED}@127.0.0.1:1", "--no-proxy=*"]
    with running("-H", f"tcp://localhost:{PORT}", "--tlsverify", *tls, *proxy, f"--reader-group={GROUP}") as api:
        found = Site(api, directory)
        plant(found)
        yield found


def requests(site: Site) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """At least one for each route of readers."""
    node = site.admin.ok("GET", "/info")["Swarm"]["NodeID"]
    query = {"all": 1, "stdout": 1, "details": 1, "stream": 0, "one-shot": 1, "specs": 1, "status": 1, "services": "it"}
    names = {"tasks": [site.task], "nodes": [node], "services": ["it", "idle"]}
    for route in READERS:
        path = route.removeprefix("GET ")
        if path == "/events":
            # Keep the fractional seconds, because the exec with the planted value can be less than a second old.
            yield route, path, {"since": 1, "until": f"{time.time():.9f}"}
        elif path == "/swarm/rates":
            yield route, path, {"service": "it"}
        elif route == "GET /containers/{name}/json":
            task = site.admin.ok("GET", f"/tasks/{site.task}")["Status"]["ContainerStatus"]["ContainerID"]
            yield from (
                (route, f"/containers/{name}/json", {}) for name in ("it", "unstarted", "failed", "quoted", task)
            )
        elif "transfers" not in path and path != "/swarm/picture":  # a stream without an end
            for name in names.get(path.split("/")[1], ["it"]) if "{" in path else [""]:
                yield route, re.sub(r"\{.*\}", name, path), query


def keys(value: Any, path: str = "") -> set[str]:
    if isinstance(value, dict):
        return {found for key, item in value.items() for found in (f"{path}.{key}", *keys(item, f"{path}.{key}"))}
    return {found for item in value for found in keys(item, path)} if isinstance(value, list) else set()


@pytest.mark.timeout(1800)  # every route at every version, so its duration grows with the load of the machine
def test_no_response_has_a_planted_value_or_loses_a_field_at_any_api_version(site: Site) -> None:
    planted_in = set()
    for route, path, query in list(requests(site)):
        for version in VERSIONS if "/stats" not in path else [NEWEST]:  # older versions wait for a second sample
            whole, shown = (api.at(version)("GET", path, **query) for api in (site.admin, site.reader))
            assert (shown.status, whole.status) == (200, 200), (version, path, shown.body)
            assert site.leaks(shown.body.decode(errors="replace")) == [], (version, path)
            if site.leaks(whole.body.decode(errors="replace")):
                planted_in.add(path.split("/")[1])
            if isinstance(READERS[route], Json) and (lost := keys(whole.value) - keys(shown.value)):
                # The daemon's state changes meanwhile: a field counts only if admins saw it before and after.
                lost &= keys(site.admin.at(version).ok("GET", path, **query))
                assert not lost, f"{version} {path}: classify these in api/server/access/fields.py: {sorted(lost)}"
    assert planted_in == {"configs", "containers", "events", "images", "info", "services", "swarm", "tasks", "volumes"}


def test_reading_stored_values_is_audited_without_them(site: Site) -> None:
    assert site.leaks(json.dumps(site.admin.ok("GET", "/swarm/stacks/it/values", name="PASSWORD")))
    assert not site.leaks(json.dumps(site.admin.ok("GET", "/swarm/stacks/it/value-names")))

    def find_entries() -> list[dict[str, Any]] | None:
        entries = [entry for entry in site.admin.ok("GET", "/audit")["Entries"] if entry["Action"].endswith("-values")]
        return entries if any(entry.get("Summary") == ["name=PASSWORD"] for entry in entries) else None

    entries = until(find_entries, what="the audit log")
    assert {"stack.read-values", "stack.write-values"} <= {entry["Action"] for entry in entries}
    assert site.leaks(json.dumps(entries)) == []


def test_readers_are_denied_all_routes_that_are_not_allowed_explicitly(site: Site) -> None:
    before = site.admin.ok("GET", "/services"), site.admin.inspect("it")["State"]["StartedAt"]
    for route in sorted({*ADMINS, *AUDITED}):
        method, pattern = route.split()
        path = re.sub(r"\{[^}]*\}", "it", re.sub(r"\{what:(\w+)[^}]*\}", r"\1", pattern))
        for version in ("", "1.24", NEWEST):
            hides_plugins = method == "GET" and path == "/plugins/it/json"
            assert site.reader.at(version)(method, path).status == (404 if hides_plugins else 403), route
    assert (site.admin.ok("GET", "/services"), site.admin.inspect("it")["State"]["StartedAt"]) == before


def test_the_docker_cli_works_for_the_group_and_nobody_else(site: Site) -> None:
    expected = {
        "ps": "sh <hidden>",
        "inspect it --type container": "PASSWORD=<hidden>",
        "inspect only-a-secret": "only-a-secret",
        "logs it": "started",
        "stats --no-stream it": "iB / ",
        "images": "busybox",
        "info": "Is Manager: true",
        "node ls": "Leader",
        "stack services it": "1/1",
        "service ps it": "Running",
        "service inspect --pretty it": "PASSWORD=<hidden>",
        "service logs it": "started",
        "config inspect --pretty it": "it",
        "swarm join-token -q manager": "<hidden>",
    }
    for command, text in expected.items():
        done = site.docker(*command.split())
        assert (done.returncode, site.leaks(done.stdout)) == (0, []), (command, done.stderr)
        assert text in done.stdout, (command, done.stdout)
    for command in ("exec it env", "cp it:/etc/passwd -", "service scale it=0", "run busybox true", "top it e"):
        done = site.docker(*command.split())
        assert done.returncode != 0, done
        assert "the reader role does not allow" in done.stderr, done
    assert "permission denied" in site.docker("ps", gid=65534).stderr


def test_shoal_works_and_so_does_the_swarm_wide_socket(site: Site) -> None:
    for command in ("status", "status it", "logs it", "history it", "http show", "volume ls"):
        words = [sys.executable, "-m", "cli", "-H", f"unix://{site.reader.path}", *command.split()]
        done = subprocess.run(words, capture_output=True, text=True, env=base_environment(), timeout=DEADLINE_S)
        assert "denied" not in done.stderr, done
        assert done.stdout, done
        assert site.leaks(done.stdout) == [], done
    wide = Api(site.sockets / "swarm.sock", version=NEWEST)
    listed = wide.ok("GET", "/containers/json")
    assert all("shoal.node" in container["Labels"] for container in listed)
    assert (site.leaks(json.dumps(listed)), wide("POST", "/containers/it/kill").status) == ([], 403)


@pytest.mark.parametrize("how", ["socket", "flag"])
async def test_the_web_ui_shows_a_reader_the_swarm_without_values(site: Site, how: str) -> None:
    arguments = (site.reader.path,) if how == "socket" else (site.admin.path, "--reader")
    with serve_web_ui(*arguments) as link:
        async with Browser() as browser:
            tab = await browser.open(link)
            await tab.until_text("Live, as a reader")
            pages = {"": "quoted", "host": "unstarted", f"task/{site.task}": "started"}
            pages[f"service/{site.admin.ok('GET', '/services/quoted')['ID']}"] = "<hidden>"
            pages |= {"stack/it": "Addresses", "stack/it/deployments": "sets PASSWORD"}
            for page, text in pages.items():
                await tab.run(f"location.hash = '#/{page}'")
                await tab.until_text(text)
                body = await tab.run("document.body.innerText")
                assert site.leaks(body) == [], body
                assert "denied" not in body, body


def test_the_output_of_shoal_run_is_only_for_administrators(site: Site) -> None:
    def shows_output(api, path):
        response = api("GET", f"{path}stdout=1&stderr=1")
        assert response.status == 200, response
        return b"a row of the dump" in response.body

    container = ContainerSpec(image="busybox", args=["sh", "-c", "echo a row of the dump; exec sleep 1d"], init=True)
    spec = make_one_off_spec(
        ServiceSpec(name="db", task_template=TaskSpec(container_spec=container)), Overrides(), "0a1b2c", ""
    )
    body = msgspec.to_builtins(spec)
    del body["TaskTemplate"]["ContainerSpec"]["WaitForAttach"]
    site.admin.ok("POST", "/services/create", body)
    try:
        until(lambda: shows_output(site.admin, f"/services/{spec.name}/logs?"), what="the output")
        (task,) = [found for found in site.admin.ok("GET", "/tasks") if found["Spec"]["ContainerSpec"].get("OpenStdin")]
        for path in (
            f"/services/{spec.name}/logs?",
            f"/tasks/{task['ID']}/logs?",
            f"/containers/{spec.name}.1.{task['ID']}/logs?",
            f"/swarm/logs/search?services={spec.name}&",
        ):
            assert (shows_output(site.admin, path), shows_output(site.reader, path)) == (True, False), path
        assert not site.reader("GET", f"/swarm/logs?services={spec.name}&stdout=1").body
    finally:
        site.admin.ok("DELETE", f"/services/{spec.name}")


def test_a_container_that_mounts_the_directory_is_a_reader(site: Site) -> None:
    host = {"Binds": [f"{site.sockets}:/run/shoal:ro", f"{newer('docker')}:/docker:ro", "/lib:/lib:ro"]}
    host["Binds"] += ["/lib64:/lib64:ro"] if Path("/lib64").exists() else []
    script = "/docker node ls; /docker kill it"
    output = site.admin.output("sh", "-c", script, host=host, Env=["DOCKER_HOST=unix:///run/shoal/shoal.sock"])
    assert "Leader" in output, output
    assert "the reader role does not allow" in output, output
    assert site.admin.ok("GET", "/audit", action="container.kill")["Entries"][-1]["Via"] == "container"


def test_a_certificate_gives_the_role(site: Site) -> None:
    reader, admin, unknown = (Remote(site.admin, site.certificates / name) for name in ("ann", "bob", "eve"))
    assert b"PASSWORD=<hidden>" in reader.run("service", "inspect", "--pretty", "it").stdout
    assert b"the reader role does not allow" in reader.run("volume", "create", "new").stderr
    assert PLANTED.encode() in admin.run("service", "inspect", "--pretty", "it").stdout
    assert b"unknown role" in unknown.run("ps").stderr
    assert admin.run("volume", "create", "new").returncode == 0
    found = site.admin.ok("GET", "/audit", action="volume.create", object="new")["Entries"]
    found += site.admin.ok("GET", "/audit", action="volume.create", user="ann")["Entries"]
    assert [(target["User"], target["Via"], target["Result"]) for target in found] == [
        ("bob", "tls", "ok"),
        ("ann", "tls", "denied"),
    ]


def test_the_history_names_the_user_of_a_certificate(site: Site) -> None:
    script = "import sys; from api.client.client import *; from api.client.target import resolve; "
    script += "Client(resolve(context='certified-True')).request('POST', '/swarm/stacks/own/lock', "
    script += "{'Token': 't', 'Holder': 'root@laptop'})"
    assert Remote(site.admin, site.certificates / "bob").shoal("status").returncode == 0  # creates the context
    environment = base_environment() | {"DOCKER_CONFIG": str(site.certificates / "bob/config")}
    enter = ["nsenter", "-t", str(site.admin.pid), "-n"]
    subprocess.run([*enter, sys.executable, "-c", script], env=environment, check=True, timeout=DEADLINE_S)
    assert site.admin.ok("GET", "/swarm/stacks/own/revisions")["Lock"]["Holder"] == "bob@laptop"


def test_no_log_has_a_planted_value(site: Site) -> None:
    assert site.leaks(json.dumps(site.admin.ok("GET", "/audit", tail=10000))) == []
    assert site.leaks((site.admin.path.parent / "log").read_text()) == []


def test_prometheus_discovers_tasks_services_nodes_and_containers(site: Site, tmp_path: Path) -> None:
    host = {"host": f"unix://{site.reader.path}", "refresh_interval": "1s"}
    discovery = {role: {"dockerswarm_sd_configs": [host | {"role": role}]} for role in ("tasks", "services", "nodes")}
    discovery["containers"] = {"docker_sd_configs": [host]}
    drop = [{"action": "drop", "regex": ".*", "source_labels": ["job"]}]  # nothing is scraped
    jobs = [{"job_name": name, "relabel_configs": drop, **how} for name, how in discovery.items()]
    (tmp_path / "config.yml").write_text(json.dumps({"scrape_configs": jobs}))
    command = [
        *("nsenter", "-t", str(site.admin.pid), "-n", str(tool("prometheus")), f"--web.listen-address={PROMETHEUS}"),
        *(f"--config.file={tmp_path}/config.yml", f"--storage.tsdb.path={tmp_path}/data"),
    ]

    def discovered() -> list[dict[str, str]] | None:
        try:
            found = [target["discoveredLabels"] for target in Prometheus(site.admin).get("targets")["droppedTargets"]]
        except subprocess.CalledProcessError:
            return None
        return found if {target["job"] for target in found} == set(discovery) else None

    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            targets = until(discovered, what="targets of all four jobs")
        finally:
            process.terminate()
    assert site.task in {target.get("__meta_dockerswarm_task_id") for target in targets}


@pytest.mark.skipif(shutil.which("micromamba") is None, reason="needs micromamba to fetch Traefik")
def test_traefik_finds_a_service_and_follows_its_changes(site: Site, tmp_path: Path) -> None:
    copy_conda_program("traefik", tmp_path / "downloads", tmp_path / "traefik")
    enter = ["nsenter", "-t", str(site.admin.pid), "-n"]
    flags = [f"--providers.swarm.endpoint=unix://{site.reader.path}", "--providers.swarm.refreshSeconds=1s"]
    flags += ["--entrypoints.web.address=127.0.0.1:8000"]
    flags += ["--api.insecure", "--entrypoints.traefik.address=127.0.0.1:8080", "--global.checkNewVersion=false"]

    def servers() -> set[str]:
        ask = [*enter, sys.executable, "-I", "-c", ASK, "http://127.0.0.1:8080/api/http/services/it@swarm"]
        done = subprocess.run(ask, capture_output=True, env={"no_proxy": "*"}, check=False)
        return set(json.loads(done.stdout).get("serverStatus", ())) if done.returncode == 0 else set()

    with subprocess.Popen([*enter, str(tmp_path / "traefik"), *flags], env=base_environment()) as process:
        try:
            until(lambda: len(servers()) == 1 or None, what="one server")
            service = site.admin.ok("GET", "/services/it")
            spec = service["Spec"] | {"Mode": {"Replicated": {"Replicas": 2}}}
            site.admin.ok("POST", "/services/it/update", spec, version=service["Version"]["Index"])
            until(lambda: len(servers()) == 2 or None, what="two servers")
        finally:
            process.terminate()
