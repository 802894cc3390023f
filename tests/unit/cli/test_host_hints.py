"""A hint that is meant for one host names Shoal's socket, because plain `docker` may reach another engine there."""

import ast
import re

import pytest

from base.hostsocket import DEFAULT_HOST, DOCKER
from cli import output
from cli.swarm.common import connection
from lab.paths import ROOT
from tests.wirenames.source import PACKAGES

FOR_ONE_HOST = re.compile(
    r"(?<![\"`])\bdocker ((system|image|builder|network|volume) prune|volume (rm|create)|plugin install|"
    r"swarm (leave|unlock|init --force-new-cluster)|(stop|rm|update|stats)\b)"
)
"""Not in quotation marks, as in dockerd's own errors, which the engine that is meant has just returned."""
ABOUT_DOCKER = ("cli/dockerhints.py", "cli/host/dockerimport/")


def list_texts(path):
    tree = ast.parse(path.read_text())
    docstrings = {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    constants = (node for node in ast.walk(tree) if isinstance(node, ast.Constant) and id(node) not in docstrings)
    return [node.value for node in constants if isinstance(node.value, str)]


def test_no_hint_for_one_host_uses_plain_docker():
    found = [
        f"{path.relative_to(ROOT)}: {text}"
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
        if "docker " in path.read_text() and not str(path.relative_to(ROOT)).startswith(ABOUT_DOCKER)
        for text in list_texts(path)
        if FOR_ONE_HOST.search(text)
    ]
    assert found == []


@pytest.mark.parametrize(("linked", "docker"), [(True, "docker"), (False, DOCKER)])
def test_hints_for_the_swarm_name_the_socket_where_plain_docker_reaches_another(linked, docker, tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for variable in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr(connection, "DOCKER_SOCKET", str(default := tmp_path / "docker.sock"))
    for name in ("target_flag", "docker_flag"):
        monkeypatch.setattr(output, name, ())
    if linked:
        default.symlink_to(DEFAULT_HOST.removeprefix("unix://"))
    else:
        default.touch()
    connection.name_target_in_hints(None, None)
    hint = "run shoal rollback shop, or docker service rm shop_web"
    assert output.with_target(hint) == f"run shoal rollback shop, or {docker} service rm shop_web"
