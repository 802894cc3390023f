"""Images as clients of API 1.25 to 1.44 use them, and what older ones see of the same."""

import json
import time
from typing import Any

import pytest

from tests.integration.shoald import Api
from tests.support.image_api import build_messages, import_image, tar

pytestmark = pytest.mark.root


def listed(api: Api, **query: Any) -> dict[str, Any]:
    return {image["Id"]: image for image in api.ok("GET", "/images/json", **query)}


@pytest.mark.promise(
    "1.25/images.prune.post",
    "1.28/images.prune.query.filters.until",
    "1.29/images.prune.query.filters.label",
    "1.29/images.prune.query.filters.label!",
)
def test_image_prune_removes_unused_images_and_reports_the_space(images: Api) -> None:
    loose, kept = import_image(images, size=5000), import_image(images, "", "LABEL keep=yes")
    named, used = import_image(images, "named"), import_image(images, "used", "CMD true")
    images.ok("POST", "/containers/create", {"Image": "used"})
    images.create()  # of busybox, which stays for it
    assert images.ok("POST", "/images/prune", filters={"until": ["1h"]}) == {
        "ImagesDeleted": None,
        "SpaceReclaimed": 0,
    }
    assert images.ok("POST", "/images/prune", filters={"label": ["absent"]})["ImagesDeleted"] is None
    began = time.time()
    report = images.ok("POST", "/images/prune", filters={"label!": ["keep"]})
    assert {"Deleted": loose} in report["ImagesDeleted"]
    assert report["SpaceReclaimed"] == 5000
    assert {kept, named, used} < listed(images).keys()
    report = images.ok("POST", "/images/prune", filters={"dangling": {"false": True}, "label!": ["keep"]})
    assert {"Untagged": "named:latest"} in report["ImagesDeleted"]
    assert {kept, used} < listed(images).keys()
    assert named not in listed(images)
    for bad in ({"odd": ["1"]}, {"dangling": ["odd"]}, {"until": ["odd"]}):
        assert images("POST", "/images/prune", filters=bad).status == 400
    events = images("GET", "/events", since=str(began), until=str(time.time()), filters={"event": ["prune"]}).body
    told = json.loads(events.splitlines()[0])
    assert (told["Type"], told["Actor"]["Attributes"]["reclaimed"]) == ("image", "5000")


def test_a_prune_takes_the_steps_of_a_build_with_its_image(images: Api) -> None:
    build_messages(images, "FROM busybox", "LABEL a=1", "LABEL b=1", t="kept")
    build_messages(images, "FROM busybox", "LABEL a=1", "LABEL b=2")
    before = len(listed(images, all=1))
    images.ok("POST", "/images/prune")
    assert len(listed(images, all=1)) == before - 1
    images.ok("DELETE", "/images/kept")
    assert len(listed(images, all=1)) == before - 3


@pytest.mark.promise(
    "1.25/images.list.response.[].SharedSize",
    "1.25/images.list.response.[].Containers",
    "1.25/images.list.query.filters.reference",
    "1.41/images.list.query.filter",
    "1.42/images.list.query.shared-size",
    "1.43/images.list.response.[].RepoTags",
    "1.43/images.list.response.[].RepoDigests",
    "1.44/images.list.query.filters.until",
    "1.44/images.list.response.[].VirtualSize",
)
def test_image_list_fields_depend_on_the_api_version(images: Api) -> None:
    base, alone = import_image(images, "base", size=4000), import_image(images)
    build_messages(images, "FROM base", "LABEL a=1", t="above")
    found = listed(images)
    assert (found[alone]["RepoTags"], found[alone]["RepoDigests"]) == ([], [])
    assert {(image["SharedSize"], image["Containers"]) for image in found.values()} == {(-1, -1)}
    assert not any("VirtualSize" in image for image in found.values())
    shared = listed(images, **{"shared-size": 1})
    assert (shared[base]["SharedSize"], shared[alone]["SharedSize"]) == (4000, 0)
    assert listed(images.at("1.41"), **{"shared-size": 1})[base]["SharedSize"] == -1
    assert listed(images, filters={"reference": ["bas*"]}).keys() == {base}
    assert listed(images, filter="base").keys() == found.keys()
    assert listed(images.at("1.40"), filter="base").keys() == {base}
    assert listed(images.at(""), filter="base").keys() == {base}
    assert alone not in listed(images, filters={"until": ["1h"]})
    assert alone in listed(images, filters={"until": ["0s"]})
    assert images("GET", "/images/json", filters={"until": ["odd"]}).status == 400
    old = listed(images.at("1.24"))[alone]
    assert (old["RepoTags"], old["RepoDigests"]) == (["<none>:<none>"], ["<none>@<none>"])
    assert old["VirtualSize"] == old["Size"]
    assert found[alone]["ParentId"] == ""
    assert not {"SharedSize", "Containers", "ParentId"} & old.keys()


@pytest.mark.promise(
    "1.25/images.inspect.response.OsVersion",
    "1.31/images.inspect.response.Metadata",
    "1.31/images.inspect.response.Metadata.LastTagTime",
    "1.41/images.inspect.response.Variant",
    "1.44/images.inspect.response.Created",
    "1.44/images.inspect.response.VirtualSize",
)
def test_image_inspect_fields_depend_on_the_api_version(images: Api) -> None:
    config = {"architecture": "amd64", "os": "linux", "variant": "v3", "os.version": "6.1", "rootfs": {"diff_ids": []}}
    manifest = [{"Config": "c.json", "Layers": [], "RepoTags": None}]
    archive = tar(**{"c.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()})
    image = json.loads(images("POST", "/images/load", archive).body.splitlines()[-1])["stream"].split()[-1]
    found = images.ok("GET", f"/images/{image}/json")
    assert found["Variant"] == "v3"
    assert found["OsVersion"] == "6.1"
    assert ("Created" in found) == 0
    assert ("VirtualSize" in found) == 0
    assert found["Metadata"] == {"LastTagTime": "0001-01-01T00:00:00Z"}
    images.ok("POST", f"/images/{image}/tag", repo="tagged")
    assert images.ok("GET", f"/images/{image}/json")["Metadata"]["LastTagTime"][:2] == "20"
    old = images.at("1.24").ok("GET", f"/images/{image}/json")
    assert (old["Created"], old["VirtualSize"]) == ("0001-01-01T00:00:00Z", 0)
    assert not {"Variant", "OsVersion", "Metadata"} & old.keys()
