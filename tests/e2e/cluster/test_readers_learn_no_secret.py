"""A marker in every field that can hold a password, a failure of each operation that uses the field, and a search for
the marker in all that readers, alert receivers and the audit log get."""

import base64
import itertools
import json
import re
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest

from api.client.client import Client
from api.client.target import Target
from api.server.access.routes import READERS
from lab.paths import VENV_BIN
from tests.e2e.client import Docker
from tests.e2e.cluster.test_alerts import Drill, drill_on
from tests.e2e.services import spec
from tests.support.waiting import until

PART = re.compile(r"zqzqz\d+qzqzq")
"""Long enough that no random ID contains it."""
_numbers = itertools.count()
HOSTS = ("m1", "w1")
ON_WORKER = {"Placement": {"Constraints": ["node.hostname==w1"]}}
CLOSED = "127.0.0.1:1"


def marker(*separators: str) -> str:
    """Its parts are found one by one, so a mask that stops at a separator fails."""
    return "".join(f"zqzqz{next(_numbers)}qzqzq{separator}" for separator in (*separators, ""))


def text() -> str:
    return marker(": ", "; ", ", ", " ", '"', "=", "%", "@", "/")


def volume(name: str, **options: str) -> dict:
    driver = {"DriverConfig": {"Name": "local", "Options": options}}
    return {"Mounts": [{"Type": "volume", "Source": f"share-{name}", "Target": "/data", "VolumeOptions": driver}]}


def failing_tasks(drill: Drill) -> dict[str, dict]:
    """By name, the arguments of `spec` for a task that fails where it uses the field."""
    share = {"type": "cifs", "device": "//127.0.0.1/share"}
    file = {"Name": "/file", "UID": "0", "GID": "0", "Mode": 0o444}
    template, golang = f'{{{{ nosuch "{marker(": ", " ")}" }}}}', {"Name": "golang"}
    config = {"File": file, "ConfigName": "t", "ConfigID": stored(drill, "config", "t", template, Templating=golang)}
    secret = {"File": file, "SecretName": "t", "SecretID": stored(drill, "secret", "t", template, Templating=golang)}
    check = {"Test": ["CMD-SHELL", f"echo '{text()}'; false"], "Interval": 200_000_000, "Retries": 1}
    splunk = {"splunk-url": f"http://{CLOSED}", "splunk-token": marker("-")}
    containers = {
        "env": {"Env": [f"A={text()}"], "Args": ["false"]},
        "args": {"Args": ["false", text()]},
        "command": {"Command": [f"server {text()}"]},
        "assignment": {"Command": [f"KEY={text()}"]},
        "health": {"Healthcheck": check},
        "cifs-password": volume("a", **share, o=f"username=u,password={marker(',,', ' ', ': ')}"),
        "cifs-user": volume("b", **share, o=f"username=u%{marker(',,')}"),
        "mount-option": volume("c", **share, o=f"key={marker(' ')}"),
        "device": volume("d", type="cifs", device=f"//u:{marker()}@127.0.0.1/{marker()}"),
        "config": {"Configs": [config]},
        "secret": {"Secrets": [secret]},
    }
    drivers = {
        "splunk": {"Name": "splunk", "Options": splunk},
        "syslog": {"Name": "syslog", "Options": {"syslog-address": f"unix:///{marker('/')}"}},
    }
    return {name: {"container": container} for name, container in containers.items()} | {
        name: {"task": {"LogDriver": driver}} for name, driver in drivers.items()
    }


def admin(drill: Drill, method: str, path: str, body: object = None, host: str = "m1"):
    return Docker(drill.lab.socket(host)).http(method, path, body)


def created(drill: Drill, kind: str, body: dict) -> str:
    response = admin(drill, "POST", f"/{kind}s/create", body)
    assert response.status == 201, response.body
    return response.value["ID"]


def stored(drill: Drill, kind: str, name: str, data: str, **more: object) -> str:
    return created(drill, kind, {"Name": name, "Data": base64.b64encode(data.encode()).decode(), **more})


def plant_jobs(drill: Drill) -> set[str]:
    """A failed job is a fault at once, so each field reaches an alert."""
    tasks = failing_tasks(drill)
    for name, parts in tasks.items():
        task = parts.get("task", {}) | ON_WORKER | {"RestartPolicy": {"Condition": "none"}}
        job = spec(name, container=parts.get("container", {}), task=task, Mode={"ReplicatedJob": {}})
        created(drill, "service", job)
    return set(tasks)


def plant_services(drill: Drill) -> set[str]:
    """Failures that the managers quote in other texts: a rollback, and backups."""
    logs = {"LogDriver": {"Name": "json-file", "Options": {"env": "A", "tag": "{{.Command}}"}}}
    talker = spec("talker", "sh", "-c", f"echo hi; sleep 1d # {marker()}", task=ON_WORKER | logs)
    talker["TaskTemplate"]["ContainerSpec"]["Env"] = [f"A={marker()}"]
    created(drill, "service", talker)
    stored(drill, "secret", "key", f"RESTIC_PASSWORD={marker()}\n")
    backup = {"shoal.volumes": "stay", "shoal.backup": "@daily", "shoal.backup.secret": "key"}
    backup["shoal.backup.repository"] = "/var/lib/backups"
    backup["shoal.backup.command"] = f"ls {marker(' ')}"
    mounts = {"Mounts": [{"Type": "volume", "Source": "db", "Target": "/data"}]}
    drill.sh("w1", "mkdir -p /var/lib/backups")
    created(drill, "service", spec("db", container=mounts, task=ON_WORKER, Labels=backup))
    created(drill, "service", spec("web", task=ON_WORKER, UpdateConfig={"FailureAction": "rollback"}))
    drill.wait_running("talker", "db", "web")
    drill.update("web", f"--entrypoint='server {marker(': ', ' ')}'")
    assert drill.lab.run("m1", str(VENV_BIN / "shoal"), "volume", "backup", "db").returncode != 0
    return {"db", "web"}


@pytest.fixture(scope="module")
def drill() -> Iterator[Drill]:
    with drill_on("readers", managers=1) as found:
        assert admin(found, "POST", "/swarm/alerts/settings", {"DelaySeconds": 1}).status == 204
        names = plant_services(found) | plant_jobs(found)

        def all_sent() -> bool:
            return names <= {problem.get("Name") for problem in found.sent_problems("firing")}

        until(all_sent, timeout_s=180, what="an alert for each field", interval_s=1)
        yield found


def reader(drill: Drill, host: str, name: str = "swarm.sock") -> Docker:
    return Docker(drill.lab.socket(host).parent / "reader" / name)


def paths(drill: Drill) -> Iterator[str]:
    """Each route of readers, for each object that it can name."""
    lists = {
        kind: admin(drill, "GET", f"/{kind}").value for kind in ("configs", "secrets", "services", "tasks", "nodes")
    }
    names = {kind: [item["ID"] for item in items] for kind, items in lists.items()}
    names["containers"] = [item["Id"] for item in admin(drill, "GET", "/containers/json?all=1", host="w1").value]
    names["volumes"] = [item["Name"] for item in admin(drill, "GET", "/volumes", host="w1").value["Volumes"]]
    query = f"all=1&stdout=1&stderr=1&details=1&stream=0&one-shot=1&specs=1&status=1&since=1&until={time.time():.0f}"
    for route in READERS:
        method, path = route.split()
        if method == "GET" and path != "/swarm/picture":
            for name in names.get(path.split("/")[1], ["x"]) if "{" in path else [""]:
                yield f"/v1.44{re.sub(r'{.*}', name, path)}?{query}"


def excerpts(body: str) -> list[str]:
    return [body[max(found.start() - 120, 0) : found.end() + 20] for found in PART.finditer(body)][:3]


def test_no_response_to_a_reader_on_any_node_has_a_secret(drill: Drill) -> None:
    known_to_admins = set()
    for host, path in itertools.product(HOSTS, list(paths(drill))):
        assert excerpts(reader(drill, host).http("GET", path).body.decode(errors="replace")) == [], (host, path)
        whole = Docker(drill.lab.socket(host).parent / "swarm.sock").http("GET", path)
        if PART.search(whole.body.decode(errors="replace")):
            known_to_admins.add((host, re.sub(r"/v1.44|/\w{25,}|\?.*", "", path)))
    quoting = {"/tasks", "/containers/logs", "/swarm/status", "/swarm/troubles", "/swarm/timeline", "/swarm/volumes"}
    assert {("m1", path) for path in quoting} <= known_to_admins


def test_no_line_of_the_web_uis_feed_has_a_secret(drill: Drill) -> None:
    def picture(path: Path) -> str:
        with Client(Target(f"unix://{path}")) as client:
            received = b""
            for piece in client.stream("/swarm/picture"):
                received += piece
                if b'"Troubles"' in received and received.endswith(b"\n"):
                    break
            return received.decode()

    shown = picture(drill.lab.socket("m1").parent / "reader/shoal.sock")
    assert excerpts(shown) == []
    assert "failed to mount local volume" in shown
    assert excerpts(picture(drill.lab.socket("m1")))


def test_no_alert_and_no_audit_entry_has_a_secret(drill: Drill) -> None:
    assert excerpts(drill.sh("registry", "cat /run/alerts.jsonl")) == []
    assert excerpts(drill.sh("m1", "cat /var/lib/shoal/audit/*")) == []


def test_alerts_keep_their_failure_reasons(drill: Drill) -> None:
    reasons = {problem.get("Name"): problem.get("Why", "") for problem in drill.sent_problems("firing")}
    assert reasons["env"] == "task: non-zero exit (1)"
    assert reasons["health"].endswith("unhealthy container")
    assert "failed to mount local volume: <hidden> (" in reasons["cifs-user"]
    assert "executable file not found" in reasons["web"]
    assert "the backup command exited with code 1" in reasons["db"]


def test_a_reader_cannot_confirm_a_guessed_secret_with_a_filter(drill: Drill) -> None:
    command = admin(drill, "GET", "/services/db").value["Spec"]["Labels"]["shoal.backup.command"]
    path = "/services?filters=" + quote(json.dumps({"label": [f"shoal.backup.command={command}"]}))
    assert (len(admin(drill, "GET", path).value), reader(drill, "m1").http("GET", path).value) == (1, [])
    container = admin(drill, "GET", "/containers/json", host="w1").value[0]["Id"]
    Docker(drill.lab.socket("w1")).ok("exec", container, "true", guess := marker())
    wanted = quote(json.dumps({"event": [f"exec_start: true {guess}"]}))
    path = f"/events?since=1&until={time.time():.6f}&filters={wanted}"
    assert guess.encode() in admin(drill, "GET", path, host="w1").body
    assert reader(drill, "w1").http("GET", path).body == b""
