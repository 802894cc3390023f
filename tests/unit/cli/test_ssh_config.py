"""Which settings of ssh_config a command uses, as the real `ssh -G` evaluates them. Nothing connects."""

import contextlib
import os
import shutil
import subprocess

import pytest

from api.client.ssh import SshTransport
from api.client.target import Target

SSH = shutil.which("ssh")
pytestmark = pytest.mark.skipif(SSH is None, reason="ssh is not installed")
ALIASES = """
Host prod
  HostName 192.0.2.1
  User deploy
  IdentityFile "/keys/my key"
  ProxyJump ann@gate:2222
  StrictHostKeyChecking no
  ForwardAgent yes
Host 192.0.2.3
  User own
Host web4
  HostName 192.0.2.4
"""


@pytest.fixture
def transport(tmp_path, monkeypatch):
    (tmp_path / "ssh").write_text(f'#!/bin/sh\nexec {SSH} -F {tmp_path}/config "$@"\n')
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with contextlib.ExitStack() as stack:

        def create(config, url, **fields):
            (tmp_path / "config").write_text(config)
            return stack.enter_context(contextlib.closing(SshTransport(Target(url, **fields))))

        yield create


def evaluate(program, *arguments, environment=None):
    printed = subprocess.check_output([program, "-G", *arguments], text=True, env=environment)
    return dict(line.split(" ", 1) for line in reversed(printed.splitlines()))  # the first of several keys


def settings_of(transport):
    return evaluate(*transport.command_line("true"))


@pytest.mark.parametrize(
    ("config", "is_shared"),
    [
        ("ControlPath {}\nControlMaster auto\nControlPersist 600", True),
        ("ControlPath {}\nControlMaster auto", False),
        ("ControlPath {}\nControlMaster autoask\nControlPersist 600", False),
        ("ControlPath none\nControlMaster auto\nControlPersist 600", False),
        ("", False),
    ],
)
def test_a_configured_control_path_is_used_if_its_master_stays(transport, tmp_path, config, is_shared):
    path = str(tmp_path / "master")
    settings = settings_of(transport(config.format(path), "ssh://192.0.2.1"))
    assert (settings["controlpath"] == path) is is_shared
    assert (settings["controlmaster"], settings["controlpersist"]) == ("auto", "600" if is_shared else "60")


def test_another_manager_gets_the_login_of_the_alias_but_not_its_trust(transport):
    other = transport(ALIASES, "ssh://192.0.2.2", login_like="ssh://prod")
    as_docker = evaluate("ssh", "-T", "--", "192.0.2.2", "true", environment=other.environment(dict(os.environ)))
    for settings in (settings_of(other), as_docker):
        login = [settings[key] for key in ("hostname", "user", "identityfile", "proxyjump")]
        assert login == ["192.0.2.2", "deploy", "/keys/my key", "ann@gate:2222"]
        assert (settings["stricthostkeychecking"], settings["forwardagent"]) == ("ask", "no")
    assert "proxyjump" not in evaluate("ssh", "-T", "git.test", environment=other.environment(dict(os.environ)))
    assert settings_of(transport(ALIASES, "ssh://root@192.0.2.2", login_like="ssh://prod"))["user"] == "root"


@pytest.mark.parametrize("host", ["192.0.2.3", "web4"])
def test_a_manager_with_settings_of_its_own_keeps_them(transport, host):
    assert "proxyjump" not in settings_of(transport(ALIASES, f"ssh://{host}", login_like="ssh://prod"))
