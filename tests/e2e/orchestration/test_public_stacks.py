"""Eight compose files as people run them (tests/e2e/stacks), deployed together on a swarm of five."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from lab.lab import Lab
from lab.paths import VENV_BIN, LabError, newer
from tests.e2e.client import ModernDocker, fetch
from tests.e2e.managers import leader
from tests.support.public_stacks import is_settled
from tests.support.swarm_cli import HOSTS
from tests.support.waiting import DEADLINE_S, until

STACKS = Path(__file__).parents[1] / "stacks"
NAMES = sorted(path.stem for path in STACKS.glob("*.yaml"))
PASSWORD = (STACKS / "password.txt").read_text()


@pytest.fixture
def modern_docker(swarm_lab: Lab) -> Iterator[ModernDocker]:
    client = ModernDocker(swarm_lab.socket("m2"))
    for host, *labels in (("w1", "disk=ssd", "zone=a"), ("w2", "zone=b"), ("m1", "zone=a"), ("m2", "zone=b")):
        client.ok("node", "update", *(f"--label-add={label}" for label in labels), host)
    client.ok("secret", "create", "shared", "-", stdin="SHOAL-SECRET-shared\n")
    yield client
    client.ok("stack", "rm", *client.ok("stack", "ls", "--format", "{{.Name}}").split())
    until(lambda: client.run("secret", "rm", "shared").code == 0, what="the secret to be free")


def deploy(client: ModernDocker, name: str, file: Path | None = None) -> None:
    client.ok("stack", "deploy", "--detach", "-c", str(file or STACKS / f"{name}.yaml"), name)


def wait(client: ModernDocker, *names: str) -> None:
    for name in names:
        try:
            until(lambda name=name: is_settled(client, name), what=f"stack {name} to run")  # type: ignore[misc]
        except LabError as error:
            raise AssertionError(f"{error}\n{client.run('stack', 'ps', '--no-trunc', name).out}") from None


def tasks(client: ModernDocker, name: str) -> dict[str, set[str]]:
    """Ids of what runs, by service."""
    found: dict[str, set[str]] = {}
    for row in client.rows("stack", "ps", "--no-trunc", "--filter", "desired-state=running", name):
        found.setdefault(row["Name"].partition(".")[0], set()).add(row["ID"])
    return found


def shoald_plan(lab: Lab, file: Path, stack: str, status: int = 0) -> list[str]:
    """The lines of `shoal plan`."""
    environment = {name: value for name, value in os.environ.items() if name != "DOCKER_API_VERSION"}
    environment["PATH"] = f"{newer('docker').parent}:{os.environ['PATH']}"
    argv = [VENV_BIN / "shoal", "plan", "-H", f"unix://{lab.socket('m2')}", "-c", file, stack]
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == status, done.stderr
    return done.stdout.splitlines()


def test_public_stacks_run_and_a_redeployment_replaces_only_what_changed(
    modern_docker: ModernDocker, swarm_lab: Lab, tmp_path: Path
) -> None:
    for name in NAMES:
        deploy(modern_docker, name)
    wait(modern_docker, *NAMES)
    assert {row["Name"] for row in modern_docker.rows("stack", "ls")} == set(NAMES)

    ports = {host: fetch(swarm_lab, "m1", f"http://{swarm_lab.host(host).address}:8093/").strip() for host in HOSTS}
    assert ports == {host: host for host in HOSTS}, "each node has the port of its own task"
    assert "shop" in fetch(swarm_lab, "w2", "http://127.0.0.1:8091/")
    assert "providers" in fetch(swarm_lab, "w1", "http://127.0.0.1:8092/proxy.conf")
    said = modern_docker.ok("service", "logs", "--raw", "vault_app")
    for line in ("name = vault_app", "who = vault_app.2", f"token = {PASSWORD.strip()}", "SHOAL-SECRET-shared"):
        assert line in said
    assert modern_docker.ok("service", "logs", "--raw", "migration_migrate").split("\n") == ["migrated 7"] * 3

    config = yaml.safe_load(modern_docker.ok("stack", "config", "-c", str(STACKS / "queue.yaml")))
    assert set(config["services"]) == {"broker", "worker"}
    before = tasks(modern_docker, "queue")
    changed = tmp_path / "queue.yaml"
    changed.write_text((STACKS / "queue.yaml").read_text().replace("SLOT=", "PLACE="))
    plan = shoald_plan(swarm_lab, changed, "queue")
    assert plan[0] == "service queue_worker would change; its tasks would be replaced"
    assert [line.strip() for line in plan[1:]] == ["Env.PLACE: added", "Env.SLOT: removed"]
    fresh = shoald_plan(swarm_lab, STACKS / "shop.yaml", "new", status=1)
    assert "secret new_db_password would be made" in fresh
    assert [line for line in fresh if "new_web" in line and "port '8091' is already in use" in line]
    deploy(modern_docker, "queue", changed)
    until(lambda: not tasks(modern_docker, "queue")["queue_worker"] & before["queue_worker"], what="new workers")
    wait(modern_docker, "queue")
    assert tasks(modern_docker, "queue")["queue_broker"] == before["queue_broker"]


def test_a_stack_is_whole_though_the_leader_dies_while_it_is_deployed(
    modern_docker: ModernDocker, swarm_lab: Lab
) -> None:
    argv = ("stack", "deploy", "--detach", "-c", str(STACKS / "shop.yaml"), "shop")
    with modern_docker.start(*argv) as deploying:
        until(lambda: modern_docker.run("service", "inspect", "shop_cache").code == 0, what="its first service")
        lost = leader(swarm_lab, "m2") or "m1"
        swarm_lab.kill(lost)
        deploying.communicate(timeout=DEADLINE_S)
    swarm_lab.start(lost)
    until(lambda: modern_docker.run(*argv).code == 0, what="the same command to go through")
    wait(modern_docker, "shop")
    assert len(modern_docker.rows("stack", "services", "shop")) == 3
