"""GET /system/df: sizes as they are, counted once, and quickly."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.shoald import Api
from tests.support.image_api import build_messages, import_image
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root
MANY = 100
QUICK_S = 0.1


@pytest.mark.promise("1.25/misc.df.get")
def test_disk_usage_has_the_size_of_each_object(images: Api) -> None:
    base = import_image(images, "base", size=4000)
    build_messages(images, "FROM base", "LABEL a=1", t="above")
    volumes = ["used:/v", "/tmp:/t"]
    container = images.run("writes", "sh", "-c", "head -c 3000 /dev/zero >/f; head -c 500 /dev/zero >/v/f",
                           host={"Binds": volumes})  # fmt: skip
    images.ok("POST", f"/containers/{container}/wait")
    images.ok("POST", "/volumes/create", {"Name": "free"})
    images.ok("POST", "/volumes/create", {"Name": "mount", "DriverOpts": {"type": "tmpfs", "device": "tmpfs"}})
    found = images.ok("GET", "/system/df")
    sizes = {image["Id"]: image for image in found["Images"]}
    assert (sizes[base]["Size"], sizes[base]["SharedSize"], sizes[base]["Containers"]) == (4000, 4000, 0)
    busybox = images.inspect(container)["Image"]
    assert (sizes[busybox]["SharedSize"], sizes[busybox]["Containers"]) == (0, 1)
    assert found["LayersSize"] == sizes[busybox]["Size"] + 4000
    (writes,) = found["Containers"]
    assert 3000 <= writes["SizeRw"] < 4000
    assert writes["SizeRootFs"] == writes["SizeRw"] + sizes[busybox]["Size"]
    used = {volume["Name"]: volume["UsageData"] for volume in found["Volumes"]}
    assert used == {"used": {"RefCount": 1, "Size": 500}, "free": {"RefCount": 0, "Size": 0}}, "mounts are left out"
    assert [step["Parents"] for step in found["BuildCache"]] == [[base]]


@pytest.mark.promise(
    "1.31/misc.df.response.BuilderSize", "1.42/misc.df.query.type", "1.44/misc.df.response.Images[].VirtualSize"
)
def test_disk_usage_returns_only_the_requested_types(images: Api) -> None:
    import_image(images)
    found = images.ok("GET", "/system/df", type="volume")
    assert found == {"LayersSize": 0, "Images": None, "Containers": None, "Volumes": [], "BuildCache": None}
    assert images("GET", "/system/df", type="odd").status == 400
    old = images.at("1.41").ok("GET", "/system/df", type="odd")
    assert old["BuilderSize"] == 0
    assert {image["VirtualSize"] - image["Size"] for image in old["Images"]} == {0}
    assert ["<none>:<none>"] in [image["RepoTags"] for image in old["Images"]]
    assert "BuildCache" not in images.at("1.37").ok("GET", "/system/df")


@pytest.mark.promise("1.42/misc.df.concurrent")
def test_disk_usage_with_many_objects_and_concurrent_clients(images: Api) -> None:
    for number in range(MANY):
        import_image(images, f"many{number}")
        images.create(f"c{number}")
    took: list[float] = []
    deadline = time.monotonic() + DEADLINE_S
    while min(took, default=1) >= QUICK_S:  # this machine may have other work
        assert time.monotonic() < deadline, took
        began = time.monotonic()
        found = images.ok("GET", "/system/df")
        took.append(time.monotonic() - began)
    assert (len(found["Images"]), len(found["Containers"])) == (MANY + 1, MANY)
    with ThreadPoolExecutor(8) as threads:
        answers = list(threads.map(lambda _: images.ok("GET", "/system/df"), range(8)))
    assert all(answer["Containers"] == found["Containers"] for answer in answers)
