"""A build whose changed files an anonymous volume would hide needs confirmation."""

from __future__ import annotations

import re

import pytest

from tests.integration.swarm.test_deploy import api, project

__all__ = ["api", "project"]
pytestmark = pytest.mark.root

DOCKERFILE = "FROM busybox\nCOPY version /\nCOPY page /www/site/page\nVOLUME /www\nVOLUME /data\n"
FILE = """
services:
  web: {build: ., init: true, command: sleep 1d, deploy: {update_config: {monitor: 300ms}}}
"""


def served(project):
    return project.shoald("exec", "-T", "hidden_web", "--", "cat", "/www/site/page").stdout.decode()


def test_changed_files_below_a_volume_of_the_image_need_confirmation(project):
    project.write({"compose.yaml": FILE, "Dockerfile": DOCKERFILE, "version": "1", "page": "first"})
    project.deploy("hidden")
    project.write({"version": "2"})
    assert "other files" not in project.deploy("hidden"), "only their times have changed"

    project.write({"page": "second"})
    refusal = project.deploy("hidden", status=1)
    assert "has other files in /www" in refusal
    assert "/data" not in refusal.partition("has other files")[2]
    project.deploy("hidden", "--yes")
    assert served(project) == "first"
    project.deploy("hidden")

    project.replace("Dockerfile", "VOLUME /www\n", "")
    project.deploy("hidden", re.search(r"--allow-empty-volumes=[\w-]+", refusal)[0])
    assert served(project) == "second"
