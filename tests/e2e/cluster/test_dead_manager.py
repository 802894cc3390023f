"""A laptop and a CI job keep working while the manager of their contexts is powered off, and then replace it."""

import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.lab import running
from tests.e2e.conftest import RUN
from tests.support.laptop import SHOAL, Laptop
from tests.support.sshlab import laptop_for
from tests.support.waiting import until

COMPOSE = """\
services:
  web:
    build: .
    command: [sleep, 1d]
    stop_signal: KILL
    deploy:
      update_config: {monitor: 100ms}
"""


def deploy(client, version):
    project = client.directory / "shop"
    project.mkdir(exist_ok=True)
    (project / "compose.yaml").write_text(COMPOSE)
    (project / "Dockerfile").write_text(f"FROM busybox\nRUN echo {version} >/version\n")
    return client.run("env", "-C", "shop", SHOAL, "deploy", "shop")


def deploy_watched(client, version, *, monitor):
    service = {"image": "busybox", "command": ["sleep", "1d"], "stop_signal": "KILL", "labels": {"version": version}}
    service["deploy"] = {"update_config": {"monitor": monitor}, "placement": {"constraints": ["node.hostname==m3"]}}
    (client.directory / "watched.yaml").write_text(json.dumps({"services": {"app": service}}))
    return client.shoal("deploy", "watched", "--file=watched.yaml")


def running_version(laptop):
    return laptop.shoal("exec", "shop_web", "--", "cat", "/version").split()[0]


@pytest.mark.timeout(900)
def test_a_laptop_and_a_ci_job_deploy_and_roll_back_without_the_first_manager(tmp_path):
    with running(f"{RUN}-dead", managers=3, workers=0) as lab:
        laptop = laptop_for(lab, tmp_path / "laptop")
        for name in ("m1", "m2", "m3"):
            # As on a cloud's hosts, clients use other addresses than the nodes.
            assert lab.run(name, "ip", "address", "add", f"10.98.0.{name[1]}/24", "dev", "eth0").returncode == 0
        laptop.run("ip", "address", "add", "10.98.0.9/24", "dev", "eth0")

        def add(name, *flags):
            addresses = (f"root@10.98.0.{name[1]}", f"--advertise-addr={lab.host(name).address}")
            return laptop.shoal("node", "add", *addresses, "--yes", *flags)

        def new_runner(name, file):
            runner = Laptop(tmp_path / name, lab.host("registry").init.pid)
            shutil.copy(laptop.directory / file, runner.directory)
            runner.run("docker", "context", "import", "prod", file)
            runner.environment["DOCKER_CONTEXT"] = "prod"
            return runner

        add("m1", "--no-wireguard")
        assert "outdated" not in add("m2", "--manager")
        laptop.shoal("access", "add", "early", "--reader", "-oearly.dockercontext")
        assert "the context files of early are outdated: they lack m3" in add("m3", "--manager")
        assert "using the manager" not in deploy(laptop, "first")
        laptop.shoal("access", "add", "ci", "--stack=shop", "--yes", "-oci.dockercontext")
        for name in ("m1", "m2", "m3"):
            laptop.run("ip", "route", "add", "unreachable", lab.host(name).address)
        deploy_watched(laptop, "first", monitor="100ms")
        with ThreadPoolExecutor(1) as pool:
            deployment = pool.submit(deploy_watched, laptop, "second", monitor="20s")
            listing = ("docker", "ps", "--quiet", "--filter=label=version=second")
            until(lambda: lab.run("m3", *listing).stdout.strip() or None, what="the new task", interval_s=0.5)
            # Without it, the missing ARP reply would be an error. A distant host that is off gives none.
            laptop.run("ip", "neighbour", "replace", "10.98.0.1", "lladdr", "02:00:00:00:00:01", "dev", "eth0")
            lab.power_off("m1")
            assert "instead of m1 (no response)" in deployment.result()
        assert laptop.shoal("history", "watched").count("succeeded") == 2

        for name, client in (("laptop", laptop), ("ci", new_runner("runner", "ci.dockercontext"))):
            assert "instead of m1 (no response)" in deploy(client, name)
            assert running_version(laptop) == name
            assert "instead of m1" in client.shoal("rollback", "shop")
            assert running_version(laptop) == "first"
            began = time.monotonic()
            assert "shop" in client.shoal("ls")
            print(f"{name}: shoal ls through another manager took {time.monotonic() - began:.1f} s")

        known_hosts = laptop.directory / "known"
        keys = known_hosts.read_text()
        laptop.run("ssh-keygen", "-q", "-f", "known", "-R", "10.98.0.2")
        known_hosts.write_text(f"{known_hosts.read_text()}10.98.0.2 {laptop.public_key}")
        assert "using the manager m3" in laptop.shoal("ls")
        assert "Host key verification failed" in laptop.shoal("node", "use", "m2", status=1)
        known_hosts.write_text(keys)

        runner = new_runner("switching", "ci.dockercontext")
        runner.shoal("node", "use", "m3")
        assert "shop_web" in runner.run("docker", "service", "ls")

        removed = laptop.shoal("node", "remove", "m1", "--yes")
        assert "the docker context shoal now uses m" in removed
        assert "the context files of ci, early are outdated" in removed
        assert sorted(laptop.run("docker", "node", "ls", "--format={{.Hostname}}").split()) == ["m2", "m3"]
        began = time.monotonic()
        assert "using the manager" not in laptop.shoal("ls")
        print(f"laptop: shoal ls through its own manager took {time.monotonic() - began:.1f} s")

        laptop.shoal("node", "use", "m2")
        assert "the docker context shoal now uses m3" in laptop.shoal("node", "remove", "m2", "--yes")
        assert laptop.run("docker", "node", "ls", "--format={{.Hostname}}").split() == ["m3"]
