"""Ansible's collection community.docker forms a swarm and manages it, from inside the lab's hosts."""

import json
import re
import sys
from pathlib import Path

import pytest

from lab.lab import running
from tests.e2e.conftest import RUN
from tests.support import programs
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(900)
PLAYBOOK = Path(__file__).parent / "ansible" / "swarm.yaml"


@pytest.fixture
def lab():
    with running(f"{RUN}-ansible", managers=1, workers=1) as made:
        yield made


def test_a_playbook_forms_a_swarm_deploys_and_tears_down(lab):
    packages = programs.pypi("ansible==15.1.0")

    def play(host, tag, **variables):
        """Returns how many tasks have changed something."""
        variables |= {"manager": lab.host("m1").address, "ansible_python_interpreter": sys.executable}
        environment = (
            f"PYTHONPATH={packages}",
            "DOCKER_HOST=unix:///run/shoal/shoal.sock",
            "DOCKER_API_VERSION=auto",
            "ANSIBLE_HOME=/var/lib/ansible",
            "ANSIBLE_REMOTE_TEMP=/var/lib/ansible/tmp",
            "LC_ALL=C.UTF-8",
        )
        playbook = (sys.executable, "-m", "ansible", "playbook", str(PLAYBOOK), "-t", tag, "-e", json.dumps(variables))
        done = lab.run(host, "env", *environment, *playbook, timeout_s=300)
        assert done.returncode == 0, done.stdout + done.stderr
        return int(re.search(r"changed=(\d+)", done.stdout)[1])

    def containers(host, name):
        return lab.docker(host, "ps", "-q", "-f", f"name={name}").split()

    assert [play("m1", "init") for _ in range(2)] == [1, 0]
    token = lab.docker("m1", "swarm", "join-token", "-q", "worker").strip()
    assert [play("w1", "join", token=token) for _ in range(2)] == [1, 0]
    assert [play("m1", "deploy") for _ in range(2)] == [4, 0]
    play("m1", "agent")
    until(lambda: all((containers("m1", "app"), containers("w1", "app"), containers("w1", "agent"))))
    assert lab.docker("w1", "exec", *containers("w1", "app"), "cat", "/run/secrets/password") == "harmless"
    assert lab.host("w1").address in lab.docker("w1", "exec", *containers("w1", "agent"), "ip", "addr")

    assert play("m1", "remove") == 3
    assert "backend" not in lab.docker("m1", "network", "ls")
    play("m1", "force")
    assert lab.docker("m1", "info", "-f", "{{.Swarm.Cluster.Spec.EncryptionConfig.AutoLockManagers}}").strip() == "true"
