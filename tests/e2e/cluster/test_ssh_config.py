"""Commands honor the user's ssh_config, with the real OpenSSH on both ends."""

import pytest

from api.client.ssh import renew_shared_login
from lab import hosts, swarm
from lab.lab import running
from tests.e2e.conftest import RUN
from tests.support.laptop import SHOAL
from tests.support.sshlab import laptop_for, start_sshd

MANAGERS = ("m1", "m2", "m3")
SOCKET = "/run/shoal/shoal.sock"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with running(f"{RUN}-sshc", managers=3, workers=0) as lab:
        swarm.form(lab)
        laptop = laptop_for(lab, tmp_path_factory.mktemp("ssh") / "laptop")
        start_sshd(lab, "registry", laptop)  # the jump host
        yield lab, laptop


def configure(laptop, context, url, *lines):
    general = [f"UserKnownHostsFile {laptop.directory}/known", "StrictHostKeyChecking accept-new", "BatchMode yes"]
    (laptop.directory / "ssh_config").write_text("\n".join([*general, *lines, ""]))
    laptop.run("docker", "context", "create", context, f"--docker=host={url}{SOCKET}")
    laptop.environment["DOCKER_CONTEXT"] = context


def count_logins(lab, name):
    return (hosts.host_run(lab.name, name) / "sshd.log").read_text().count("Accepted publickey")


def test_commands_share_the_login_of_a_configured_control_path(site, monkeypatch):
    lab, laptop = site
    url, master = f"ssh://root@{lab.host('m1').address}", laptop.directory / "master"
    sharing = (f"ControlPath {master}", "ControlMaster auto", "ControlPersist 300")
    configure(laptop, "shared", url, f"IdentityFile {laptop.directory}/key", *sharing)
    before = count_logins(lab, "m1")
    for _ in range(3):
        laptop.shoal("version")
    assert count_logins(lab, "m1") == before + 1

    # A master that the user has started by hand.
    config = laptop.directory / "ssh_config"
    config.write_text(config.read_text().replace("ControlMaster auto", ""))
    laptop.shoal("version")
    assert count_logins(lab, "m1") == before + 1

    monkeypatch.setenv("PATH", laptop.environment["PATH"])
    renew_shared_login(url)
    assert not master.exists()
    laptop.shoal("version")
    assert (count_logins(lab, "m1"), master.exists()) == (before + 2, False)


@pytest.mark.parametrize("label", ["web-{name}", "root@{address}"])
def test_failover_works_for_a_context_that_names_an_alias(site, label):
    """Only the alias has the key and the jump host. The labels have another user's aliases, or addresses."""
    lab, laptop = site
    for name in MANAGERS:
        text = label.format(name=name, address=lab.host(name).address)
        lab.docker("m1", "node", "update", f"--label-add=shoal.ssh={text}", name)
    login = ("User root", f"IdentityFile {laptop.directory}/key")
    gate = ("Host gate", f"HostName {lab.host('registry').address}", *login)
    alias = ("Host prod", f"HostName {lab.host('m1').address}", "ProxyJump gate", *login)
    configure(laptop, f"prod-{label[0]}", "ssh://prod", *gate, *alias)
    laptop.shoal("ls")

    before = count_logins(lab, "registry")
    lab.stop("m1")
    try:
        (laptop.directory / "shop").mkdir(exist_ok=True)
        (laptop.directory / "shop/Dockerfile").write_text(f"FROM busybox\nRUN echo {label[0]} >/version\n")
        (laptop.directory / "shop/compose.yaml").write_text(
            "services: {web: {build: ., command: [sleep, 1d], stop_signal: KILL, deploy: {replicas: 0}}}"
        )
        assert "instead of m1" in laptop.run("env", "-C", "shop", SHOAL, "deploy", "shop")
        assert count_logins(lab, "registry") > before + 1
    finally:
        lab.start("m1")
