"""What comes over, and as which wish."""

import json
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from cli.host.dockerimport import networks
from cli.host.dockerimport.containers import create_request
from cli.host.dockerimport.plan import Existing, plan_import
from cli.host.dockerimport.report import format_summary
from cli.host.dockerimport.source import KINDS, Container, Image, MountPoint, Network, Source, Volume
from tests.unit.cli.dockerimport import root as docker

APP = Image("sha256:" + "a" * 64, b"{}", (), ("app:1", "app:latest"))
OLD = Image("sha256:" + "b" * 64, b"{}", (), ())
VOLUME = Volume("db", {}, {}, Path("/x"))


def a_container(name: str = "web", letter: str = "c", host: dict[str, Any] | None = None, **fields: Any) -> Container:
    basis: dict[str, Any] = {
        "id": letter * 64,
        "name": name,
        "image": APP.id,
        "config": {"Image": "app:1", "Cmd": ["sh"], "Entrypoint": None, "Hostname": letter * 12},
        "host_config": host or {},
        "endpoints": {},
        "mounts": (),
        "upper": Path("/x"),
        "running": False,
    }
    return Container(**(basis | fields))


def test_existing_objects_are_skipped_and_images_keep_their_names() -> None:
    source = Source([APP, OLD], [VOLUME], (), [a_container()])
    plan = plan_import(source, Existing(), KINDS)
    assert plan.lines() == ["image app:1", "volume db", "container web"]
    there = Existing(images={APP.id}, tags={"app:1": APP.id, "app:latest": OLD.id}, volumes={"db"}, containers={"web"})
    plan = plan_import(source, there, KINDS)
    assert plan.lines() == []
    assert format_summary([], plan.left).splitlines() == [
        "imported: nothing",
        "skipped: image app:latest: another image already has this name",
        "skipped: image app:1, volume db, container web: it already exists",
        "skipped: image 1 without a name: no container uses them",
    ]
    assert plan_import(source, Existing(), ["volume"]).lines() == ["volume db"]


def test_an_empty_target_volume_is_filled_if_the_source_has_data() -> None:
    there = Existing(volumes={"db"}, empty={"db"})
    assert plan_import(Source((), [VOLUME]), there, KINDS).lines() == ["volume db"]
    assert plan_import(Source((), [replace(VOLUME, empty=True)]), there, KINDS).lines() == []


def test_an_image_that_is_there_gets_the_names_that_it_lacks() -> None:
    plan = plan_import(Source([APP]), Existing(images={APP.id}, tags={"app:1": APP.id}), KINDS)
    assert [tags for _, tags in plan.images] == [["app:latest"]]


def test_an_image_without_a_name_comes_for_its_container() -> None:
    plan = plan_import(Source([OLD], (), (), [a_container(image=OLD.id)]), Existing(), KINDS)
    assert plan.lines() == [f"image {OLD.id}", "container web"]


def test_containers_come_after_those_they_join() -> None:
    first = a_container("a", "1", {"NetworkMode": "container:" + "3" * 64})
    second = a_container("b", "2", {"Links": ["a:alias"], "PidMode": "container:d"})
    circle = [a_container("c", "3", {"IpcMode": "container:d"}), a_container("d", "4", {"PidMode": "container:c"})]
    plan = plan_import(Source((), (), (), [first, second, *circle]), Existing(), ["container"])
    assert [container.name for container in plan.containers] == ["d", "c", "a", "b"]


def test_a_container_keeps_its_volumes_and_addresses() -> None:
    """Also volumes without a name, which dockerd named, and those of other containers."""
    mounts = [
        MountPoint("volume", "/data", "db", writable=True),
        MountPoint("volume", "/made", "e" * 64, writable=True),
        MountPoint("volume", "/typed", "f" * 64, writable=True),
        MountPoint("bind", "/lent", "/srv/x", writable=False),
    ]
    host = {"Binds": ["db:/data:rw"], "VolumesFrom": ["other"], "Mounts": [{"Type": "volume", "Target": "/typed"}]}
    asked = {
        "IPAMConfig": {"IPv4Address": "10.1.0.9"},
        "Aliases": ["db", "c" * 12],
        "DesiredMacAddress": "02:42:0a:01:00:09",
    }
    container = a_container(host=host, mounts=mounts, endpoints={"back": asked | {"IPAddress": "10.1.0.9"}})
    create_body = create_request(container, "app:1", {})
    assert create_body["HostConfig"] == {
        "Binds": ["db:/data:rw", f"{'e' * 64}:/made", "/srv/x:/lent:ro"],
        "Mounts": [{"Type": "volume", "Target": "/typed", "Source": "f" * 64}],
    }
    assert create_body["NetworkingConfig"]["EndpointsConfig"] == {
        "back": {"IPAMConfig": {"IPv4Address": "10.1.0.9"}, "Aliases": ["db"], "MacAddress": "02:42:0a:01:00:09"}
    }
    assert create_body["Entrypoint"] == [""], "the image's would come instead of none"
    assert create_body["Hostname"] == "c" * 12


def test_ids_of_the_source_become_names() -> None:
    names = {"1" * 64: "web", "2" * 64: "shop_default"}
    joined = create_request(a_container(host={"NetworkMode": "container:" + "1" * 64}), "app:1", names)
    assert joined["HostConfig"]["NetworkMode"] == "container:web"
    assert "Hostname" not in joined, "it is the other's"
    placed = create_request(a_container(host={"NetworkMode": "2" * 64}, endpoints={"2" * 64: {}}), "app:1", names)
    assert placed["HostConfig"]["NetworkMode"] == "shop_default"
    assert placed["NetworkingConfig"]["EndpointsConfig"] == {"shop_default": {}}


def test_a_network_keeps_its_subnet() -> None:
    chosen = networks.read(docker.network("shop_default")[8:])
    assert isinstance(chosen, Network)
    assert chosen.free_subnet
    assert chosen.create_body["IPAM"]["Config"] == [{"Subnet": "172.18.0.0/16", "Gateway": "172.18.0.1"}]
    assert chosen.create_body["Labels"] == {"com.docker.compose.network": "default"}
    config = [
        {"PreferredPool": "10.1.0.0/24", "SubPool": "10.1.0.128/25", "Gateway": "", "AuxAddresses": {"x": "10.1.0.2"}}
    ]
    asked = networks.read(docker.network("back", ipamV4Config=json.dumps(config), internal=True)[8:])
    assert isinstance(asked, Network)
    assert not asked.free_subnet
    assert asked.create_body["Internal"]
    assert asked.create_body["IPAM"]["Config"] == [
        {"Subnet": "10.1.0.0/24", "IPRange": "10.1.0.128/25", "AuxiliaryAddresses": {"x": "10.1.0.2"}}
    ]
