"""What API 1.46 to 1.51 say of images, and what they ask of them."""

import json
import time
from pathlib import Path
from typing import Any

import pytest

from tests.integration.cli import Cli
from tests.integration.shoald import NEWEST, Api
from tests.support.image_api import build_messages
from worker.engine.images.platforms import HOST

pytestmark = pytest.mark.root
HERE = json.dumps({"os": "linux", "architecture": HOST.architecture})
ELSEWHERE = json.dumps({"os": "linux", "architecture": "s390x"})
NOBODY = "127.0.0.1:9/x"
"""An image's name in a registry that no one serves."""


@pytest.fixture
def newest(images: Api) -> Api:
    return images.at(NEWEST)


@pytest.mark.promise(
    "1.46/images.push.query.platform", "1.48/images.history.query.platform", "1.48/images.get-one.query.platform",
    "1.48/images.get-many.query.platform", "1.49/images.inspect.query.platform", "1.50/images.remove.query.platforms",
)  # fmt: skip
@pytest.mark.parametrize(
    ("method", "path", "name", "older"),
    [
        ("GET", f"/images/{NOBODY}/json", "platform", "1.48"),
        ("GET", f"/images/{NOBODY}/history", "platform", "1.47"),
        ("GET", f"/images/{NOBODY}/get", "platform", "1.47"),
        ("GET", f"/images/get?names={NOBODY}", "platform", "1.47"),
        ("POST", f"/images/{NOBODY}/push", "platform", "1.45"),
        ("DELETE", f"/images/{NOBODY}", "platforms", "1.49"),
    ],
)
def test_an_image_of_another_platform_is_not_taken_for_the_wanted_one(
    newest: Api, method: str, path: str, name: str, older: str
) -> None:
    newest.ok("POST", "/images/busybox/tag", repo=NOBODY)
    path, _, more = path.partition("?")
    query: dict[str, Any] = dict([more.split("=")]) if more else {}
    refused = newest(method, path, **query, **{name: ELSEWHERE})
    assert refused.status == 404
    assert "does not match the specified platform (linux/s390x)" in refused.message
    for odd, words in (("linux/amd64", "failed to parse platform"), ('{"os": "linux"}', "both OS and Architecture")):
        refused = newest(method, path, **query, **{name: odd})
        assert refused.status == 400
        assert words in refused.message
    assert newest.ok("GET", f"/images/{NOBODY}/json")["RepoTags"] == [f"{NOBODY}:latest", "busybox:latest"]
    assert newest(method, path, **query, **{name: HERE}).status == 200
    newest.ok("POST", "/images/busybox/tag", repo=NOBODY)
    assert newest.at(older)(method, path, **query, **{name: ELSEWHERE}).status == 200


@pytest.mark.promise("1.48/images.load.query.platform")
def test_only_an_archive_of_the_wanted_platform_is_loaded(newest: Api) -> None:
    archive = newest("GET", "/images/busybox/get").body
    said = newest("POST", "/images/load", archive, platform=ELSEWHERE).body
    assert b"does not match the specified platform: wanted linux/s390x" in said
    assert b"Loaded image: busybox:latest" in newest("POST", "/images/load", archive, platform=HERE).body


def test_several_platforms_are_refused(newest: Api) -> None:
    refused = newest("GET", "/images/busybox/json", platform=HERE, manifests=1)
    assert refused.message == "conflicting options: manifests and platform options cannot both be set"


@pytest.mark.promise(
    "1.51/images.list.response.[].Containers",
    "1.47/images.list.query.manifests",
    "1.47/images.list.response.[].Manifests",
    "1.48/images.inspect.query.manifests",
    "1.48/images.inspect.response.Manifests",
)
def test_the_list_tells_how_many_containers_use_an_image(newest: Api) -> None:
    newest.create("one")
    newest.create("two")
    for version, number in (("1.46", -1), ("1.50", -1), (NEWEST, 2)):
        (image,) = newest.at(version).ok("GET", "/images/json", filters={"reference": ["busybox"]}, manifests=1)
        assert image["Containers"] == number
        assert ("Manifests" in image) == (version != "1.46")
    (manifest,) = image["Manifests"]
    assert len(manifest["ImageData"]["Containers"]) == 2
    assert newest.ok("GET", "/images/busybox/json", manifests=1)["Manifests"] == [manifest]


@pytest.mark.promise(
    *(f"1.50/images.inspect.response.Config.{name}" for name in ("Hostname", "Domainname", "AttachStdin", "Tty")),
    *(f"1.50/images.inspect.response.Config.{name}" for name in ("AttachStdout", "AttachStderr", "OpenStdin", "Image")),
    *(f"1.50/images.inspect.response.Config.{name}" for name in ("StdinOnce", "NetworkDisabled", "MacAddress")),
    "1.50/images.inspect.response.Config.StopTimeout",
)
def test_settings_of_containers_are_no_part_of_an_image(newest: Api) -> None:
    config, older = (newest.at(version).ok("GET", "/images/busybox/json")["Config"] for version in (NEWEST, "1.49"))
    assert set(config) == {"User", "Env", "Cmd", "Volumes", "WorkingDir", "Entrypoint", "OnBuild", "Labels"}
    assert {"Hostname", "AttachStdin", "Image"} <= older.keys()


@pytest.mark.promise("1.46/misc.events.response.events.image.create")
def test_events_report_images_that_were_made(newest: Api) -> None:
    since = time.time()
    container = newest.create("", "true")
    made = newest.ok("POST", "/commit", {}, container=container)["Id"]
    query = {
        "since": f"{since:.6f}",
        "until": f"{time.time():.6f}",
        "filters": {"event": ["create"], "type": ["image"]},
    }
    for version, told in ((NEWEST, [made]), ("1.45", [])):
        lines = newest.at(version)("GET", "/events", **query).body.splitlines()
        assert [json.loads(line)["Actor"]["ID"] for line in lines] == told


@pytest.mark.promise(
    *(f"1.48/images.build-prune.query.{name}" for name in ("reserved-space", "max-used-space", "min-free-space"))
)
def test_a_prune_of_the_cache_keeps_within_its_limits(newest: Api) -> None:
    """A step shares its bytes with images: a limit for bytes does not concern it."""

    def pruned(version: str, **limits: int) -> int:
        build_messages(newest, "FROM busybox", "LABEL limits=1")
        return len(newest.at(version).ok("POST", "/build/prune", all=1, **limits)["CachesDeleted"] or [])

    assert pruned(NEWEST, **{"reserved-space": 10**10}) == 0
    assert pruned(NEWEST, **{"max-used-space": 10**10}) == 0
    assert pruned(NEWEST, **{"min-free-space": 1}) == 0
    assert pruned("1.47", **{"reserved-space": 10**10}) == 1  # the older name is keep-storage


def test_image_endpoints_select_one_platform_of_a_multi_platform_image(newest: Api, tmp_path: Path) -> None:
    (tmp_path / "c").mkdir()
    (tmp_path / "c/Dockerfile").write_text("FROM scratch\nARG TARGETARCH\nCOPY Dockerfile /$TARGETARCH\n")
    platforms = f"--platform=linux/{HOST.architecture},linux/s390x"
    Cli(newest, tmp_path)("build", platforms, "--load", "-t", "both", str(tmp_path / "c"))

    def architecture(**query: str) -> tuple[str, list[str]]:
        found = newest.ok("GET", "/images/both/json", **query)
        return found["Architecture"], found["RepoTags"]

    assert architecture() == architecture(platform=HERE) == (HOST.architecture, ["both:latest"])
    assert architecture(platform=ELSEWHERE) == ("s390x", ["both:latest"])
    history = newest.ok("GET", "/images/both/history", platform=ELSEWHERE)
    assert history[0]["Id"] == newest.ok("GET", "/images/both/json", platform=ELSEWHERE)["Id"]
    whole, one = newest("GET", "/images/both/get").body, newest("GET", "/images/both/get", platform=ELSEWHERE).body
    assert newest("DELETE", "/images/both", platforms=ELSEWHERE).status == 200
    assert newest("GET", "/images/both/json", platform=ELSEWHERE).status == 404
    assert architecture() == (HOST.architecture, ["both:latest"])
    newest.ok("DELETE", "/images/both")
    for archive, query in ((one, {}), (whole, {"platform": ELSEWHERE})):
        assert b"Loaded image: both:latest" in newest("POST", "/images/load", archive, **query).body
        assert architecture() == ("s390x", ["both:latest"])
        newest.ok("DELETE", "/images/both")
