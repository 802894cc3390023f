"""Edits of a Compose file that are applied as their author means them, or are refused before any change."""

import json
import subprocess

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


def git(project, *words):
    command = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", *words]
    subprocess.run(command, cwd=project.directory, env=project.environment, check=True, capture_output=True)


def commit(project, message="Change"):
    for words in (("init", "-q"), ("add", "-A"), ("commit", "-qm", message)):
        git(project, *words)


def test_an_awaited_job_runs_again_for_changed_tracked_files_but_not_in_a_rollback(project):
    def runs():
        return project.command("exec", "jobs_app", "--", "cat", "/data/runs").split()

    job = {"image": "busybox", "command": ["sh", "-c", "ls /sql | wc -l >>/data/runs"]}
    job["volumes"] = ["./sql:/sql", "data:/data"]
    app = SLEEPER | {
        "volumes": ["data:/data"],
        "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
    }
    write(project, {"migrate": job, "app": app}, volumes={"data": {}})
    project.write({"sql/1": "first", ".gitignore": "sql/.log"})
    commit(project)
    project.deploy("jobs")
    project.write({"sql/.log": "untracked"})
    project.deploy("jobs")
    assert runs() == ["1"]

    project.write({"sql/2": "second"})
    write(project, {"migrate": job, "app": app | {"environment": {"VERSION": "2"}}}, volumes={"data": {}})
    commit(project)
    assert "files that it mounts have changed" in project.deploy("jobs")
    project.deploy("jobs")
    assert runs() == ["1", "2"]
    project.command("rollback", "jobs")
    assert runs() == ["1", "2"]


def test_another_clone_and_a_rollback_ask_before_they_replace_private_values(api, project):
    def edit(host):
        environment = {"URL": f"db://app:${{KEY}}@{host}", "RELEASE": "${TAG}", "MODE": "${MODE}"}
        app = {"image": "busybox:${TAG}", "environment": environment, "secrets": ["token"], "deploy": {"replicas": 0}}
        write(project, {"app": app}, secrets={"token": {"file": "token"}})
        commit(project)

    def clone(name, key="live", token="live", tag="latest"):
        other = project.directory.with_name(name)
        git(project, "clone", "-q", str(project.directory), str(other))
        project.directory = other
        project.write({".env": f"KEY={key}\nTAG={tag}\nMODE=file\n", "token": token})

    project.docker("tag", "busybox", "busybox:1.35")
    project.write({".gitignore": ".env\ntoken\n"})
    edit("one")
    clone("ann")
    project.deploy("keys")

    clone("ci", tag="1.35")
    edit("two")
    project.environment["MODE"] = "shell"
    project.deploy("keys")

    clone("bob", key="test", token="test")
    refusal = project.deploy("keys", status=1)
    assert "change or drop KEY, the secret keys_token," in refusal
    assert "shoal env import" in refusal
    assert (
        "URL=db://app:live@two" in api.ok("GET", "/services/keys_app")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
    )
    project.deploy("keys", "--yes")

    project.write({".env": "KEY=rotated\nTAG=latest\n"})
    project.deploy("keys")
    assert "rollback changes or drops URL," in project.command("rollback", "keys", status=1)
    project.command("rollback", "keys", "--yes")


def test_another_repository_needs_confirmation_also_after_a_shallow_clone(project):
    write(project, {"app": {"image": "busybox", "deploy": {"replicas": 0}}})
    commit(project, "First")
    project.deploy("site")
    git(project, "clone", "-q", "--depth=1", f"file://{project.directory}", "../shallow")
    project.directory = project.directory.with_name("shallow")
    project.deploy("site")

    project.directory = project.directory.with_name("other")
    write(project, {"app": {"image": "busybox", "command": "true", "deploy": {"replicas": 0}}})
    commit(project, "Other")
    assert "site was deployed from another git repository" in project.deploy("site", status=1)
    project.deploy("other")


def test_a_databases_new_port_has_to_name_an_address(project):
    def edit(port):
        write(project, {"cache": {"image": "redis", "ports": [port], "deploy": {"replicas": 0}}})

    project.docker("tag", "busybox", "redis")
    edit("6379:6379")
    assert "write 0.0.0.0:6379:6379" in project.deploy("ports", status=1)
    edit("0.0.0.0:6379:6379")
    project.deploy("ports")


def test_a_seed_without_restart_runs_once(api, project):
    seed = BASE | {"command": ["sh", "-c", "echo row >>/data/rows"], "volumes": ["data:/data"]}
    services = {"seed": seed, "app": SLEEPER | {"volumes": ["data:/data"], "depends_on": ["seed"]}}
    write(project, services, volumes={"data": {}})
    assert "completed" in project.deploy("seeded")
    project.deploy("seeded")
    tasks = api.ok("GET", '/tasks?filters={"service":["seeded_seed"]}')
    assert [(task["Status"]["State"], task["DesiredState"]) for task in tasks] == [("complete", "shutdown")]
    assert project.command("exec", "seeded_app", "--", "cat", "/data/rows") == "row\n"
