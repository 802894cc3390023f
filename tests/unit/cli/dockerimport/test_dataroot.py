"""What is read of a data root, and what is told of what can't be."""

import gzip
import hashlib
from pathlib import Path

import pytest

from api.errors import NotFound
from cli.host.dockerimport.dataroot import DataRoot
from cli.host.dockerimport.plan import Existing, plan_import
from cli.host.dockerimport.source import MountPoint
from tests.unit.cli.dockerimport import root as docker


def test_images_volumes_networks_and_containers_are_read(tmp_path: Path) -> None:
    image = docker.image(tmp_path, ["app:1", "registry.example:5000/team/app:2"])
    docker.volumes(
        tmp_path, db={"Labels": {"a": "b"}}, far={"Options": {"type": "nfs", "device": ":/x", "o": "addr=h"}}
    )
    docker.networks(tmp_path, docker.network("bridge"), docker.network("shop_default"))
    place = {"Type": "volume", "Name": "db", "Destination": "/data", "RW": True, "Source": "/somewhere"}
    upper = docker.container(tmp_path, "shop-db-1", image, MountPoints={"/data": place}, State={"Running": True})
    found = DataRoot(tmp_path).read()
    assert [(image.id, image.tags) for image in found.images] == [
        (image, ["app:1", "registry.example:5000/team/app:2"])
    ]
    assert {volume.name: (volume.labels, volume.options, volume.data) for volume in found.volumes} == {
        "db": ({"a": "b"}, {}, tmp_path / "volumes/db/_data"),
        "far": ({}, {"type": "nfs", "device": ":/x", "o": "addr=h"}, None),
    }
    assert [network.name for network in found.networks] == ["shop_default"]
    (container,) = found.containers
    assert (container.name, container.running, container.upper) == ("shop-db-1", True, upper)
    assert container.mounts == [MountPoint("volume", "/data", "db", writable=True)]
    assert found.left == []


def test_a_volume_behind_a_link_is_shown_with_its_real_place(tmp_path: Path) -> None:
    docker.volumes(tmp_path / "docker", db={}, near={})
    (tmp_path / "disk").mkdir()
    (tmp_path / "docker/volumes/db/_data").rmdir()
    (tmp_path / "docker/volumes/db/_data").symlink_to(tmp_path / "disk")
    plan = plan_import(DataRoot(tmp_path / "docker").read(), Existing(), ["volume"])
    assert plan.lines() == [f"volume db, from {tmp_path}/disk", "volume near"]


def test_each_skipped_object_has_a_reason(tmp_path: Path) -> None:
    image = docker.image(tmp_path, ["app:1"])
    docker.volumes(tmp_path, **{"plugged": {"Driver": "rclone"}, "/odd/name": {"Driver": "nfs"}})
    docker.networks(
        tmp_path, docker.network("web", scope="swarm", networkType="overlay"), docker.network("x", inDelete=True)
    )
    docker.container(tmp_path, "passing", image, host={"AutoRemove": True})
    labels = {"Labels": {"com.docker.swarm.task.id": "x"}}
    docker.container(tmp_path, "web.1", image, "d" * 64, Config=labels)
    left = DataRoot(tmp_path).read().left
    assert {skipped.name: skipped.why for skipped in left} == {
        "plugged": "it belongs to a volume plugin: rclone",
        "/odd/name": "it belongs to a volume plugin: nfs",
        "web": "it belongs to a swarm",
        "x": "it was being removed",
        "passing": "it is removed when it stops (--rm)",
        "web.1": "it is a swarm task",
    }
    assert not any(skipped.damaged for skipped in left)


def test_damaged_records_and_odd_names_are_reported_and_the_rest_is_read(tmp_path: Path) -> None:
    image = docker.image(tmp_path, ["app:1"])
    docker.write(tmp_path / "image/overlay2/imagedb/content/sha256/short", b"{}")
    docker.container(tmp_path, "whole", image)
    docker.container(tmp_path, "../../etc", image, "d" * 64)
    docker.container(tmp_path, "cut", image, "e" * 64)
    (tmp_path / "containers" / ("e" * 64) / "config.v2.json").write_bytes(b'{"Name": "/cu')
    escape = docker.container(tmp_path, "escape", image, "f" * 64)
    (tmp_path / "image/overlay2/layerdb/mounts" / ("f" * 64) / "mount-id").write_text("../../../etc")
    escape.rmdir()
    (tmp_path / "volumes/-bad name").mkdir(parents=True)
    docker.write(tmp_path / "volumes/metadata.db", b"no such file")
    docker.networks(tmp_path, docker.network("good"), bytes(8) + b"[]")
    found = DataRoot(tmp_path).read()
    assert [container.name for container in found.containers] == ["whole"]
    assert [image.name for image in found.images] == ["app:1"]
    assert [network.name for network in found.networks] == ["good"]
    names = ["-bad name", "d" * 64, "e" * 64, "f" * 64, "metadata.db", "number 2", "short"]
    assert sorted(skipped.name for skipped in found.left) == names
    assert all(skipped.damaged for skipped in found.left)


def test_of_another_storage_driver_volumes_are_read(tmp_path: Path) -> None:
    with pytest.raises(NotFound):
        DataRoot(tmp_path)
    docker.volumes(tmp_path, db={})
    docker.container(tmp_path, "web", docker.image(tmp_path, ["app:1"]), Driver="vfs")
    (tmp_path / "image/overlay2").rename(tmp_path / "image/vfs")
    found = DataRoot(tmp_path).read()
    assert [volume.name for volume in found.volumes] == ["db"]
    assert [(skipped.kind, skipped.damaged) for skipped in found.left] == [("image", True), ("container", True)]
    assert all("vfs" in skipped.name + skipped.why for skipped in found.left)


@pytest.mark.parametrize("index", [False, True])
def test_images_and_layers_of_containerd_are_read(tmp_path: Path, index: bool) -> None:
    """Also where dockerd had another store before: what both have a name for is the later one's."""
    root = tmp_path / "docker"
    old = docker.image(root, ["app:1", "old:1"])
    called = docker.contained_image(tmp_path / "containerd", "docker.io/library/app:1", index=index)
    labels = {"com.docker.compose.image": called, "other": "text"}
    docker.container(root, "web", called, Driver="overlayfs", Config={"Image": "app", "Labels": labels})
    found = DataRoot(root)
    source = found.read()
    assert source.left == []
    new, before = source.images
    assert (new.tags, before.tags, before.id) == (["app:1"], ["old:1"], old)
    (layer,) = found.layers(new)
    data = b"".join(layer.archive())
    assert layer.size() == len(data)
    assert new.diff_ids == (f"sha256:{hashlib.sha256(gzip.decompress(data)).hexdigest()}",)
    (container,) = source.containers
    assert container.image == new.id != called
    assert container.config["Labels"] == {"com.docker.compose.image": new.id, "other": "text"}
    assert container.upper == tmp_path / "containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/300/fs"


def test_damage_in_containerd_is_reported(tmp_path: Path) -> None:
    docker.contained_image(tmp_path / "containerd", "docker.io/library/app:1")
    for blob in tmp_path.glob("containerd/io.containerd.content.v1.content/blobs/sha256/*"):
        blob.unlink()
    (left,) = DataRoot(tmp_path / "docker").read().left
    assert left.damaged
    docker.write(tmp_path / "containerd/io.containerd.metadata.v1.bolt/meta.db", b"none")
    (left,) = DataRoot(tmp_path / "docker").read().left
    assert left.name == "meta.db"
