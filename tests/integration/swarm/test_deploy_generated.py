"""Generated Compose files: containers see what they see under Compose. `SHOAL_TEST_SEED` draws other files."""

from __future__ import annotations

import random

import pytest

from tests.integration.shoald import Api
from tests.integration.swarm.test_deploy import api, project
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
    write(project, {name: draw_service(draw, share=1 if name == "a" else 0.5) for name in NAMES})
    compose = ("compose", "--project-name=one", f"--project-directory={project.directory}")
    try:
        project.docker(*compose, "up", "--detach")
        expected = {name: seen(f"com.docker.compose.service={name}") for name in NAMES}
    finally:
        project.docker(*compose, "down", "--timeout=0", "--volumes")
    project.deploy("two", "--timeout=90")
    for name in NAMES:
        assert seen(f"com.docker.swarm.service.name=two_{name.replace('.', '-')}") == expected[name], (SEED, name)
