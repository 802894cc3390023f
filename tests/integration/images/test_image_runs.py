"""Images as people bring them, run as they are: owners of their directories, and as many layers as there may be."""

import os
from collections.abc import Sequence

import pytest

from lab.image import build as busybox
from tests.integration.shoald import Api, running
from tests.support.image_archives import docker_archive
from tests.unit.images.archives import TestImage, files, member, tar
from worker.engine.syscalls.mounts import OLD_WAY

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="containers need root")]


def load(api: Api, name: str, layers: Sequence[bytes]) -> None:
    """An image of busybox with layers above it."""
    image = TestImage([busybox().layer, *layers], {"config": {"Env": ["PATH=/bin"]}})
    answer = api("POST", "/images/load", docker_archive(image, name), quiet=1)
    assert b"errorDetail" not in answer.body, answer.body


def directory(name: str, mode: int, uid: int, gid: int) -> bytes:
    return tar(member(name, type=b"5", mode=mode, uid=uid, gid=gid))


def test_a_directory_that_we_mount_into_keeps_its_owner_and_mode(api: Api) -> None:
    load(api, "own", [directory("etc", 0o700, 1000, 1001), directory("dev/shm", 0o1777, 5, 6)])
    shown = ("sh", "-c", "stat -c '%u:%g %a' /etc; cat /etc/hostname; id -u", "x")
    assert api.output(*shown, Image="own", Hostname="me").split() == ["1000:1001", "700", "me", "0"]
    # Also in what is made of the container, after something was written there.
    container = api.run("", "touch", "/etc/new", Image="own")
    api.ok("POST", f"/containers/{container}/wait")
    assert api.ok("GET", f"/containers/{container}/changes") == [
        {"Path": "/etc", "Kind": 0},
        {"Path": "/etc/new", "Kind": 1},
    ]
    api.ok("POST", "/commit", container=container, repo="own2")
    assert api.output(*shown, Image="own2", Hostname="me").split()[:2] == ["1000:1001", "700"]


def test_a_directory_of_an_image_that_a_later_layer_replaces_does_not_count(api: Api) -> None:
    hidden = [directory("etc", 0o700, 1000, 1001), files({".wh.etc": b""}), directory("etc", 0o711, 7, 8)]
    load(api, "replaced", hidden)
    assert api.output("stat", "-c", "%u:%g %a", "/etc", Image="replaced").split() == ["7:8", "711"]
    load(api, "gone", hidden[:2])
    assert api.output("stat", "-c", "%u:%g %a", "/etc", Image="gone").split() == ["0:0", "755"]


@pytest.mark.parametrize("way", ["new", "mount"])
def test_an_image_of_127_layers_starts(monkeypatch: pytest.MonkeyPatch, way: str) -> None:
    monkeypatch.setenv(OLD_WAY, way)
    with running() as api:
        load(api, "high", [files({f"of/{number}": b""}) for number in range(126)])
        assert api.output("sh", "-c", "ls /of | wc -l; pwd", Image="high").split() == ["126", "/"]


def test_a_container_is_committed_whole_after_its_image_was_removed_by_force(api: Api) -> None:
    load(api, "removed", [files({"of/image": b"image\n"})])
    container = api.run("", "sh", "-c", "echo container >/of/container", Image="removed")
    api.ok("POST", f"/containers/{container}/wait")
    api.ok("DELETE", "/images/removed", force=1)
    api.ok("POST", "/commit", container=container, repo="rescued")
    api.ok("DELETE", f"/containers/{container}")
    assert api.output("cat", "/of/image", "/of/container", Image="rescued").split() == ["image", "container"]
