"""`docker stack rm --detach=false` returns when the containers are gone."""

import json

import pytest

from lab.paths import newer
from tests.integration.swarm.test_deploy import api, project

__all__ = ["api", "project"]
pytestmark = pytest.mark.root


def test_the_volume_of_a_stack_can_be_removed_right_after_it(api, project):
    quick = {"image": "busybox", "command": "sleep 1d", "init": True, "deploy": {"update_config": {"monitor": "300ms"}}}
    slow = quick | {"init": False, "stop_grace_period": "2s", "volumes": ["data:/data"]}
    project.write({"compose.yaml": json.dumps({"services": {"quick": quick, "slow": slow}, "volumes": {"data": {}}})})
    project.deploy("gone")
    project.program = str(newer("docker"))
    project.command("stack", "rm", "--detach=false", "gone")
    of_stack = json.dumps({"label": ["com.docker.stack.namespace=gone"]})
    assert api.ok("GET", "/containers/json", all=1, filters=of_stack) == []
    project.command("volume", "rm", "gone_data")
