"""The owner of a site, who has copied an example to a laptop and manages three lab hosts over SSH."""

import contextlib
import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor, wait

from lab import hosts, swarm
from lab.lab import running
from lab.paths import ROOT, VENV_BIN
from tests.site import baseimages
from tests.support.laptop import Laptop
from tests.support.sshlab import start_sshd
from tests.support.volumes import CREDENTIALS

HOSTS = ("m1", "m2", "m3")
COMMAND_DEADLINE_S = 900


def read_commands(page, heading):
    """Returns the shell blocks of one section of a page."""
    section = (ROOT / page).read_text().split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return re.findall(r"^```sh\n(.*?)^```", section, re.MULTILINE | re.DOTALL)


@contextlib.contextmanager
def prepare_example(example, directory):
    """Yields the owner of a new swarm that has a backup repository, and can pull the example's images."""
    run_name = os.environ.get("SHOAL_TEST_RUN", f"t{os.getpid()}")
    with running(f"{run_name}-{example[:8]}", managers=len(HOSTS)) as lab:
        baseimages.push_for(example, lab)
        swarm.form(lab)
        owner = Owner(lab, directory, example)
        owner.run(f"shoal site set {owner.repository_options} --yes")
        yield owner


class Owner:
    def __init__(self, lab, directory, example):
        self.lab = lab
        self.laptop = Laptop(directory / "laptop", lab.host("registry").init.pid)
        self.home = self.laptop.directory
        self.project = self.home / "project"
        shutil.copytree(ROOT / "examples" / example, self.project)
        (self.home / "bin/shoal").symlink_to(VENV_BIN / "shoal")
        (self.home / "backup.env").write_text(CREDENTIALS)
        repository = directory / "repository"
        repository.mkdir()
        self.repository_options = f"--repository {repository} --credentials ~/backup.env --key-file ~/site.key"
        for name in HOSTS:
            start_sshd(lab, name, self.laptop)
        self.use_manager(HOSTS[0])

    def use_manager(self, name):
        self.manager = name
        self.laptop.environment["DOCKER_HOST"] = f"ssh://root@{self.lab.host(name).address}/run/shoal/shoal.sock"

    def avoid(self, name):
        self.use_manager(next(other for other in HOSTS if other != name))

    def run(self, script, status=0):
        """Runs commands in the project's directory, and returns their output."""
        output = self.laptop.run("bash", "-ec", f"cd project\n{script}", status=status, timeout_s=COMMAND_DEADLINE_S)
        print(f"$ {script}\n{output}")
        return output

    def power_on(self, name):
        self.lab.start(name)
        start_sshd(self.lab, name, self.laptop)

    def destroy(self, name):
        """The next `power_on` gives a new host with an empty disk."""
        self.lab.power_off(name)
        shutil.rmtree(hosts.host_lib(self.lab.name, name) / "shoal")

    def restore_on_new_hosts(self):
        for name in HOSTS:
            self.destroy(name)
        for name in HOSTS:
            self.power_on(name)
        swarm.form(self.lab)
        self.run(f"shoal site restore {self.repository_options} --take-over --yes")

    def reboot_all(self, before_shutdown):
        """Runs `shoal node reboot`. Lab hosts have no systemd, so this carries out its `systemctl reboot`."""
        for name in HOSTS:
            self.run(f"shoal node add root@{self.lab.host(name).address} --manager --yes")
            systemctl = hosts.host_run(self.lab.name, name) / "bin/systemctl"
            systemctl.parent.mkdir(exist_ok=True)
            systemctl.write_text('#!/bin/sh\n[ "$1" = reboot ] && touch /run/reboot-requested\n')
            systemctl.chmod(0o755)
        rebooted = []
        with ThreadPoolExecutor(1) as pool:
            command = pool.submit(self.run, "shoal node reboot --yes")
            while not wait([command], timeout=0.2).done:
                for name in HOSTS:
                    if (hosts.host_run(self.lab.name, name) / "reboot-requested").exists():
                        before_shutdown(name)
                        self.lab.shut_down(name)
                        self.power_on(name)
                        rebooted.append(name)
            command.result()
        assert sorted(rebooted) == list(HOSTS)
