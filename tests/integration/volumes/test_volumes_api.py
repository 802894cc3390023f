"""Volumes as clients of API 1.25 to 1.44 use them, and what older ones see of the same."""

import json
import time
from pathlib import Path
from typing import Any

import pytest

from tests.integration.cli import Cli
from tests.integration.shoald import Api

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]
ANONYMOUS = "com.docker.volume.anonymous"


def make(api: Api, name: str = "", **body: Any) -> str:
    return str(api.ok("POST", "/volumes/create", {"Name": name} | body)["Name"])


def prune(api: Api, **filters: list[str]) -> list[str]:
    return sorted(api.ok("POST", "/volumes/prune", filters=filters)["VolumesDeleted"])


@pytest.mark.promise(
    "1.25/volumes.prune.post",
    "1.42/volumes.prune.default",
    "1.42/volumes.prune.query.filters.all",
    "1.41/misc.events.response.events.volume.prune",
)
def test_a_prune_keeps_named_volumes(api: Api) -> None:
    """And whatever a container refers to, running or not, and data that is not the engine's own."""
    used = make(api)
    api.create("", host={"Binds": [f"{used}:/data"]})
    make(api, "elsewhere", DriverOpts={"type": "tmpfs", "device": "tmpfs"})
    free, named = make(api), make(api, "named")
    place = Path(api.ok("GET", f"/volumes/{free}")["Mountpoint"])
    (place / "file").write_bytes(b"x" * 5000)
    report = api.ok("POST", "/volumes/prune")
    assert report == {"VolumesDeleted": [free], "SpaceReclaimed": 5000}
    assert not place.exists()
    assert prune(api) == []
    assert prune(api, all=["true"]) == [named]
    assert [volume["Name"] for volume in api.ok("GET", "/volumes")["Volumes"]] == sorted([used, "elsewhere"])
    events = api("GET", "/events", since="1", until=str(time.time()), filters={"event": ["prune"], "type": ["volume"]})
    assert [json.loads(line)["Actor"]["Attributes"] for line in events.body.splitlines()][-3:] == [
        {"reclaimed": "5000"},
        {"reclaimed": "0"},
        {"reclaimed": "0"},
    ]


def test_a_prune_by_an_older_client_also_removes_named_volumes(api: Api) -> None:
    both = sorted([make(api), make(api, "named")])
    assert prune(api.at("1.41")) == both


@pytest.mark.promise("1.29/volumes.prune.query.filters.label", "1.29/volumes.prune.query.filters.label!")
def test_a_prune_by_labels(api: Api) -> None:
    gold, silver = (make(api, Labels={"tier": tier}) for tier in ("gold", "silver"))
    bare = make(api)
    assert prune(api, label=["tier=gold"]) == [gold]
    assert prune(api, **{"label!": ["tier"]}) == [bare]
    assert prune(api, label=["tier"]) == [silver]
    for wrong in ({"until": ["1h"]}, {"colour": ["red"]}, {"all": ["maybe"]}, {"all": ["0", "1"]}):
        assert api("POST", "/volumes/prune", filters=wrong).status == 400, wrong


@pytest.mark.promise(
    "1.25/volumes.inspect.response.Options",
    "1.25/volumes.inspect.response.UsageData",
    "1.25/volumes.list.query.filters.label",
    "1.25/volumes.remove.query.force",
    "1.31/volumes.inspect.response.CreatedAt",
)
def test_reported_fields_of_a_volume(api: Api) -> None:
    options = {"type": "tmpfs", "device": "tmpfs"}
    make(api, "ram", DriverOpts=options, Labels={"tier": "gold"})
    anonymous = make(api)
    ram = api.ok("GET", "/volumes/ram")
    assert ram["Options"] == options
    assert ram["Labels"] == {"tier": "gold"}
    assert "UsageData" not in ram
    assert ram["CreatedAt"].startswith(time.strftime("%Y-%m-%dT", time.gmtime()))
    for wanted, names in (("tier", ["ram"]), ("tier=gold", ["ram"]), ("tier=x", []), (ANONYMOUS, [anonymous])):
        listed = api.ok("GET", "/volumes", filters={"label": [wanted]})["Volumes"]
        assert [volume["Name"] for volume in listed] == names
    assert api("DELETE", "/volumes/nosuch").status == 404
    assert api("DELETE", "/volumes/nosuch", force=1).status == 204


def test_the_label_of_anonymous_volumes(api: Api) -> None:
    """Also of those that a container brings; clients from before the label do not see it."""
    container = api.create("", Volumes={"/data": {}})
    name = api.inspect(container)["Mounts"][0]["Name"]
    old = api.at("1.24")
    assert api.ok("GET", f"/volumes/{name}")["Labels"] == {ANONYMOUS: ""}
    assert old.ok("GET", f"/volumes/{name}")["Labels"] is None
    assert [volume["Labels"] for volume in old.ok("GET", "/volumes")["Volumes"]] == [None]
    assert old.ok("POST", "/volumes/create", {})["Labels"] is None


def test_volumes_of_a_cluster_are_refused_by_name(api: Api) -> None:
    body = {"Name": "far", "ClusterVolumeSpec": {"Group": "fast"}}
    refused = api("POST", "/volumes/create", body)
    assert (refused.status, refused.message) == (501, "ClusterVolumeSpec is not supported by this engine")
    assert api.at("1.41")("POST", "/volumes/create", body).status == 201  # to older clients it means nothing
    update = api("PUT", "/volumes/far", {"Spec": {"Availability": "drain"}}, version=1)
    assert update.status == 501
    assert "cluster volumes are not supported" in update.message


def test_the_docker_cli_manages_volumes(api: Api, tmp_path: Path) -> None:
    cli = Cli(api, tmp_path)
    anonymous = cli("volume", "create").strip()
    cli("volume", "create", "--label", "tier=gold", "-o", "type=tmpfs", "-o", "device=tmpfs", "ram")
    cli("volume", "create", "named")
    assert cli("volume", "inspect", "-f", "{{.Options.type}} {{.Labels.tier}}", "ram") == "tmpfs gold\n"
    assert cli("volume", "ls", "-q", "-f", "label=tier") == "ram\n"
    said = cli("volume", "prune", "-f")
    assert said == f"Deleted Volumes:\n{anonymous}\n\nTotal reclaimed space: 0B\n"
    assert "named" in cli("volume", "prune", "-f", "--all")
    assert cli("volume", "rm", "-f", "ram", "nosuch") == "ram\nnosuch\n"
    assert cli("volume", "ls", "-q") == ""


def test_a_volume_is_filled_from_the_image_before_its_first_use(api: Api) -> None:
    """dockerd fills volumes when it creates a container, so the container that brought the volume need never run."""
    data = api.create("data", "true", host={"Binds": ["filled:/etc"]})
    assert "passwd" in api.output("ls", "/etc/../x", host={"Binds": ["filled:/x"]}).split()
    api.create("late", "true", host={"Binds": ["left:/etc"]})
    api.ok("DELETE", "/containers/late")
    assert "passwd" in api.output("ls", "/x", host={"Binds": ["left:/x"]}).split()
    assert "passwd" in api.output("ls", "/etc", host={"VolumesFrom": [data]}).split()


def test_a_volume_over_a_file_is_refused_unless_another_mount_hides_the_file(api: Api) -> None:
    host: dict[str, Any] = {"Binds": ["data:/etc/passwd"]}
    refused = api("POST", "/containers/create", {"Image": "busybox", "HostConfig": host})
    assert (refused.status, refused.message) == (400, "cannot mount volume over existing file, file exists /etc/passwd")
    assert api("GET", "/volumes/data").status == 404
    assert api.output("stat", "-c", "%F", "/etc/passwd", host=host | {"Tmpfs": {"/etc": ""}}) == "directory\n"
