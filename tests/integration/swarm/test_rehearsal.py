"""The tasks of a rehearsal reach nothing outside the swarm, until they are deployed there or the copy takes over."""

import json

import pytest

from tests.integration.shoald import running
from tests.support.deploy import Project
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]
SOURCE = ("--credentials=backup.env", "--key-file=site.key", "--yes")
SERVER = "echo hello >/tmp/index.html; exec httpd -f -h /tmp -p"


def open_project(found, directory, shared):
    found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
    directory.mkdir()
    project = Project(found.at("1.44"), directory)
    base = {"image": "busybox", "init": True, "deploy": {"update_config": {"monitor": "300ms"}}}
    app = base | {"command": ["sh", "-c", f"{SERVER} 80"], "extra_hosts": ["outside:host-gateway"]}
    services = {
        "web": app | {"ports": ["8091:80"]},
        "worker": app
        | {"secrets": ["token"], "volumes": [f"{shared}:/shared"], "labels": {"shoal.disposable": "true"}},
        "job": base | {"command": "true", "deploy": {"mode": "replicated-job"}},
        "agent": base | {"command": "sleep 1d", "network_mode": "host"},
    }
    document = {"services": services, "secrets": {"token": {"file": "token"}}}
    project.write(
        {"compose.yaml": json.dumps(document), "token": directory.name, "backup.env": "RESTIC_PASSWORD=secret"}
    )
    return project


def test_tasks_are_isolated_until_they_are_deployed_or_the_copy_takes_over(tmp_path):
    repository, shared = tmp_path / "repository", tmp_path / "shared"
    repository.mkdir()
    shared.mkdir()
    with running() as old, running() as new:
        site, copy = open_project(old, tmp_path / "site", shared), open_project(new, tmp_path / "copy", shared)
        site.deploy("shop")
        site.command("site", "set", f"--repository={repository}", *SOURCE)
        copy.write({"site.key": (site.directory / "site.key").read_text()})
        copy.command("site", "restore", f"--repository={repository}", *SOURCE, "--rehearsal")
        copy.docker("run", "-d", "--network=host", "busybox", "sh", "-c", f"{SERVER} 8092")

        def works(service, *command):
            return copy.shoald("exec", "-T", f"shop_{service}", "--", *command).returncode == 0

        def reaches(service, host):
            return works(service, "wget", "-qO-", f"http://{host}")

        until(lambda: reaches("worker", "web"), what="the other service")
        assert (
            copy.docker("run", "--rm", "--network=host", "busybox", "wget", "-qO-", "127.0.0.1:8091").strip() == "hello"
        )
        assert not reaches("web", "outside:8092")
        assert not reaches("worker", "outside:8092")
        assert not works("worker", "touch", "/shared/file")
        assert copy.shoald("run", "shop_worker", "--", "wget", "-qO-", "http://outside:8092").returncode == 1
        assert "cannot block outbound traffic" in copy.docker("service", "ps", "--no-trunc", "shop_agent")

        copy.write({"broken.yaml": "services: {worker: {command: 'false'}}"})
        copy.deploy("shop", "worker", "-f", "compose.yaml", "-f", "broken.yaml", "--atomic", "--yes", status=1)
        until(lambda: reaches("worker", "web"), what="the site's version")
        assert not reaches("worker", "outside:8092")

        assert "give shop_worker outbound traffic" in copy.deploy("shop", "worker", "--yes")
        assert reaches("worker", "outside:8092")
        assert works("worker", "touch", "/shared/file")
        assert not reaches("web", "outside:8092")
        copy.deploy("shop", "job")
        assert new.ok("GET", "/swarm/stacks/shop/revisions")["Isolated"] == ["shop_agent", "shop_web"]

        copy.command("site", "take-over", "--force", "--yes")
        until(lambda: reaches("web", "outside:8092") and works("agent", "true"), what="the end of the isolation")
