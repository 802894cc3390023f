"""Layers that dockerd took apart, put together again."""

import gzip
import hashlib
import io
import json
import tarfile
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from cli.host.dockerimport.dataroot import DataRoot
from cli.host.dockerimport.layers import chain_ids, image_archive
from tests.unit.cli.dockerimport import root as docker


def archive_of(root: Path, known: tuple[str, ...] = ()) -> bytes:
    found = DataRoot(root)
    (image,) = found.read().images
    return b"".join(image_archive(image, found.layers(image), ["app:1"], known))


def test_an_image_is_an_archive_that_has_its_digests(tmp_path: Path) -> None:
    image = docker.image(tmp_path, ["app:1"])
    with tarfile.open(fileobj=io.BytesIO(archive_of(tmp_path))) as tar:
        parts = {member.name: tar.extractfile(member).read() for member in tar}  # type: ignore[union-attr]
    (entry,) = json.loads(parts["manifest.json"])
    assert entry["RepoTags"] == ["app:1"]
    assert "sha256:" + hashlib.sha256(parts[entry["Config"]]).hexdigest() == image
    (diff_id,) = json.loads(parts[entry["Config"]])["rootfs"]["diff_ids"]
    assert "sha256:" + hashlib.sha256(parts[entry["Layers"][0]]).hexdigest() == diff_id


def test_a_layer_that_is_known_is_not_sent(tmp_path: Path) -> None:
    docker.image(tmp_path, ["app:1"])
    (image,) = DataRoot(tmp_path).read().images
    assert len(archive_of(tmp_path, tuple(image.diff_ids))) < 20_000 < len(archive_of(tmp_path))


@pytest.mark.parametrize("harm", ["missing", "short", "record", "cut", "link"])
def test_a_damaged_layer_file_is_refused(tmp_path: Path, harm: str) -> None:
    docker.image(tmp_path, ["app:1"])
    (file,) = tmp_path.glob("overlay2/*/diff/big")
    (around,) = tmp_path.glob("image/overlay2/layerdb/sha256/*/tar-split.json.gz")
    if harm == "missing":
        file.unlink()
    elif harm == "short":
        file.write_bytes(b"x")
    elif harm == "record":
        around.write_bytes(gzip.compress(b'{"type": 7}\n'))
    elif harm == "cut":
        around.write_bytes(around.read_bytes()[:-20])
    else:  # nothing outside the layer is read, whatever lies there
        outside = tmp_path / "secret"
        outside.write_bytes(docker.IMAGE_FILES["big"])
        file.unlink()
        file.symlink_to(outside)
    with pytest.raises(InvalidArgument):
        archive_of(tmp_path)


def test_layer_ids_depend_on_their_parent_layers() -> None:
    """The second by the digest of both names."""
    first, second = (f"sha256:{letter * 64}" for letter in "ab")
    assert chain_ids([first, second]) == [
        first,
        "sha256:" + hashlib.sha256(f"{first} {second}".encode()).hexdigest(),
    ]
