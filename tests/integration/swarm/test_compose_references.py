"""Compose tells the secrets that only a label names, for any file that it accepts."""

import os

import pytest

from cli.swarm.common.compose import Project
from tests.support.deploy import docker_with_compose

FILE = """
services:
  web:
    image: nginx
    labels: {shoal.http.basic-auth: "secret:%s"}
    %s
secrets: {admins: {file: "${USERS:-./users}", name: passwords}}
"""


@pytest.fixture(scope="module")
def programs():
    with docker_with_compose() as directory:
        yield directory


@pytest.fixture
def secrets(programs, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
    monkeypatch.chdir(tmp_path)

    def read(texts, **options):
        for name, text in ({"base.yaml": "services: {b: {image: nginx}}"} | texts).items():
            (tmp_path / name).write_text(text)
        config = Project("shop", dict(os.environ), **options).load_config([])
        assert set(config["services"]) <= {"web", "b"}
        return {key: os.path.relpath(secret["file"]) for key, secret in config["secrets"].items()}

    return read


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("admins", 'volumes: ["${D:-/srv/x}:/data:ro"]'),
        ("passwords", "pull_policy: ${PP:-always}"),
        ("handmade", 'extends: {file: "${B:-base.yaml}", service: b}'),
        ("admins", '\ninclude: ["${B:-base.yaml}"]'),
    ],
)
def test_compose_variables_work_in_any_field(secrets, name, line):
    assert secrets({"compose.yaml": FILE % (name, line), ".env": "USERS=./new"}) == {"admins": "new"}


def test_the_same_files_are_merged_as_at_first(secrets):
    files = {"compose.yaml": FILE % ("admins", ""), "compose.override.yaml": "secrets: {admins: {file: ./second}}"}
    files["other.yaml"] = "secrets: {admins: {file: ./third}}"
    assert secrets(files) == {"admins": "second"}
    assert secrets(files, files=["compose.yaml"]) == {"admins": "users"}
    assert secrets(files | {".env": "COMPOSE_FILE=compose.yaml:other.yaml"}) == {"admins": "third"}


def test_a_secret_of_an_included_file_is_found_by_its_name(secrets):
    files = {
        "compose.yaml": FILE % ("staff-list", "\ninclude: [base.yaml]"),
        "base.yaml": "services: {b: {image: nginx}}\nsecrets: {staff: {file: ./staff, name: staff-list}}",
    }
    assert secrets(files)["staff"] == "staff"


@pytest.mark.parametrize("files", [[], ["app/compose.yaml"]])
def test_a_variable_comes_from_the_env_file_of_the_project(programs, tmp_path, monkeypatch, files):
    monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
    (tmp_path / "app/below").mkdir(parents=True)
    (tmp_path / "app/compose.yaml").write_text("services: {web: {image: nginx}}")
    (tmp_path / "app/.env").write_text("PASSWORD='a$b \"c\"\nd=e'\nEMPTY=\n")
    monkeypatch.chdir(tmp_path if files else tmp_path / "app/below")
    project = Project(None, dict(os.environ), files=files)
    assert [project.get_variable(name) for name in ("PASSWORD", "EMPTY", "UNSET")] == ['a$b "c"\nd=e', "", None]
