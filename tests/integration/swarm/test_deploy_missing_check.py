"""A health check that cannot run fails a deployment, with the errors that the real runtime and shell give."""

import json

import pytest

from tests.integration.swarm.test_deploy import api, project
from tests.support.deploy import Project

__all__ = ["api", "project"]
pytestmark = pytest.mark.root
CHECKS = {
    "name": ["CMD", "curl", "localhost"],
    "path": ["CMD", "/bin/curl"],
    "mode": ["CMD", "/etc/passwd"],
    "shell": ["CMD-SHELL", "curl localhost"],
}


@pytest.mark.parametrize("stack", CHECKS)
def test_a_check_that_cannot_run_fails_the_deployment(project: Project, stack: str) -> None:
    """The service is new and has a volume, so no other failed check would count."""
    service = {
        "image": "busybox",
        "init": True,
        "command": "sleep 1d",
        "volumes": ["/data"],
        "healthcheck": {"test": CHECKS[stack], "interval": "200ms"},
    }
    project.write({"compose.yaml": json.dumps({"services": {"app": service}})})
    assert "unhealthy container" in project.deploy(stack, "--timeout=120", status=1)
    project.command("rm", stack, "--yes", "--volumes")
