"""What users do around an upgrade: they deploy with the last release's client and with this one, and run containers."""

import shutil
from pathlib import Path

from lab.engines import MIRROR
from tests import releases
from tests.integration.shoald import Api
from tests.site.deployment import MANAGERS, NODES, STACK, WORKERS, Site
from tests.support.deploy import Project

FILES = ("-f", "site.yaml", "-f", "builtin.yaml", "-f", "members.yaml")
TOKEN, KEY = "stored-token", "stored-key"
MEMBERS = 3


class Team:
    def __init__(self, site: Site, directory: Path, last_release: Path) -> None:
        self._site = site
        self._old, self._new = self._copy_project(directory / "old"), self._copy_project(directory / "new")
        self._old.prefix = releases.client_prefix(last_release)

    def _copy_project(self, home: Path) -> Project:
        home.mkdir()
        project = Project(Api(self._site.lab.socket(MANAGERS[0])), home)
        shutil.copytree(STACK, project.directory)
        return project

    def store_values_and_add_members(self) -> None:
        """The last release does this. Afterwards, only the swarm has the values."""
        private = {".env": f"REGISTRY={MIRROR.removeprefix('http://')}\nTOKEN={TOKEN}\n", "key.txt": KEY}
        self._old.write(private)
        self._old.command("env", "import", "--stack=site", *FILES)
        for name in private:
            (self._old.directory / name).unlink()
        self._old.deploy(*FILES, "site")

    def deploy_with_each_client(self) -> None:
        """The old client also follows the new one, so that each finds what the other has written."""
        for project in (self._old, self._new, self._old):
            project.deploy(*FILES, "site")

    def check_values(self) -> None:
        assert self._new.command("env", "get", "--stack=site", "TOKEN").strip() == TOKEN
        read = ("sh", "-c", 'echo "$TOKEN $(cat /run/secrets/key)"')
        found = [
            self._site.docker("exec", container, *read, node=node).strip()
            for node in NODES
            for container in self._site.docker("ps", "-q", "--filter=name=site_members", node=node).split()
        ]
        assert found == [f"{TOKEN} {KEY}"] * MEMBERS


class ContainerWithNetworkId:
    """A container of the last release that names its network by ID, as Terraform and Ansible do."""

    NAME, NETWORK = "by-id", "own"

    def __init__(self, site: Site) -> None:
        self._site = site
        network_id = self._docker("network", "create", self.NETWORK)
        options = (f"--name={self.NAME}", f"--network={network_id}", "--network-alias=alias", "--stop-timeout=0")
        self._docker("run", "--detach", *options, "busybox", "sleep", "1d")

    def _docker(self, *args: str) -> str:
        return self._site.docker(*args, node=WORKERS[0]).strip()

    def check_restart(self) -> None:
        self._docker("restart", self.NAME)
        list_networks = "--format={{range $name, $_ := .NetworkSettings.Networks}}{{$name}} {{end}}"
        assert self._docker("inspect", list_networks, self.NAME) == self.NETWORK
        self._docker("run", "--rm", f"--network={self.NETWORK}", "busybox", "ping", "-c", "1", "alias")
