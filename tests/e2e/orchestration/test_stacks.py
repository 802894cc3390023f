"""`docker stack deploy` of compose files as people have them, with the docker CLI of today."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.lab import Lab
from tests.e2e.client import ModernDocker
from tests.e2e.network_load import Load, app
from tests.e2e.networks import wait_published
from tests.e2e.services import Swarm
from tests.support.swarm_cli import HOSTS

WHOLE = """
services:
  web:
    image: busybox
    command: httpd -f -p 80 -h /etc
    healthcheck: {test: wget -qO- http://127.0.0.1/hostname, interval: 1s, start_period: 5s}
    init: true
    read_only: true
    stdin_open: true
    stop_signal: SIGKILL
    extra_hosts: ["db.example:10.1.2.3"]
    dns: [127.0.0.1]
    dns_search: [lan.example]
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    sysctls: {net.core.somaxconn: 77}
    ulimits: {nofile: {soft: 100, hard: 200}}
    volumes: [{type: tmpfs, target: /scratch, tmpfs: {size: 1048576}}, "data:/data"]
    deploy: {replicas: 2, resources: {limits: {pids: 50}}}
volumes: {data: {}}
"""


@pytest.fixture
def modern_docker(swarm_lab: Lab) -> Iterator[ModernDocker]:
    client = ModernDocker(swarm_lab.socket("m2"))
    yield client
    for name in client.ok("stack", "ls", "--format", "{{.Name}}").split():
        client.ok("stack", "rm", name)


@pytest.mark.promise(
    *(
        f"{version}/services.create.body.TaskTemplate.{field}"
        for version, fields in (
            ("1.25", "OpenStdin Hosts DNSConfig Healthcheck Mounts.TmpfsOptions"),
            ("1.28", "ReadOnly StopSignal"),
            ("1.38", "Init"),
            ("1.40", "Sysctls"),
            ("1.41", "CapabilityAdd CapabilityDrop Ulimits"),
        )
        for field in (f"ContainerSpec.{name}" for name in fields.split())
    ),
    "1.41/services.create.body.TaskTemplate.Resources.Limits.Pids",
)
def test_a_container_gets_all_settings_of_its_stack_file(
    modern_docker: ModernDocker, swarm_lab: Lab, tmp_path: Path
) -> None:
    (tmp_path / "stack.yaml").write_text(WHOLE)
    modern_docker.ok("stack", "deploy", "-c", str(tmp_path / "stack.yaml"), "shop")
    task = Swarm(swarm_lab, "m2").running("shop_web", 2)[0]
    host = modern_docker.ok("node", "inspect", "-f", "{{.Description.Hostname}}", task["NodeID"])
    there = ModernDocker(swarm_lab.socket(host))
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    shown = there.inspect(container)
    assert shown["State"]["Health"]["Status"] == "healthy", "a task runs when its check says so"
    assert (shown["Config"]["OpenStdin"], shown["Config"]["StopSignal"]) == (True, "SIGKILL")
    script = "cat /etc/hosts /etc/resolv.conf; ulimit -n; cat /proc/sys/net/core/somaxconn; touch /file; df /scratch"
    seen = there.run("exec", container, "sh", "-c", script + "; grep CapBnd /proc/1/status; cat /proc/1/comm")
    for words in (
        "10.1.2.3\tdb.example",
        "search lan.example",
        "\n100\n77\n",
        "1024",
        "0000000000000400",
        "docker-init",
    ):
        assert words in seen.out, seen.out
    assert "Read-only file system" in seen.err
    assert json.loads(there.ok("inspect", "-f", "{{json .HostConfig.PidsLimit}}", container)) == 50


@pytest.mark.promise(
    "1.28/services.create.body.UpdateConfig.FailureAction.rollback",
    "1.28/services.create.body.RollbackConfig",
    "1.29/services.create.body.UpdateConfig.Order",
    "1.29/services.create.body.RollbackConfig.Order",
)
def test_update_and_rollback_fail_no_request(modern_docker: ModernDocker, swarm_lab: Lab) -> None:
    swarm = Swarm(swarm_lab, "m2")

    def update(*what: str, state: str) -> None:
        modern_docker.ok("service", *what, "web")
        swarm.until(lambda: swarm.update_state("web") == state, "web", f"the update to be {state}")

    app(swarm_lab, "web", "-p", "8097:80", replicas=2)
    for host in HOSTS:
        wait_published(swarm_lab, host, 8097)
    rules = ("--update-order", "start-first", "--update-monitor", "1s", "--update-failure-action", "rollback")
    update("update", "--detach", *rules, "--rollback-order", "start-first", "--env-add", "ROUND=0", state="completed")
    with Load(swarm_lab, "m1", *((swarm_lab.host(host).address, 8097) for host in HOSTS)) as load:
        update("update", "--detach", "--env-add", "ROUND=1", state="completed")
        update("update", "--detach", "--args", "false", state="rollback_completed")
        load.clean(at_least=100)
    assert "ROUND=1" in modern_docker.ok("service", "inspect", "web"), "what failed is gone"
    update("update", "--detach", "--env-add", "ROUND=2", state="completed")
    update("rollback", "--detach", state="rollback_completed")
    assert "ROUND=1" in modern_docker.ok("service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Env}}", "web")
    assert len(swarm.running("web", 2)) == 2
