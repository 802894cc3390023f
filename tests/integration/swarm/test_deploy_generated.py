"""Generated Compose files: containers see what they see under Compose. `SHOAL_TEST_SEED` draws other files."""

import json
import random

import pytest

from tests.integration.shoald import Api
from tests.integration.swarm.test_deploy import api, project
from tests.support import composeobjects
from tests.support.composefiles import PROBE, SEED, draw_service, write
from tests.support.deploy import Project

__all__ = ["api", "project"]
pytestmark = pytest.mark.root
NAMES = ("a", "Web.v2", "9_lives", "x-1", "no", "db--b")


def test_containers_see_the_same_as_under_compose(api: Api, project: Project) -> None:
    """Each key is in half of the services, and in all of the first."""

    def seen(label: str) -> list[str]:
        (container,) = project.docker("ps", "-q", f"--filter=label={label}").split()
        host = api.ok("GET", f"/containers/{container}/json")
        settings = [host["Config"].get(key) or None for key in ("StopSignal", "Tty", "OpenStdin", "Healthcheck")]
        settings += [host["HostConfig"].get(key) or None for key in ("Memory", "NanoCpus", "PidsLimit", "Privileged")]
        settings += [sorted(item for item in host["Config"]["Labels"].items() if not item[0].startswith("com.docker."))]
        return [*project.docker("exec", container, "sh", "-c", PROBE).splitlines(), *map(str, settings)]

    draw = random.Random(SEED)
    # Without these keys, a task gets the defaults that protect its host (docs/reference/small-hosts.md).
    explicit = {"oom_score_adj": 1, "pids_limit": 100}
    services = {name: explicit | draw_service(draw, share=1 if name == "a" else 0.5) for name in NAMES}
    # Not drawn, because earlier releases deploy the drawn services too, and refuse an owner.
    services["a"]["tmpfs"].append("/m/towned:uid=1234,gid=7,mode=750")
    write(project, services)
    compose = ("compose", "--project-name=one", f"--project-directory={project.directory}")
    try:
        project.docker(*compose, "up", "--detach")
        expected = {name: seen(f"com.docker.compose.service={name}") for name in NAMES}
    finally:
        project.docker(*compose, "down", "--timeout=0", "--volumes")
    project.deploy("two", "--timeout=90")
    for name in NAMES:
        assert seen(f"com.docker.swarm.service.name=two_{name.replace('.', '-')}") == expected[name], (SEED, name)


def test_networks_ports_volumes_and_files_act_as_under_compose(project: Project) -> None:
    def seen(labels: dict[str, str]) -> dict[str, list[str]]:
        containers = {
            name: project.docker("ps", "-q", f"--filter=label={label}").strip() for name, label in labels.items()
        }
        for container in containers.values():
            project.docker("exec", container, "sh", "-c", composeobjects.WRITER)
        script = composeobjects.MOUNTS_PROBE + composeobjects.names_probe(document)
        found = {name: project.docker("exec", container, "sh", "-c", script) for name, container in containers.items()}
        on_host = ("run", "--rm", "--network=host", "busybox", "sh", "-c", composeobjects.ports_probe())
        found["the host"] = project.docker(*on_host)
        return {name: text.splitlines() for name, text in found.items()}

    document = composeobjects.draw_file(random.Random(SEED))
    project.write(composeobjects.FILES | {"compose.yaml": json.dumps(document, ensure_ascii=False)})
    for name in composeobjects.FILES:
        (project.directory / name).chmod(0o444)
    project.environment.update(composeobjects.VARIABLES)
    names = composeobjects.SERVICES
    compose = ("compose", "--project-name=three", f"--project-directory={project.directory}")
    try:
        project.docker(*compose, "up", "--detach")
        expected = seen({name: f"com.docker.compose.service={name}" for name in names})
    finally:
        project.docker(*compose, "down", "--timeout=0", "--volumes")
    assert "a:80 a" in expected["a"]
    assert f"127.0.0.1:{composeobjects.FIRST_PORT} a" in expected["the host"]
    project.deploy("four", "--timeout=90")
    found = seen({name: f"com.docker.swarm.service.name=four_{name.replace('.', '-')}" for name in names})
    for name, lines in expected.items():
        assert found[name] == lines, (SEED, name)
