"""The audit log of a swarm whose requests are forwarded, and whose leader dies."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from lab import swarm as swarms
from lab.lab import Lab, running
from lab.paths import VENV_BIN, newer
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm, spec
from tests.support.deploy import INSTALL_COMPOSE
from tests.support.waiting import DEADLINE_S, until

PLANTED = "planted-77d0e3"
ANN, BOB = 64001, 64002
UI = "127.0.0.1:9400"
STACK = "services: {web: {image: busybox, command: sleep 1d, deploy: {replicas: 0}}}"
BROWSER = """
import json, sys, urllib.request as u
address, key, stack = sys.argv[1:]
opener = u.build_opener(u.ProxyHandler({}), u.HTTPCookieProcessor())
head = {"X-Shoal-Page": "1", "Content-Type": "application/json"}
for path, body in (
    ("session", {"Key": key}), ("api/configs/create", {"Name": "page", "Data": "eA=="}),
    ("stacks/page/deploy", {"File": stack}), ("stacks/page/remove", {}),
):
    opener.open(u.Request(address + path, json.dumps(body).encode(), head), timeout=120).read()
"""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    flags = ["--group", str(ANN), "--reader-group", str(BOB), "--ui", UI]
    with running(f"{RUN}-audit", managers=3, workers=0, daemon_args=flags) as found:
        swarms.form(found)
        task = {"Placement": {"Constraints": ["node.hostname==m3"]}}
        Swarm(found).create(spec("shop_web", task=task, container={"Env": [f"PASSWORD={PLANTED}"]}))
        Swarm(found).running("shop_web")
        yield found


def docker(lab: Lab, host: str, uid: int, *words: str, socket: str = "swarm.sock") -> subprocess.CompletedProcess[str]:
    """As an unprivileged user, who may be unable to read the checkout."""
    program = os.open(newer("docker"), os.O_RDONLY)
    become = ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups", f"/proc/self/fd/{program}"]
    command = lab.command(
        host,
        [
            "env",
            "-uDOCKER_API_VERSION",
            "HOME=/",
            "DOCKER_CONFIG=/x",
            *become,
            "-H",
            f"unix:///run/shoal/{socket}",
            *words,
        ],
    )
    try:
        return subprocess.run(command, pass_fds=[program], capture_output=True, text=True, timeout=DEADLINE_S)
    finally:
        os.close(program)


def shoal(lab: Lab, host: str, *words: str) -> subprocess.CompletedProcess[str]:
    return lab.run(host, str(VENV_BIN / "shoal"), "audit", *words)


def entries(lab: Lab, host: str, *words: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in shoal(lab, host, "--json", *words).stdout.splitlines()]


def files(lab: Lab, host: str) -> str:
    return lab.run(host, "sh", "-c", "cat /var/lib/shoal/audit/*").stdout


def test_the_identity_survives_forwarding_to_the_leader_and_to_another_node(lab: Lab) -> None:
    task = Swarm(lab).running("shop_web")[0]
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    for words in (
        ["exec", f"-eA={PLANTED}", container, "echo", PLANTED],
        ["cp", f"{container}:/etc/hostname", "-"],
        ["service", "update", "-d", f"--env-add=TOKEN={PLANTED}", "shop_web"],
    ):
        done = docker(lab, "m2", ANN, *words)
        assert done.returncode == 0, done.stderr
    found = entries(lab, "m1", "--user", str(ANN))
    assert [(entry["Action"], entry["Node"], entry.get("ForwardedTo"), entry["Result"]) for entry in found] == [
        ("container.exec", "m2", "m3", "ok"),
        ("exec.start", "m2", "m3", "ok"),
        ("container.copy-from", "m2", "m3", "ok"),
        ("service.update", "m2", None, "ok"),
    ]
    assert found[0]["Object"].startswith("shop_web.1.")
    assert found[0]["Summary"] == ["Cmd=echo <hidden>", *found[1]["Summary"]]
    assert (found[2]["Summary"], found[3]["Summary"][0]) == (["path=/etc/hostname"], "Env.TOKEN: added")
    until(lambda: all(entry["ID"] in files(lab, "m3") for entry in found), what="the copies on m3")


def test_a_reader_is_denied_and_sees_no_values_of_other_nodes(lab: Lab) -> None:
    container = Swarm(lab).running("shop_web")[0]["Status"]["ContainerStatus"]["ContainerID"]
    shown = docker(lab, "m2", BOB, "container", "inspect", container, socket="reader/swarm.sock").stdout
    assert "PASSWORD=<hidden>" in shown
    assert PLANTED not in shown
    assert docker(lab, "m2", BOB, "service", "rm", "shop_web", socket="reader/shoal.sock").returncode == 1
    (denied,) = entries(lab, "m3", "--result=denied")
    assert [denied[key] for key in ("User", "Role", "Action", "Object")] == [
        *(str(BOB), "reader", "service.remove", "shop_web")
    ]


def test_entries_name_their_object_and_the_changes(lab: Lab) -> None:
    def run(*words: str) -> str:
        done = docker(lab, "m2", 0, *words)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    network = run("network", "create", "-doverlay", "back")
    service = run("service", "create", "-d", "--name=short", "--replicas=0", "--network=back", "busybox")
    current = Swarm(lab).get("/services/short")
    current["Spec"]["TaskTemplate"]["Networks"] = [{"Target": "back"}]
    current["Spec"]["Labels"] = {"a": "b"}
    Swarm(lab).call("POST", f"/services/short/update?version={current['Version']['Index']}", current["Spec"])
    run("service", "rollback", "-d", "short")
    run("service", "rm", service[:12])
    run("network", "rm", network[:12])
    run("node", "update", "--label-add=zone=a", "m3")
    assert [
        (entry["Action"], entry["ObjectID"], entry.get("Summary")) for entry in entries(lab, "m1", "short")[1:]
    ] == [
        ("service.update", service, ["Labels.a: added"]),
        ("service.update", service, ["rollback=previous", "Labels.a: removed"]),
        ("service.remove", service, None),
    ]
    assert entries(lab, "m1", "back")[-1]["Action"] == "network.remove"
    assert entries(lab, "m1", "m3")[-1]["Summary"] == ["Labels.zone: none -> a"]


def test_creations_settings_tokens_and_backups_are_recorded(lab: Lab) -> None:
    def summary(action: str, *words: str) -> list[str]:
        if words[0] == "shoal":
            done = lab.run("m1", str(VENV_BIN / "shoal"), *words[1:])
        else:
            done = docker(lab, "m1", ANN, *words)
        assert done.returncode == 0, done.stderr
        return entries(lab, "m1", f"--action={action}")[-1].get("Summary", [])

    bind = "--mount=type=bind,src=/etc,dst=/host"
    many = [f"-eV{number}={PLANTED}" for number in range(50)]
    options = ["-d", "--name=risky", "--replicas=0", "--cap-add=ALL", f"--label=api.key={PLANTED}", bind]
    created = summary("service.create", "service", "create", *options, *many, "busybox")
    assert {"Mounts./host: none -> bind /etc", 'CapabilityAdd: none -> ["ALL"]'} <= set(created)
    assert "Mount=bind:/etc:/host" in summary("container.create", "create", "--name=plain", bind, "busybox")
    updated = summary("container.update", "update", "--cpu-shares=512", "--restart=always", "plain")
    assert updated == ["CpuShares=512", "RestartPolicy=always"]
    assert summary("swarm.update", "swarm", "update", "--task-history-limit=7") == [
        "Orchestration.TaskHistoryRetentionLimit: 5 -> 7"
    ]
    settings = summary("http.update", "shoal", "http", "set", "--access-log=off", "--trusted-proxy=0.0.0.0/0")
    assert settings == ["TrustedProxies=0.0.0.0/0", "AccessLog=False"]
    for _ in range(2):
        summary("swarm.read-join-tokens", "swarm", "join-token", "manager")
    assert len(entries(lab, "m1", "--action=swarm.read-join-tokens", f"--user={ANN}")) == 1
    lab.run("m1", "sh", "-c", "head -c 32 /dev/urandom | base64 >/run/key")
    assert summary("swarm.back-up", "shoal", "backup", "--key-file=/run/key", "/run/backup") == []


def test_changes_in_the_web_ui_are_audited_with_their_user(lab: Lab) -> None:
    installed = lab.run("m1", "sh", "-ec", INSTALL_COMPOSE)
    assert installed.returncode == 0, installed.stderr
    link = Swarm(lab).call("POST", "/ui/keys", {"User": "Zoë"}).value
    done = lab.run("m1", sys.executable, "-c", BROWSER, link["Address"], link["Key"], STACK, timeout_s=200)
    assert done.returncode == 0, done.stderr
    found = entries(lab, "m2", "page")
    assert {(entry["User"], entry["Via"]) for entry in found} == {("Zoë", "ui")}
    assert {"config.create", "service.create", "service.remove"} <= {entry["Action"] for entry in found}


def test_no_log_has_a_secret_value(lab: Lab) -> None:
    swarm = Swarm(lab)
    assert swarm.call("POST", "/secrets/create", {"Name": "key", "Data": "cGxhbnRlZC03N2QwZTM="}).status == 201
    assert swarm.call("POST", "/containers/create", {"Image": "busybox", "Env": [f"={PLANTED}"]}).status >= 400
    token = swarm.get("/swarm")["JoinTokens"]["Worker"]
    assert swarm.call("POST", "/swarm/join", {"JoinToken": token, "RemoteAddrs": ["127.0.0.1"]}).status >= 400
    until(lambda: "swarm.join" in files(lab, "m1"), what="the last entry")
    texts = [files(lab, host) + lab.log(host).read_text() for host in ("m1", "m2", "m3")]
    assert [secret for secret in (PLANTED, "cGxhbnRlZC03N2QwZTM", token) if secret in "".join(texts)] == []


@pytest.mark.parametrize("query", ["tail=0", "tail=10001", "result=fine", "since=x"])
def test_an_invalid_query_is_refused(lab: Lab, query: str) -> None:
    assert Swarm(lab).call("GET", f"/audit?{query}").status == 400


def test_who_scaled_the_service_to_0_is_known_after_the_leader_has_died(lab: Lab) -> None:
    leader = next(node for node in Swarm(lab).get("/nodes") if node["ManagerStatus"].get("Leader"))
    dead = leader["Description"]["Hostname"]
    other = next(host for host in ("m1", "m2", "m3") if host != dead)
    assert docker(lab, dead, ANN, "service", "scale", "-d", "shop_web=0").returncode == 0
    until(lambda: "1 -> 0" in files(lab, other), what="the copy")
    lab.power_off(dead)
    until(
        lambda: docker(lab, other, ANN, "service", "scale", "-d", "shop_web=2").returncode == 0,
        what="a leader",
    )
    done = shoal(lab, other, "shop_web", "--since=1d", "--action=update", "--result=ok", "--tail=2")
    assert [line.split()[3:] for line in done.stdout.splitlines()[1:]] == [
        [str(ANN), host, "service.update", "shop_web", "ok", "Mode.Replicated.Replicas:", before, "->", after]
        for host, before, after in ((dead, "1", "0"), (other, "0", "2"))
    ], done.stdout
    assert done.returncode == 1, done.stderr
    assert f"node {dead} did not respond" in done.stderr, done.stderr
