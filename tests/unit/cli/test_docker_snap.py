"""Docker's snap is named when Compose fails with it."""

import os

import pytest

from api.errors import InvalidArgument
from cli.swarm.common.compose import Project

FAIL = "echo 'open /tmp/x: no such file or directory' >&2; exit 1"


@pytest.fixture
def project_with(tmp_path, monkeypatch):
    def install(name, script):
        """A snap's command is a link to the program `snap`."""
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
        (tmp_path / "docker").symlink_to(name)
        monkeypatch.setenv("PATH", str(tmp_path))
        return Project("shop", os.environ, files=[str(tmp_path / "compose.yaml")])

    return install


@pytest.mark.parametrize("program", ["snap", "docker-cli"])
@pytest.mark.parametrize("failing", ["config", "build"])
def test_a_failure_names_only_a_snap(project_with, program, failing):
    project = project_with(program, f'case " $* " in *" {failing} "*) {FAIL};; esac; echo "name: shop"')
    with pytest.raises(InvalidArgument) as raised:
        project.build({"web": "{}"}, [])
    assert ("Docker's snap" in raised.value.message) == (program == "snap")


def test_a_snap_that_works_is_not_refused(project_with):
    assert project_with("snap", """echo '{"name": "shop"}'""").name() == "shop"
