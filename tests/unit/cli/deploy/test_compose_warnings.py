"""Compose 5.6 and later warn of each key that only a swarm applies."""

import json
import os

import pytest
import yaml

from api.errors import InvalidArgument
from api.types.values import Layout, ValuesView
from cli.swarm.common.compose import Project
from cli.swarm.deploy.values.checkout import Checkout
from cli.swarm.deploy.values.stored import Stored

MERGED = """\
name: shop
services:
  web:
    build:
      args: {FLAG: on, PRICE: $$5, MODE: 0o17, TEXT: "a\\n\\tb"}
      secrets: [{source: key}]
    deploy: {labels: {shoal.http.host: shop.test}}
    ports: [{target: 80, mode: host}]
    secrets: [{source: key, mode: "0400"}]
secrets:
  key: {file: /key, labels: {team: shop}}
"""
WARNINGS = (
    'service "web": deploy.labels: deploy.labels are only applied to Swarm services',
    'service "web": deploy.endpoint_mode: deploy.endpoint_mode only applies to Swarm\'s routing mesh',
    'service "web": secrets.key.mode: mode is not supported outside Swarm mode and will be ignored',
    'service "web": ports[80/tcp].mode: ports[].mode: host is only honored by the Swarm routing mesh',
    "/home/ann/Swarm/compose.yaml: something else",
    'The "Swarm" variable is not set. Defaulting to a blank string.',
)


def project_in(directory, monkeypatch):
    """With a stand-in for the docker CLI, which keeps the file that a build gets."""
    (directory / "merged").write_text(MERGED)
    (directory / "warnings").write_text("".join(f"level=warning msg={json.dumps(text)}\n" for text in WARNINGS))
    (directory / "docker").write_text(
        f'#!/bin/sh\ncd {directory}\ncase "$*" in\n*" build "*) cat >built ;;\n'
        "*--format=json*) cat warnings >&2; echo {} ;;\n*) cat merged ;;\nesac\n"
    )
    (directory / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
    return Project("shop", os.environ, files=[str(directory / "merged")])


def test_only_the_other_warnings_are_shown(tmp_path, monkeypatch, capsys):
    project = project_in(tmp_path, monkeypatch)
    project.load_config([])
    project.show_warnings()
    (other,) = capsys.readouterr().err.splitlines()
    assert other.endswith("something else")
    assert project.list_unset() == ["Swarm"]


def test_an_import_without_its_env_file_begins_with_that_cause_and_does_not_advise_itself(tmp_path, monkeypatch):
    project_in(tmp_path, monkeypatch)
    (tmp_path / "merged").write_text("services: {web: {image: app, env_file: .env}}")
    (tmp_path / "docker").write_text(
        f'#!/bin/sh\ncase "$*" in *version*) exit ;; esac\ncat {tmp_path}/warnings >&2\necho no .env >&2\nexit 1\n'
    )
    files = [str(tmp_path / "merged")]
    stored = Stored(ValuesView(layout=Layout(files=["merged"], variable_files=[".env"])))
    checkout = Checkout("shop", os.environ, stored, root=tmp_path, files=files, profiles=[])
    with pytest.raises(InvalidArgument, match=r"^cannot read the Compose file: no \.env\n") as raised:
        checkout.load([], is_import=True)
    assert "shoal env" not in raised.value.message
    assert "level=" not in raised.value.message


def test_a_build_gets_the_file_without_those_keys_and_otherwise_unchanged(tmp_path, monkeypatch):
    project_in(tmp_path, monkeypatch).build({"web": "{}"}, [])
    text = (tmp_path / "built").read_text()
    build = yaml.load(MERGED, yaml.BaseLoader)["services"]["web"]["build"]
    expected = {"name": "shop", "services": {"web": {"build": build}}, "secrets": {"key": {"file": "/key"}}}
    assert yaml.load(text, yaml.BaseLoader) == expected
    assert "FLAG: on," in text
    assert "MODE: 0o17," in text
