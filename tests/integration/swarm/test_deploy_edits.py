"""Edits of a Compose file that are applied as their author means them, or are refused before any change."""

import json

import pytest

from tests.integration.shoald import running
from tests.support.deploy import Project

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]
BASE = {"image": "busybox", "init": True, "deploy": {"update_config": {"monitor": "300ms"}}}
SLEEPER = BASE | {"command": "sleep 1d"}


@pytest.fixture(scope="module")
def api():
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


@pytest.fixture
def project(api, tmp_path):
    return Project(api, tmp_path)


def write(project, services, **keys):
    project.write({"compose.yaml": json.dumps({"services": services} | keys)})


def test_a_port_moves_to_a_new_service_and_returns_with_a_rollback(project):
    def server(name, **keys):
        return BASE | {"command": ["sh", "-c", f"echo {name} >/tmp/index.html; exec httpd -f -h /tmp"]} | keys

    def fetch():
        return project.docker("run", "--rm", "--network=host", "busybox", "wget", "-qO-", "127.0.0.1:8080").strip()

    write(project, {"app": server("app", ports=["8080:80"])})
    project.deploy("move")
    write(project, {"app": server("app"), "front": server("front", ports=["8080:80"], depends_on=["app"])})
    project.deploy("move")
    assert fetch() == "front"
    project.command("rollback", "move")
    assert fetch() == "app"


def test_another_device_or_an_internal_network_needs_another_name(project, tmp_path):
    def edit(device, volume=(), network=()):
        (tmp_path / device).mkdir(exist_ok=True)
        (tmp_path / device / "name").write_text(device)
        options = {"type": "none", "o": "bind", "device": str(tmp_path / device)}
        services = {"app": SLEEPER | {"volumes": ["rows:/rows"]}}
        write(
            project,
            services,
            volumes={"rows": {"driver_opts": options, **dict(volume)}},
            networks={"default": dict(network)},
        )

    edit("old")
    project.deploy("fixed")
    history = project.command("history", "fixed")
    edit("new")
    assert "give it another name" in project.deploy("fixed", status=1)
    edit("old", network={"internal": True})
    assert "such as name: fixed_default_2" in project.deploy("fixed", status=1)
    assert project.command("history", "fixed").count("\n") == history.count("\n")

    edit("new", volume={"name": "fixed_new"}, network={"internal": True, "name": "fixed_default_2"})
    project.deploy("fixed")
    assert project.command("exec", "fixed_app", "--", "cat", "/rows/name") == "new"
    assert "default" not in project.command("exec", "fixed_app", "--", "ip", "route")
