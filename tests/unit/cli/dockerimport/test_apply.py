"""A plan carried out, on an engine that keeps things in memory and volumes in a directory."""

import errno
import io
import itertools
import json
import os
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any

import pytest

from api.errors import Conflict, NotFound
from cli.host.dockerimport import apply
from cli.host.dockerimport.apply import HALF_MADE, Importer, hold_import_lock, list_existing
from cli.host.dockerimport.dataroot import DataRoot
from cli.host.dockerimport.plan import plan_import
from cli.host.dockerimport.report import Reporter
from cli.host.dockerimport.source import KINDS
from tests.unit.cli.dockerimport import root as docker

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="owners need root")


class Engine:
    """As much of one as an import asks."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.images: dict[str, dict[str, Any]] = {}
        self.volumes: dict[str, dict[str, Any]] = {}
        self.networks: dict[str, dict[str, Any]] = {}
        self.containers: dict[str, dict[str, Any]] = {}
        self.refused: dict[str, Exception] = {}
        """By the path of a request."""
        self._numbers = itertools.count()

    def get(self, path: str, **query: Any) -> Any:
        lists = {
            "/info": {"DockerRootDir": str(self.home)},
            "/images/json": [{"Id": image["Id"]} for image in self.images.values()],
            "/volumes": {"Volumes": list(self.volumes.values())},
            "/networks": list(self.networks.values()),
            "/containers/json": [
                {"Id": identity, "Names": [f"/{container['name']}"]}
                for identity, container in self.containers.items()
                if "volume" not in query.get("filters", {})
            ],
        }
        if path in lists:
            return lists[path]
        kind, _, name = path.strip("/").removesuffix("/json").partition("/")
        if kind == "containers":
            return {"GraphDriver": {"Data": {"UpperDir": str(self.home / name / "upper")}}}
        if name not in self.images:
            raise NotFound(f"no such image: {name}")
        return self.images[name]

    def post(self, path: str, body: Any = None, **query: Any) -> Any:
        if path in self.refused:
            raise self.refused[path]
        if path == "/volumes/create":
            place = self.home / "volumes" / body["Name"]
            place.mkdir(parents=True, exist_ok=True)
            self.volumes[body["Name"]] = {"Name": body["Name"], "Driver": "local", "Mountpoint": str(place)}
            return self.volumes[body["Name"]]
        if path == "/networks/create":
            self.networks[body["Name"]] = body
        if path == "/containers/create":
            identity = f"id{next(self._numbers)}"
            (self.home / identity / "upper").mkdir(parents=True)
            self.containers[identity] = body | query
            return {"Id": identity}
        if path.endswith("/rename"):
            self.containers[path.split("/")[2]] |= query
        return None

    def delete(self, path: str, **query: Any) -> None:
        kind, name = path.strip("/").split("/")
        del getattr(self, kind)[name]

    def load(self, archive: Iterable[bytes]) -> None:
        assert b"manifest.json" in b"".join(archive)
        image = {"Id": self.coming, "Comment": "", "RepoTags": ["app:1"], "RootFS": {"Layers": []}}
        self.images |= {self.coming: image, "app:1": image}

    coming = ""


@pytest.fixture
def engine(tmp_path: Path) -> Engine:
    (tmp_path / "engine").mkdir()
    return Engine(tmp_path / "engine")


@pytest.fixture
def source(tmp_path: Path, engine: Engine) -> DataRoot:
    """An image, a volume with a file, a network, and a container that wrote a file."""
    engine.coming = docker.image(tmp_path, ["app:1"])
    docker.volumes(tmp_path, db={})
    (tmp_path / "volumes/db/_data/rows").write_text("many")
    docker.networks(tmp_path, docker.network("shop_default"))
    upper = docker.container(tmp_path, "web", engine.coming, State={"Running": True})
    (upper / "written").write_text("here")
    return DataRoot(tmp_path)


def carried(
    engine: Any, source: DataRoot, tell: Reporter | None = None, interfaces: Collection[str] = ("lo",)
) -> Importer:
    found, there = source.read(), list_existing(engine)
    carrier = Importer(engine, found, there, source.layers, tell or Reporter(io.StringIO(), 0), lambda: interfaces)
    carrier.import_all(plan_import(found, there, KINDS))
    return carrier


def test_each_object_is_imported_once(engine: Engine, source: DataRoot) -> None:
    out = io.StringIO()
    carrier = carried(engine, source, Reporter(out, 4))
    assert (carrier.done, carrier.failed) == (
        [("image", "app:1"), ("volume", "db"), ("network", "shop_default"), ("container", "web")],
        [],
    )
    assert (engine.home / "volumes/db/rows").read_text() == "many"
    assert (engine.home / "id0/upper/written").read_text() == "here"
    assert [container["name"] for container in engine.containers.values()] == ["web"]
    assert "was imported as stopped" in out.getvalue()
    again = carried(engine, source)
    assert (again.done, again.failed) == ([], [])


def test_an_incomplete_object_is_imported_again(engine: Engine, source: DataRoot) -> None:
    """A volume that is empty, one whose copy was begun, and a container that is not whole."""
    engine.post("/volumes/create", {"Name": "db"})
    docker.write(engine.home / "volumes/db.importing/old", b"half")
    engine.post("/containers/create", {}, name=HALF_MADE + "x")
    assert len(carried(engine, source).done) == 4
    assert os.listdir(engine.home / "volumes") == ["db"]
    assert os.listdir(engine.home / "volumes/db") == ["rows"]
    assert [container["name"] for container in engine.containers.values()] == ["web"]


@pytest.mark.parametrize("error", [Conflict("in use"), KeyboardInterrupt()])
def test_a_failed_import_leaves_no_incomplete_object(engine: Engine, source: DataRoot, error: Exception) -> None:
    engine.refused["/containers/id0/rename"] = error
    if isinstance(error, Conflict):
        (left,) = carried(engine, source).failed
        assert (left.name, left.why) == ("web", "in use")
    else:
        with pytest.raises(KeyboardInterrupt):
            carried(engine, source)
    assert engine.containers == {}


def test_the_import_continues_after_one_object_fails(engine: Engine, source: DataRoot, tmp_path: Path) -> None:
    for file in tmp_path.glob("overlay2/*/diff/big"):
        file.unlink()
    carrier = carried(engine, source)
    assert [failure.name for failure in carrier.failed] == ["app:1", "web"], "the container lacks its image"
    assert [name for _, name in carrier.done] == ["db", "shop_default"]


def test_no_container_begins_again_in_a_volume_whose_data_is_missing(
    engine: Engine, source: DataRoot, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = {"Type": "volume", "Name": "db", "Destination": "/data", "RW": True}
    docker.container(tmp_path, "store", engine.coming, "d" * 64, MountPoints={"/data": place})

    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(apply, "copy_tree", full)
        assert [failure.name for failure in carried(engine, source).failed] == ["db", "web", "store"]
    assert (engine.volumes, engine.containers) == ({}, {})
    assert [name for _, name in carried(engine, source).done] == ["db", "web", "store"]


def test_a_subnet_that_dockerd_still_has_is_not_taken(engine: Engine, tmp_path: Path) -> None:
    """Its bridges stay when it is stopped, with their addresses."""
    docker.image(tmp_path, [])
    config = json.dumps([{"PreferredPool": "10.1.0.0/24"}])
    docker.networks(tmp_path, docker.network("free"), docker.network("fixed", ipamV4Config=config))
    source = DataRoot(tmp_path)
    bridges = {network.name: network.bridge for network in source.read().networks}
    carrier = carried(engine, source, interfaces=bridges.values())
    assert engine.networks["free"]["IPAM"]["Config"] == []
    (left,) = carrier.failed
    assert f"ip link delete {bridges['fixed']}" in left.why
    assert carried(engine, source).done == [("network", "fixed")]
    assert engine.networks["fixed"]["IPAM"]["Config"] == [{"Subnet": "10.1.0.0/24"}]


def test_two_imports_cannot_run_at_once(engine: Any) -> None:
    with hold_import_lock(engine), pytest.raises(Conflict), hold_import_lock(engine):
        pass
    with hold_import_lock(engine):
        pass
