"""A build whose changed files an anonymous volume would hide needs confirmation."""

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


def test_removing_the_volume_from_the_file_takes_the_new_files_of_an_unchanged_build(project):
    file = FILE.replace("init: true", "volumes: [/www], init: true")
    dockerfile = DOCKERFILE.replace("VOLUME /www\n", "")
    project.write({"compose.yaml": file, "Dockerfile": dockerfile, "version": "1", "page": "first"})
    project.deploy("hidden")
    project.write({"page": "second"})
    refusal = project.deploy("hidden", status=1)
    assert "this deployment keeps the old files. To confirm that" in refusal
    project.deploy("hidden", "--yes")
    assert served(project) == "first"

    project.write({"compose.yaml": FILE})
    assert "that path would have no mount" in project.deploy("hidden", status=1)
    project.deploy("hidden", re.search(r"--allow-empty-volumes=[\w-]+", refusal)[0])
    assert served(project) == "second"
    assert "(unchanged)" in project.deploy("hidden"), "the volume of the image stays"
