"""Two people who deploy the site during an upgrade: one with the last release's client, and one with this client."""

from __future__ import annotations

import shutil
from pathlib import Path

from lab.engines import MIRROR
from tests import releases
from tests.integration.shoald import Api
from tests.site.deployment import MANAGERS, NODES, STACK, Site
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
