"""A manager or a client that is too old gets one message with the way on. The release before this one works."""

import subprocess

import pytest

from api.types.levels import CLIENT_TOO_OLD, LEVEL, LEVEL_HEADER, OLDEST_LEVEL, OLDEST_RELEASE
from tests.integration.shoald import running
from tests.releases import RELEASES, V0_4_0, client_prefix, unpack
from tests.support.deploy import Project

pytestmark = pytest.mark.root
FILE = {"compose.yaml": "services: {web: {image: busybox, deploy: {replicas: 0}}}"}
INIT = {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"}


def test_the_client_refuses_an_outdated_manager_except_for_its_upgrade(tmp_path):
    (tree := tmp_path / "tree").mkdir()
    unpack(RELEASES[1], tree)
    with running(checkout=tree) as api:
        api.ok("POST", "/swarm/init", INIT)
        project = Project(api.at("1.44"), tmp_path)
        project.write(FILE)
        for line in ("deploy shop", "status", "node upgrade --yes"):
            (message,) = project.command(*line.split(), status=1).splitlines()[-1:]
            assert f"runs Shoal {RELEASES[1].version}, but this client needs Shoal {OLDEST_RELEASE}" in message
            assert "shoal node upgrade --package FILE" in message
        assert api.ok("GET", "/services") == []

        control = f"Package: shoal\nVersion: {OLDEST_RELEASE}\nArchitecture: all\nMaintainer: a\nDescription: a\n"
        project.write({"package/DEBIAN/control": control})
        build_package(project.directory)
        # It gets as far as the node, which has no SSH address.
        assert "SSH" in project.command("node", "upgrade", "--package=package.deb", "--dry-run", status=1)


def build_package(directory):
    subprocess.run(["dpkg-deb", "--build", "package"], cwd=directory, check=True, capture_output=True)


def test_the_client_deploys_with_a_manager_of_the_last_release(tmp_path):
    (tree := tmp_path / "tree").mkdir()
    unpack(RELEASES[0], tree)
    with running(checkout=tree) as api:
        api.ok("POST", "/swarm/init", INIT)
        project = Project(api.at("1.44"), tmp_path)
        project.write(FILE)
        assert "shop is deployed" in project.deploy("shop")


def test_a_manager_refuses_outdated_clients(tmp_path):
    with running() as api:
        api.ok("POST", "/swarm/init", INIT)
        for level, status in ((OLDEST_LEVEL - 1, 409), (OLDEST_LEVEL, 200), (LEVEL + 1, 200)):
            assert api("GET", "/services", headers={LEVEL_HEADER: str(level)}).status == status
        project = Project(api.at("1.44"), tmp_path)
        project.write(FILE)
        for release, status in ((V0_4_0, 1), (RELEASES[0], 0)):
            (tree := tmp_path / release.version).mkdir()
            unpack(release, tree)
            project.prefix = client_prefix(tree)
            assert (CLIENT_TOO_OLD in project.deploy("shop", status=status)) == bool(status)
            assert len(api.ok("GET", "/services")) == 1 - status
