"""Builds as clients of API 1.25 to 1.44 ask for them, and what older ones see of the same."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.shoald import Api
from tests.support.image_api import build_messages, import_image, tar
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root


@pytest.mark.promise("1.30/images.build.response.aux")
def test_the_build_reports_the_image_id_to_clients(images: Api) -> None:
    steps = ("FROM busybox AS one", "LABEL a=1", "FROM busybox", "LABEL a=2")
    told = [message["aux"]["ID"] for message in build_messages(images, *steps, t="two") if "aux" in message]
    assert told[1:] == [images.ok("GET", "/images/two/json")["Id"]]
    assert told[0] != told[1]
    assert not any("aux" in message for message in build_messages(images.at("1.29"), *steps))


@pytest.mark.promise(
    "1.25/images.build.query.networkmode", "1.28/images.build.query.extrahosts", "1.29/images.build.query.target"
)
def test_the_environment_of_build_steps(images: Api) -> None:
    steps = ("FROM busybox AS first", "RUN ls /sys/class/net; cat /etc/hosts", "FROM first", "RUN false")
    said = build_messages(images, *steps, target="first", networkmode="none", extrahosts="far:10.9.8.7")
    output = "".join(message.get("stream", "") for message in said)
    assert "eth0" not in output
    assert "10.9.8.7\tfar" in output
    assert "Successfully built" in output
    answer = images("POST", "/build", tar(Dockerfile=b"FROM busybox"), target="absent")
    assert answer.status == 400


def test_version_2_without_a_session_builds_the_body(images: Api) -> None:
    build_messages(images, "FROM busybox", "LABEL a=1", version="2", t="made")
    assert images.ok("GET", "/images/made/json")["Config"]["Labels"]["a"] == "1"


def test_version_2_without_a_session_follows_the_rules_of_buildkit(images: Api) -> None:
    said = build_messages(
        images,
        *("FROM busybox AS files", "RUN mkdir /out && touch /out/f && chown 7:8 /out/f"),
        *("FROM busybox AS unneeded", "RUN false"),
        *(
            "FROM busybox",
            "COPY --from=files /out /out",
            "VOLUME /v",
            "RUN mkdir -p /v && echo kept >/v/f && printf said",
        ),
        "RUN --mount=type=secret,id=optional true",
        version="2",
        t="made",
    )
    assert images.output("sh", "-c", "stat -c %u:%g /out/f; cat /v/f", Image="made") == "7:8\nkept\n"
    assert {"id": "moby.image.id", "aux": {"ID": images.ok("GET", "/images/made/json")["Id"]}} in said
    assert " said\n" in "".join(message.get("stream", "") for message in said)
    assert said[-1] == {"stream": "Successfully tagged made:latest\n"}
    assert build_messages(images, "FROM busybox", "RUN exit 3", version="2")[-1]["errorDetail"]["code"] == 3
    assert images("POST", "/build", tar(Dockerfile=b"FROM busybox\nNONSENSE"), version="2").status == 400


@pytest.mark.parametrize(("command", "query"), [("exit 3", {}), ("true", {"rm": 0})], ids=["failed", "rm=0"])
def test_version_2_leaves_no_container(images: Api, command: str, query: dict[str, int]) -> None:
    build_messages(images, "FROM busybox", f"RUN {command}", version="2", nocache=1, **query)
    assert {image["Containers"] for image in images.ok("GET", "/system/df", type="image")["Images"]} == {0}


def test_an_empty_run_instruction_runs_the_images_command(images: Api) -> None:
    said = build_messages(images, "FROM busybox", 'ENTRYPOINT ["expr", "40"]', 'CMD ["+", "2"]', "RUN []")
    assert {"stream": "42\n"} in said


@pytest.mark.promise("1.25/images.build.query.cachefrom")
def test_cachefrom_reuses_the_steps_of_a_named_image(images: Api) -> None:
    import_image(images, "base")
    build_messages(images, "FROM base", "LABEL a=1", t="source")
    said = build_messages(images, "FROM base", "LABEL a=1", cachefrom=["source"])
    assert any("Using cache" in message.get("stream", "") for message in said)


@pytest.mark.promise("1.32/images.build.query.platform", "1.42/images.create.platform-of-import")
def test_build_for_a_platform(images: Api) -> None:
    def architecture(api: Api, name: str) -> str:
        found = api.ok("GET", f"/images/{name}/json")
        return "/".join(filter(None, (found["Os"], found["Architecture"], found.get("Variant"))))

    import_image(images, "far", platform="linux/arm/v7")
    import_image(images.at("1.31"), "near", platform="linux/arm/v7")
    assert (architecture(images, "far"), architecture(images, "near")) == ("linux/arm/v7", "linux/amd64")
    for wanted in ("linux/s390x", "linux/amd64"):  # the second finds nothing of the first in the cache
        build_messages(images, "FROM scratch", "COPY Dockerfile /", t="made", platform=wanted)
        assert architecture(images, "made") == wanted
    build_messages(images, "FROM far", "LABEL a=1", t="above", platform="linux/arm/v7")
    assert architecture(images, "above") == "linux/arm/v7"
    several = ("FROM --platform=linux/arm/v7 far AS far", "FROM busybox", "COPY --from=far /file /")
    assert build_messages(images, *several)[-1]["stream"].startswith("Successfully built")
    for bad in ("a b", "windows/amd64"):
        assert images("POST", "/build", tar(Dockerfile=b"FROM scratch"), platform=bad).status == 400


@pytest.mark.promise(
    "1.25/images.build.query.squash", "1.25/images.build.query.securityopt", "1.38/images.build.query.version",
    "1.40/images.build.query.outputs", "1.25/images.build.status.400",
)  # fmt: skip
def test_unsupported_build_parameters_are_refused(images: Api) -> None:
    def status(api: Api, file: bytes = b"FROM busybox", **query: object) -> tuple[int, str]:
        answer = api("POST", "/build", tar(Dockerfile=file), **query)
        return answer.status, "" if answer.status == 200 else answer.message

    assert status(images, version=1) == (200, "")
    assert status(images, version=3) == (400, 'invalid version "3"')
    assert status(images, squash=1) == (400, "squash is not supported: use a multi-stage build")
    assert status(images, securityopt=["a=b"])[0] == 400
    assert status(images, outputs=[{"Type": "local"}]) == (501, "outputs: only builds with version=2 have them")
    assert status(images, remote="client-session")[0] == 501
    assert status(images, b"NOTHING")[0] == 400
    old = images.at("1.24")
    assert {status(old, **{name: 2}) for name in ("version", "squash", "securityopt", "outputs")} == {(200, "")}
    assert json.loads(old("POST", "/build", tar(Dockerfile=b"FROM busybox")).body.splitlines()[-1]).keys() == {"stream"}


@pytest.mark.promise(
    "1.31/images.build-prune.post", "1.39/images.build-prune.query.all", "1.39/images.build-prune.query.keep-storage",
    "1.39/images.build-prune.query.filters.until", "1.39/images.build-prune.query.filters.id",
    "1.39/images.build-prune.response.CachesDeleted",
)  # fmt: skip
def test_pruning_the_build_cache(images: Api) -> None:
    steps = ("FROM busybox", "LABEL a=1", "LABEL a=2")

    def cached() -> int:
        said = build_messages(images, *steps, t="made")
        return sum("Using cache" in message.get("stream", "") for message in said)

    assert (cached(), cached()) == (0, 2)
    for spared in ({}, {"all": 1, "keep-storage": 1000}, {"all": 1, "filters": {"until": ["1h"]}}):
        assert images.ok("POST", "/build/prune", **spared) == {"CachesDeleted": None, "SpaceReclaimed": 0}
    assert cached() == 2
    last = images.ok("GET", "/images/made/json")["Id"]
    assert images.ok("POST", "/build/prune", all=1, filters={"id": [last]})["CachesDeleted"] == [last]
    assert cached() == 1
    assert len(images.ok("POST", "/build/prune", all=1)["CachesDeleted"]) == 2
    assert images.ok("GET", f"/images/{last}/json")["Id"] == last
    assert cached() == 0
    assert images.at("1.38").ok("POST", "/build/prune") == {"SpaceReclaimed": 0}
    assert cached() == 0
    build_messages(images, "FROM busybox", "LABEL b=1")
    # No image with a name stands on it. `docker system prune` sends its labels here, too, where nothing has any.
    assert len(images.ok("POST", "/build/prune", filters={"label": ["nope"]})["CachesDeleted"]) == 1
    for bad in ({"odd": ["1"]}, {"shared": ["odd"]}, {"until": ["odd"]}, {"until": ["1h"], "unused-for": ["1h"]}):
        assert images("POST", "/build/prune", all=1, filters=bad).status == 400


@pytest.mark.promise(
    "1.38/misc.df.response.BuildCache", "1.39/misc.df.response.BuildCache[].Type",
    "1.39/misc.df.response.BuildCache[].Shared", "1.42/misc.df.response.BuildCache[].Parents",
    *(f"1.39/images.build-prune.query.filters.{name}"
      for name in ("parent", "type", "description", "inuse", "shared", "private")),
)  # fmt: skip
def test_the_records_of_the_cache(images: Api) -> None:
    images.ok("POST", "/build/prune", all=1)
    build_messages(images, "FROM busybox", "RUN echo 12345 >/f", "LABEL a=1", t="made")
    build_messages(images, "FROM busybox", "LABEL b=1")
    records = {record["Description"][-9:]: record for record in images.ok("GET", "/system/df")["BuildCache"]}
    run, used, loose = (next(value for key, value in records.items() if end in key) for end in (">/f", "a=1", "b=1"))
    assert (run["Size"], run["Shared"], run["InUse"], run["Type"]) == (6, True, True, "regular")
    assert (used["Parents"], used["Size"], used["InUse"], loose["InUse"]) == ([run["ID"]], 0, True, False)
    old = {record["ID"]: record for record in images.at("1.41").ok("GET", "/system/df")["BuildCache"]}
    assert old[used["ID"]]["Parent"] == run["ID"]
    assert "Parents" not in old[used["ID"]]

    def pruned(**filters: list[str]) -> set[str]:
        return set(images.ok("POST", "/build/prune", all=1, filters=filters)["CachesDeleted"] or ())

    assert pruned(private=[]) == pruned(type=["odd"]) == pruned(shared=["false"]) == set()
    assert pruned(inuse=["0"]) == {loose["ID"]}
    assert pruned(parent=[run["ID"]], type=["regular"]) == {used["ID"]}
    assert pruned(description=[run["Description"]], shared=[]) == {run["ID"]}
    assert images.ok("GET", "/system/df")["BuildCache"] == []


@pytest.mark.promise("1.38/images.build.query.buildid", "1.38/images.build-cancel.post")
def test_a_build_that_is_cancelled(images: Api) -> None:
    with ThreadPoolExecutor(1) as threads:
        building = threads.submit(build_messages, images, "FROM busybox", "RUN sleep 1000", buildid="mine")
        deadline = time.monotonic() + DEADLINE_S
        while not images.ok("GET", "/containers/json"):
            assert time.monotonic() < deadline
            time.sleep(0.02)
        assert images("POST", "/build/cancel").status == 400
        assert images("POST", "/build/cancel", id="another").status == 200
        assert images("POST", "/build/cancel", id="mine").status == 200
        assert building.result(DEADLINE_S)[-1]["error"] == "build canceled"
    assert images.ok("GET", "/containers/json", all=1) == []
