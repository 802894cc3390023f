"""A small data root, written as dockerd writes it."""

import base64
import gzip
import hashlib
import io
import json
import struct
import tarfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cli.host.dockerimport.boltfile import fnv_hash
from worker.engine.images.platforms import HOST

PAGE = 4096
CONTAINER = "c" * 64
IMAGE_FILES = {"etc/words": b"some words", "etc/empty": b"", "big": bytes(range(256)) * 5000}


Tree = Mapping[bytes, "bytes | Tree"]


def bolt(tree: Tree) -> bytes:
    """A file whose buckets are all within the values that name them."""
    return meta(0, 1, 1) + meta(1, 2, 2) + leaf(2, tree).ljust(PAGE, b"\0")


def large_bolt(bucket: bytes, pairs: Mapping[bytes, bytes]) -> bytes:
    """A file with one bucket: a tree of a branch and two leaves."""
    items = sorted(pairs.items())
    half = len(items) // 2
    top = leaf(2, {bucket: struct.pack("<QQ", 3, 0)}, flags=1)
    branch = struct.pack("<QHHI", 3, 1, 2, 0) + struct.pack("<IIQ", 32, 0, 4) + struct.pack("<IIQ", 16, 0, 5)
    leaves = [leaf(4, dict(items[:half])), leaf(5, dict(items[half:]))]
    assert len(leaves[0]) <= PAGE
    return meta(0, 1, 1) + meta(1, 2, 2) + b"".join(page.ljust(PAGE, b"\0") for page in (top, branch, *leaves))


def meta(number: int, transaction: int, root: int) -> bytes:
    """Of the older transaction the root leads nowhere."""
    content = struct.pack("<IIIIQQQQQ", 0xED0CDAED, 2, PAGE, 0, root, 0, 0, 9, transaction)
    return (struct.pack("<QHHI", number, 4, 0, 0) + content + struct.pack("<Q", fnv_hash(content))).ljust(PAGE, b"\0")


def leaf(number: int, items: Tree, flags: int = 0) -> bytes:
    heads, data = b"", b""
    for place, (key, value) in enumerate(sorted(items.items())):
        inside = value if isinstance(value, bytes) else struct.pack("<QQ", 0, 0) + leaf(0, value)
        offset = (len(items) - place) * 16 + len(data)
        heads += struct.pack("<IIII", flags or not isinstance(value, bytes), offset, len(key), len(inside))
        data += key + inside
    more = (16 + len(heads) + len(data) - 1) // PAGE
    return struct.pack("<QHHI", number, 2, len(items), more) + heads + data


def layer(root: Path, files: Mapping[str, bytes]) -> str:
    """A lowest layer, taken apart as dockerd does; its diff id."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
    whole = archive.getvalue()
    digest = hashlib.sha256(whole).hexdigest()
    record, diff = root / "image/overlay2/layerdb/sha256" / digest, root / "overlay2" / digest[:32] / "diff"
    record.mkdir(parents=True)
    (record / "cache-id").write_text(digest[:32])
    lines, at = [], 0
    for name, data in files.items():
        (diff / name).parent.mkdir(parents=True, exist_ok=True)
        (diff / name).write_bytes(data)
        lines.append({"type": 2, "payload": encoded(whole[at : at + 512])})
        lines.append({"type": 1, "name": name, "size": len(data), "payload": encoded(b"checksum")})
        at += 512 + len(data)
        padding = -len(data) % 512
        lines.append({"type": 2, "payload": encoded(whole[at : at + padding])})
        at += padding
    lines.append({"type": 2, "payload": encoded(whole[at:])})
    with gzip.open(record / "tar-split.json.gz", "wt") as file:
        file.writelines(json.dumps(line) + "\n" for line in lines)
    return f"sha256:{digest}"


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def image(root: Path, tags: list[str], files: Mapping[str, bytes] | None = None) -> str:
    """One of a single layer; its id."""
    diff_id = layer(root, IMAGE_FILES if files is None else files)
    config = json.dumps(
        {"architecture": "amd64", "os": "linux", "config": {}, "rootfs": {"type": "layers", "diff_ids": [diff_id]}}
    ).encode()
    digest = hashlib.sha256(config).hexdigest()
    write(root / "image/overlay2/imagedb/content/sha256" / digest, config)
    named = root / "image/overlay2/repositories.json"
    before = json.loads(named.read_text())["Repositories"] if named.exists() else {}
    for tag in tags:
        before.setdefault(tag.rpartition(":")[0], {})[tag] = f"sha256:{digest}"
    write(named, json.dumps({"Repositories": before}).encode())
    return f"sha256:{digest}"


def container(root: Path, name: str, image_id: str, identity: str = CONTAINER, **fields: Any) -> Path:
    """Its upper directory. `fields`: more of config.v2.json; `host`: of hostconfig.json."""
    host = fields.pop("host", {})
    record = {"ID": identity, "Name": f"/{name}", "Image": image_id, "Config": {"Image": "app:1", "Cmd": ["sh"]}}
    write(root / "containers" / identity / "config.v2.json", json.dumps(record | fields).encode())
    write(root / "containers" / identity / "hostconfig.json", json.dumps({"NetworkMode": "default"} | host).encode())
    write(root / "image/overlay2/layerdb/mounts" / identity / "mount-id", identity[:32].encode())
    upper = root / "overlay2" / identity[:32] / "diff"
    upper.mkdir(parents=True)
    return upper


def network(name: str, **fields: Any) -> bytes:
    """The record of one whose subnet dockerd chose."""
    pool = json.dumps({"AddressSpace": "LocalDefault", "Gateway": "172.18.0.1/16", "Pool": "172.18.0.0/16"})
    record = {
        "name": name,
        "id": name.encode().hex().ljust(64, "0")[:64],
        "networkType": "bridge",
        "scope": "local",
        "labels": {"com.docker.compose.network": "default"},
        "ipamType": "default",
        "ipamOptions": {},
        "enableIPv6": False,
        "generic": {"com.docker.network.enable_ipv6": False, "com.docker.network.generic": {}},
        "ipamV4Config": json.dumps([{"PreferredPool": "", "SubPool": "", "Gateway": "", "AuxAddresses": None}]),
        "ipamV4Info": json.dumps([{"IPAMData": pool, "PoolID": "LocalDefault/172.18.0.0/16"}]),
        "internal": False,
        "inDelete": False,
    }
    return bytes(8) + json.dumps(record | fields).encode()


def networks(root: Path, *records: bytes) -> None:
    keys = [f"docker/network/v1.0/network/{number}/".encode() for number in range(len(records))]
    others = {b"docker/network/v1.0/endpoint/x/": bytes(8) + b"{}"}
    pairs = dict(zip(keys, records, strict=True)) | others
    write(root / "network/files/local-kv.db", large_bolt(b"libnetwork", pairs))


def volumes(root: Path, **records: Mapping[str, Any]) -> None:
    """Each with an empty directory, but those of another driver."""
    for name, record in records.items():
        if record.get("Driver", "local") == "local":
            (root / "volumes" / name / "_data").mkdir(parents=True)
    pairs = {
        name.encode(): json.dumps({"Name": name, "Driver": "local"} | value).encode() for name, value in records.items()
    }
    write(root / "volumes/metadata.db", bolt({b"volumes": pairs}))


def write(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)


def contained_image(home: Path, tag: str, *, index: bool = True) -> str:
    """An image that containerd keeps, of one compressed layer; what dockerd calls it."""

    def blob(data: bytes) -> dict[str, Any]:
        digest = hashlib.sha256(data).hexdigest()
        write(home / "io.containerd.content.v1.content/blobs/sha256" / digest, data)
        return {"digest": f"sha256:{digest}", "size": len(data)}

    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("file"))
    diff_id = f"sha256:{hashlib.sha256(archive.getvalue()).hexdigest()}"
    config = {"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": [diff_id]}}
    parts = {"config": blob(json.dumps(config).encode()), "layers": [blob(gzip.compress(archive.getvalue()))]}
    target = blob(json.dumps({"schemaVersion": 2} | parts).encode())
    if index:  # of two platforms; the other one was not pulled
        host = {"platform": {"os": "linux", "architecture": HOST.architecture}}
        other = {"digest": "sha256:" + "9" * 64, "size": 1, "platform": {"os": "linux", "architecture": "s390x"}}
        target = blob(json.dumps({"schemaVersion": 2, "manifests": [other, target | host]}).encode())
    digest = str(target["digest"])
    record: Tree = {b"target": {b"digest": digest.encode(), b"size": b"\x01"}, b"createdat": b"x"}
    snapshot: Tree = {b"overlayfs": {CONTAINER.encode(): {b"name": b"moby/300/" + CONTAINER.encode()}}}
    moby: Tree = {b"images": {tag.encode(): record}, b"snapshots": snapshot}
    write(home / "io.containerd.metadata.v1.bolt/meta.db", bolt({b"v1": {b"moby": moby, b"version": b"\x04"}}))
    kept: Tree = {b"moby/300/" + CONTAINER.encode(): {b"id": b"\xac\x02", b"kind": b"\x02"}}
    write(home / "io.containerd.snapshotter.v1.overlayfs/metadata.db", bolt({b"v1": {b"snapshots": kept}}))
    return digest
