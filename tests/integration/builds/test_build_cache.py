"""What a build takes for made before: its own steps of this host, and images that the user names. Nobody who brings an
image decides what a later build is made of."""

import io
import json
import tarfile

import pytest

from tests.integration.shoald import Api
from tests.unit.images.archives import digest_of, files

pytestmark = pytest.mark.root

MINE = b"built here"
CACHED = " ---> Using cache\n"
SCRATCH = "FROM scratch\nCOPY f /f\n"
ON_BUSYBOX = "FROM busybox\nCOPY f /f\nENV A=1\n"


def build(api: Api, dockerfile: str, **query: object) -> str:
    """Its output."""
    answer = api("POST", "/build", files({"Dockerfile": dockerfile.encode(), "f": MINE}), **query)
    messages = [json.loads(line) for line in answer.body.splitlines()]
    assert answer.status == 200, messages
    assert "error" not in messages[-1], messages
    return "".join(message.get("stream", "") for message in messages)


def with_another_f(archive: bytes, name: str) -> bytes:
    """The saved image with the same history, made at a later time, and other content in /f."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        content = {member.name: tar.extractfile(member).read() for member in tar if member.isfile()}  # type: ignore[union-attr]
    manifest = json.loads(content.pop("manifest.json"))
    for entry in manifest:
        config = json.loads(content.pop(entry["Config"]))
        for number, layer in enumerate(entry["Layers"]):
            if MINE in content[layer]:
                layer = entry["Layers"][number] = f"other{number}/layer.tar"
                content[layer] = files({"f": b"else"})
                config["rootfs"]["diff_ids"][number] = digest_of(content[layer])
        config["created"] = "2999-01-01T00:00:00Z"
        raw = json.dumps(config).encode()
        entry["Config"] = digest_of(raw).removeprefix("sha256:") + ".json"
        entry["RepoTags"] = [name]
        entry.pop("Parent", None)
        content[entry["Config"]] = raw
    return files({**content, "manifest.json": json.dumps(manifest).encode()})


def content_of(api: Api, image: str) -> bytes:
    """What is in its /f."""
    container = api.create("", "x", Image=image)
    with tarfile.open(fileobj=io.BytesIO(api("GET", f"/containers/{container}/archive", path="/f").body)) as tar:
        found = tar.extractfile("f")
        assert found is not None
        return found.read()


@pytest.mark.parametrize("dockerfile", [SCRATCH, ON_BUSYBOX])
def test_an_image_that_was_loaded_is_no_cache_unless_it_is_named(api: Api, dockerfile: str) -> None:
    assert CACHED not in build(api, dockerfile, t="own", nocache=1)
    steps = dockerfile.count("\n") - 1
    assert build(api, dockerfile).count(CACHED) == steps
    other = with_another_f(api("GET", "/images/own/get").body, "other")
    api.ok("DELETE", "/images/own")

    assert b"errorDetail" not in api("POST", "/images/load", other).body
    assert CACHED not in build(api, dockerfile, t="again")
    assert content_of(api, "again") == MINE

    assert build(api, dockerfile, t="named", cachefrom=["missing", "other"]).count(CACHED) == steps
    assert content_of(api, "named") == b"else"
    build(api, dockerfile, t="later")
    assert content_of(api, "later") == MINE


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("HEALTHCHECK CMD a", "HEALTHCHECK CMD b"),
        ("HEALTHCHECK --interval=5s CMD a", "HEALTHCHECK --interval=6s CMD a"),
        ("HEALTHCHECK --retries=2 CMD a", "HEALTHCHECK --retries=3 CMD a"),
        ("ONBUILD RUN a", "ONBUILD RUN b"),
    ],
)
def test_health_checks_and_triggers_are_part_of_the_step(api: Api, before: str, after: str) -> None:
    build(api, f"FROM busybox\n{before}\nENV A=1\n")
    assert build(api, f"FROM busybox\n{before}\nENV A=1\n").count(CACHED) == 2
    assert CACHED not in build(api, f"FROM busybox\n{after}\nENV A=1\n", nocache=0)


def test_a_saved_image_names_only_its_direct_parent(api: Api) -> None:
    """dockerd refuses an archive that names any other as a parent."""
    build(api, "FROM busybox\nENV A=1\n", t="one")
    build(api, "FROM busybox\nENV A=1\nENV B=2\n", t="two")
    ids = {name: api.ok("GET", f"/images/{name}/json")["Id"] for name in ("busybox", "one", "two")}

    def parents(*names: str) -> dict[str, str | None]:
        archive = api("GET", "/images/get?" + "&".join(f"names={name}" for name in names)).body
        with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
            manifest = json.loads(tar.extractfile("manifest.json").read())  # type: ignore[union-attr]
        return {entry["RepoTags"][0]: entry.get("Parent") for entry in manifest}

    assert parents("busybox", "two") == {"busybox:latest": None, "two:latest": None}
    assert parents("one", "two") == {"one:latest": None, "two:latest": ids["one"]}
    assert parents("busybox", "one") == {"busybox:latest": None, "one:latest": ids["busybox"]}


def test_a_command_that_cannot_start_leaves_no_error_behind(api: Api) -> None:
    """The build has given up its output by then, and nobody asks what became of it."""
    dockerfile = b'FROM busybox\nSHELL ["/nosuch"]\nRUN x\n'
    for _ in range(3):
        answer = api("POST", "/build", files({"Dockerfile": dockerfile}), rm=1, forcerm=1)
        assert b"no such file or directory" in answer.body
    api.ok("GET", "/info")
    assert "never retrieved" not in api.path.with_name("log").read_text()
