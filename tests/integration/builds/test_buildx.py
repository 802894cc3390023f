"""`docker build` as people type it today: buildx, which brings the engine its context and watches the steps."""

import base64
import gzip
import json
import os
import signal
import subprocess
import tarfile
import time
from pathlib import Path

import pytest

from lab.paths import TOOLS
from tests.integration.cli import Cli
from tests.integration.shoald import Api
from tests.support.waiting import DEADLINE_S, until
from tests.unit.images.archives import files
from worker.engine.containers.model import BUILD_LABEL

pytestmark = pytest.mark.root
UPGRADE = "Connection: Upgrade\r\nUpgrade: h2c\r\n"


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """A directory to build."""
    (tmp_path / "c").mkdir()
    (tmp_path / "c/file").write_text("content\n")
    (tmp_path / "c/left").write_text("out")
    (tmp_path / "c/.dockerignore").write_text("left\n")
    dockerfile = "FROM busybox AS one\nARG A\nRUN echo a=$A\nCOPY . /c/\nFROM one\nRUN ls /c\n"
    (tmp_path / "c/Dockerfile").write_text(dockerfile)
    return tmp_path


@pytest.fixture
def docker(images: Api, home: Path) -> Cli:
    return Cli(images, home)


def test_a_first_build_and_a_rebuild(images: Api, docker: Cli, home: Path) -> None:
    options = ("--progress=plain", "--build-arg=A=b", "--label=l=m", "-t", "made", "-t", "made:2", str(home / "c"))
    code, said = docker.run_with_stderr("build", *options)
    assert code == 0, said
    assert "a=b" in said
    assert "CACHED" not in said
    assert "left" not in said
    assert "naming to docker.io/library/made:2 done" in said
    image = images.ok("GET", "/images/made/json")
    assert image["Config"]["Labels"] == {"l": "m"}
    assert images.output("cat", "/c/file", Image="made:2") == "content\n"
    code, said = docker.run_with_stderr("build", *options)
    assert said.count("CACHED") >= 3
    ids = [str(home / "id"), str(home / "meta")]
    said = docker("build", "-q", "--target=one", "--iidfile", ids[0], "--metadata-file", ids[1], str(home / "c"))
    assert said.strip() == (home / "id").read_text()
    assert json.loads((home / "meta").read_text())["containerimage.digest"] == said.strip()
    assert said.strip() != image["Id"]
    assert "a=b" in docker.run_with_stderr("build", "--no-cache", *options)[1]


def test_the_history_shows_instructions_and_cached_files_are_still_compared(
    images: Api, docker: Cli, home: Path
) -> None:
    context = home / "c"
    steps = "ARG A\nENV NAME=file\nWORKDIR /w\nCOPY --chown=1:1 $NAME /g\nRUN --network=none cat /g\nUSER 5\n"
    (context / "Dockerfile").write_text(f"FROM busybox\n{steps}")
    classic = files({name: (context / name).read_bytes() for name in ("Dockerfile", "file")})
    assert b"Successfully built" in images("POST", "/build", classic, buildargs='{"A": "b"}').body

    def build(*options: str) -> None:
        code, said = docker.run_with_stderr("build", "--build-arg=A=b", *options, str(context))
        assert code == 0, said

    build("-t", "first")
    history = images.ok("GET", "/images/first/history")[5::-1]
    assert [entry["CreatedBy"] for entry in history] == [
        "ARG A",
        "ENV NAME=file",
        "WORKDIR /w",
        "COPY --chown=1:1 file /g # buildkit",
        "RUN |1 A=b /bin/sh -c cat /g # buildkit",
        "USER 5",
    ]
    assert {entry["Comment"] for entry in history} == {"buildkit.dockerfile.v0"}
    (context / "file").write_text("changed\n")
    build("--cache-from=first", "-t", "second")
    assert images.output("cat", "/g", Image="second") == "changed\n"


def test_a_build_is_reproducible(images: Api, docker: Cli, home: Path) -> None:
    """The base's history keeps its dates, as with dockerd."""
    build = ("build", "-q", "--build-arg=SOURCE_DATE_EPOCH=1000000", str(home / "c"))
    first = docker(*build).strip()
    shown = images.ok("GET", f"/images/{first}/json")
    assert shown["Created"] == "1970-01-12T13:46:40Z"
    base = len(images.ok("GET", "/images/busybox/history"))
    history = images.ok("GET", f"/images/{first}/history")
    assert {step["Created"] for step in history[:-base]} == {1_000_000}
    assert 1_000_000 not in {step["Created"] for step in history[-base:]}
    assert docker(*build).strip() == first
    code, stderr = docker.run_with_stderr("build", "--build-arg=SOURCE_DATE_EPOCH=noon", str(home / "c"))
    assert code == 1
    assert "invalid SOURCE_DATE_EPOCH: 'noon'" in stderr


def test_build_for_several_platforms(images: Api, docker: Cli, home: Path) -> None:
    (home / "c/Dockerfile").write_text("FROM scratch\nARG TARGETARCH\nCOPY file /$TARGETARCH\n")
    code, stderr = docker.run_with_stderr(
        "build", "--platform=linux/amd64,linux/s390x", "--load", "-t", "both", str(home / "c")
    )
    assert code == 0, stderr
    assert [name for image in images.ok("GET", "/images/json") for name in image["RepoTags"] if "both" in name] == [
        "both:latest"
    ]
    body = {"Image": "both", "Cmd": ["x"]}
    for platform, architecture in (("", "amd64"), ("linux/s390x", "s390x"), ("linux/amd64", "amd64")):
        made = images.ok("POST", "/containers/create", body, platform=platform)["Id"]
        image = images.inspect(made)["Image"]
        assert images.ok("GET", f"/images/{image}/json")["Architecture"] == architecture
    assert {container["Image"] for container in images.ok("GET", "/containers/json", all=1)} == {"both"}
    assert images("POST", "/containers/create", body, platform="linux/arm64").status == 404
    (home / "c/Dockerfile").write_text("FROM both\nCOPY file /x\n")
    code, stderr = docker.run_with_stderr("build", "--platform=linux/s390x", "-t", "upon", str(home / "c"))
    assert code == 0, stderr
    assert images.ok("GET", "/images/upon/json")["Architecture"] == "s390x"


def test_images_in_a_directory_of_the_client(images: Api, docker: Cli, home: Path) -> None:
    (home / "c/Dockerfile").write_text("FROM scratch\nARG TARGETARCH\nCOPY file /$TARGETARCH\n")
    both, layout = "--platform=linux/amd64,linux/s390x", home / "layout"
    docker("build", both, f"--output=type=oci,dest={home}/a.tar,name=some/name:3", str(home / "c"))
    with tarfile.open(home / "a.tar") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12's Python has no filters
        archive.extractall(layout)
    (index,) = json.loads((layout / "index.json").read_text())["manifests"]
    docker("image", "prune", "-f")
    assert not [image for image in images.ok("GET", "/images/json") if not image["RepoTags"]]
    (home / "c/Dockerfile").write_text("FROM base\nARG TARGETARCH\nCOPY --from=base /$TARGETARCH /again\n")
    for number, place in enumerate((f"{layout}:3", f"{layout}@{index['digest']}")):
        context = f"--build-context=base=oci-layout://{place}"
        code, stderr = docker.run_with_stderr(
            "build", both, context, "--provenance=true", f"--output={home}/{number}", str(home / "c")
        )
        assert code == 0, stderr
        for platform, name in (("linux_amd64", "amd64"), ("linux_s390x", "s390x")):
            assert {(home / f"{number}/{platform}/{reference}").read_text() for reference in (name, "again")} == {
                "content\n"
            }
    left = [image for image in images.ok("GET", "/images/json") if not image["RepoTags"]]
    assert len(left) == 2, "the two results"


SCAN = """#!/bin/sh
test "$(cat $BUILDKIT_SCAN_SOURCE/c/file)" = content && ! touch $BUILDKIT_SCAN_SOURCE/x || exit 3
cd $BUILDKIT_SCAN_DESTINATION
ln -s merged merged  # the daemon must not try to unmount it
echo '{"predicateType": "https://spdx.dev/Document", "predicate": {"name": "seen"}}' >a.spdx.json
"""


def test_a_build_exports_its_sbom_and_provenance(docker: Cli, home: Path) -> None:
    (home / "scanner").mkdir()
    (home / "scanner/Dockerfile").write_text('FROM busybox\nCOPY --chmod=755 scan /\nCMD ["/scan"]\n')
    (home / "scanner/scan").write_text(SCAN)
    docker("build", "-t", "scanner", str(home / "scanner"))
    options = (
        "--provenance=true",
        "--sbom=generator=scanner",
        "--build-arg=A=b",
        f"--output={home}/out",
        str(home / "c"),
    )
    code, stderr = docker.run_with_stderr("build", "--progress=plain", *options)
    assert code == 0, stderr
    assert "[linux/amd64] generating sbom using scanner" in stderr
    assert json.loads((home / "out/a.spdx.json").read_text())["predicate"] == {"name": "seen"}
    told = json.loads((home / "out/provenance.json").read_text())["predicate"]
    (base,) = told["materials"]
    assert base["uri"] == "pkg:docker/busybox@latest?platform=linux%2Famd64"
    (source,) = told["metadata"]["https://mobyproject.org/buildkit@v1#metadata"]["source"]["infos"]
    assert base64.b64decode(source["data"]) == (home / "c/Dockerfile").read_bytes()
    assert told["invocation"]["parameters"]["args"] == {"build-arg:A": "b"}
    (home / "scanner/scan").write_text("#!/bin/sh\nexit 5\n")
    docker("build", "-t", "scanner", str(home / "scanner"))
    code, stderr = docker.run_with_stderr("build", *options)
    assert code != 0
    assert "scanner scanner ended with exit code 5" in stderr


def test_copies_of_one_file_are_files_of_their_own(images: Api, docker: Cli, home: Path) -> None:
    """Layers may share files with the context that they came from: no program in a container notices."""
    (home / "c/deep/er").mkdir(parents=True)
    (home / "c/deep/er/leaf").write_text("leaf\n")
    steps = ["RUN mkdir -p /b/deep && echo former >/b/file", "COPY . /a", "COPY . /b"]
    changes = "cp /a/file /b/file && cp -a /b/deep/er/leaf /a/deep/er/leaf && echo more >>/a/file && cat /b/file"
    (home / "c/Dockerfile").write_text("\n".join(["FROM busybox", *steps, f"RUN {changes}"]))
    assert docker.run_with_stderr("build", "-t", "own:2", str(home / "c"))[0] == 0
    docker("tag", "own:2", "own:1")  # only a build of the same name uses the kept files
    (home / "c/file").write_text("changed\n")
    assert docker.run_with_stderr("build", "-t", "own:2", str(home / "c"))[0] == 0
    for tag, word in (("1", "content"), ("2", "changed")):
        read = images.output("cat", "/a/file", "/b/file", "/a/deep/er/leaf", "/b/deep/er/leaf", Image=f"own:{tag}")
        assert read == f"{word}\nmore\n{word}\nleaf\nleaf\n"


def test_a_failure_shows_its_lines(docker: Cli) -> None:
    code, stderr = docker.run_with_stderr("build", "-", stdin=b"FROM busybox\nRUN echo words; exit 7\nRUN true\n")
    assert code == 1
    assert ">>> RUN echo words; exit 7" in stderr
    assert 'process "/bin/sh -c echo words; exit 7" did not complete successfully: exit code: 7' in stderr
    code, stderr = docker.run_with_stderr("build", "-", stdin=b"# syntax=some/frontend:1\nFROM busybox\n")
    assert code == 1
    assert ">>> # syntax=some/frontend:1" in stderr
    code, stderr = docker.run_with_stderr(
        "build", "-", stdin=b"# syntax = docker.io/docker/dockerfile:1.4\nFROM busybox\n"
    )
    assert code == 0, stderr


def test_remote_build_contexts(docker: Cli, home: Path) -> None:
    dockerfile = b"FROM busybox\nCOPY file /\nRUN cat /file\n"
    archive = files({"Dockerfile": dockerfile, "file": b"of the archive"})
    for context in (archive, gzip.compress(archive)):
        code, stderr = docker.run_with_stderr("build", "--progress=plain", "-", stdin=context)
        assert code == 0, stderr
    assert "CACHED" in stderr
    ignoring = files({"Dockerfile": dockerfile, "file": b"x", ".dockerignore": b"file\n"})
    assert "file not found" in docker.run_with_stderr("build", "-", stdin=ignoring)[1]
    assert "of the archive" in docker.run_with_stderr("build", "--progress=plain", "--no-cache", "-", stdin=archive)[1]
    code, stderr = docker.run_with_stderr("build", "--progress=plain", "-f", "-", str(home / "c"), stdin=dockerfile)
    assert code == 0, stderr
    assert "content" in stderr


def test_a_build_context_can_be_an_http_url(images: Api, docker: Cli) -> None:
    dockerfile = b"FROM busybox\nCOPY file /\nRUN cat /file\n"
    archive = files({"Dockerfile": dockerfile, "file": b"of the web"})
    server = images.run("", "httpd", "-f", "-h", "/home")
    pages = files({"context.tar": archive, "alone": b"FROM busybox\nRUN echo alone\n"})
    images.ok("PUT", f"/containers/{server}/archive", pages, path="/home")
    address = images.inspect(server)["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
    for page, words in (("context.tar", "of the web"), ("alone", " alone\n")):
        code, stderr = docker.run_with_stderr("build", "--progress=plain", "--no-cache", f"http://{address}/{page}")
        assert code == 0, stderr
        assert words in stderr, stderr


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGKILL])
def test_a_client_that_leaves_ends_its_build(images: Api, docker: Cli, home: Path, how: signal.Signals) -> None:
    (home / "c/Dockerfile").write_text("FROM busybox\nRUN echo begun; sleep 100\n")
    argv = [*docker.program, "buildx", "build", "--progress=plain", str(home / "c")]
    with subprocess.Popen(argv, env=docker.environment, stderr=subprocess.PIPE, process_group=0) as process:
        assert process.stderr is not None
        try:
            while not process.stderr.readline().endswith(b" begun\n"):
                assert process.poll() is None
            until(lambda: len(images.ok("GET", "/containers/json", filters={"label": [BUILD_LABEL]})) == 1)
        finally:
            os.killpg(process.pid, how)
        said = process.stderr.read().decode()
    assert process.returncode != 0
    assert how != signal.SIGINT or "CANCELED" in said, said
    until(lambda: images.ok("GET", "/containers/json", all=1, filters={"label": [BUILD_LABEL]}) == [])


def test_compose_and_bake_run_concurrent_builds_on_one_connection(images: Api, docker: Cli, home: Path) -> None:
    """compose and bake send all of their builds on one connection."""
    services = {name: {"build": {"context": "c", "args": {"A": name}}, "command": "cat /c/file"} for name in "xyz"}
    (home / "compose.yaml").write_text(json.dumps({"name": "several", "services": services}))
    base = ("compose", "--project-directory", str(home))
    docker(*base, "build")
    said = docker(*base, "up", "--build", "--no-color")
    assert said.count("| content") == 3
    docker(*base, "down", "-t", "0")
    targets = {name: {"context": str(home / "c"), "tags": [f"bake:{name}"]} for name in "xy"}
    (home / "bake.json").write_text(json.dumps({"group": {"default": {"targets": ["x", "y"]}}, "target": targets}))
    docker("buildx", "bake", "-f", str(home / "bake.json"))
    assert {tag for image in images.ok("GET", "/images/json") for tag in image["RepoTags"]} >= {"bake:x", "bake:y"}


def test_build_steps_request_resources_from_the_client(images: Api, docker: Cli, home: Path) -> None:
    (home / "word").write_text("very secret")
    (home / "more").mkdir()
    (home / "more/file").write_text("of another directory\n")
    (home / "c/Dockerfile").write_text(
        "# syntax=docker/dockerfile:1\n"
        "FROM under\n"
        "RUN --mount=type=secret,id=word wc -c < /run/secrets/word\n"
        "RUN --mount=type=bind,target=/here cat /here/file\n"
        "COPY --from=more file /\n"
    )
    contexts = ("--build-context", f"more={home / 'more'}", "--build-context", "under=docker-image://busybox")
    options = ("--progress=plain", "-t", "made", "--secret", f"id=word,src={home / 'word'}", *contexts)
    code, stderr = docker.run_with_stderr("build", *options, str(home / "c"))
    assert code == 0, stderr
    assert " 11\n" in stderr
    assert " content\n" in stderr
    assert images.output("cat", "/file", Image="made") == "of another directory\n"
    assert "very secret" not in json.dumps(images.ok("GET", "/images/made/history"))


def test_a_target_that_builds_on_another(images: Api, docker: Cli, home: Path) -> None:
    above = {"contexts": {"under": "target:base"}, "dockerfile-inline": "FROM under\nRUN cat /c/file", "tags": ["up"]}
    targets = {"base": {"context": str(home / "c")}, "app": above}
    (home / "bake.json").write_text(json.dumps({"target": targets}))
    code, stderr = docker.run_with_stderr("buildx", "bake", "--progress=plain", "-f", str(home / "bake.json"), "app")
    assert code == 0, stderr
    assert images.output("cat", "/c/file", Image="up") == "content\n"


def test_the_builder_and_its_cache(docker: Cli, home: Path) -> None:
    assert "running" in docker("buildx", "ls")
    assert "linux/" in docker("buildx", "inspect")
    docker("build", "-q", "-t", "made", str(home / "c"))
    assert "source.local" in docker("buildx", "du", "--verbose")
    assert "source.local" not in docker("buildx", "du", "--filter", "type=regular", "--verbose")
    docker("builder", "prune", "--all", "--force")
    assert "source.local" not in docker("buildx", "du", "--verbose")
    assert docker.run_with_stderr("buildx", "du", "--filter", "odd=1")[0] == 1


@pytest.mark.promise("1.31/misc.session.post", "1.39/misc.session.stable", "1.40/misc.grpc.post")
def test_buildx_connections_are_hijacked(images: Api) -> None:
    session = f"{UPGRADE}X-Docker-Expose-Session-Uuid: one\r\n"
    for api in (images, images.at("1.40"), images.at("")):
        for path, head in (("/session", session), ("/grpc", UPGRADE)):
            with api.hijack("POST", path, head=head) as taken:
                assert taken.status == 101
                assert b"\r\nUpgrade: h2c\r\n" in taken.head
                # HTTP/2: a client begins with its preface, a server with its settings.
                assert taken.read(4) == b"PRI " if path == "/session" else taken.read(9)[3] == 4
    assert "no upgrade proto in request" in images("POST", "/session").message


@pytest.mark.promise(
    "1.31/images.build.query.session", "1.38/images.build.query.version", "1.38/images.build.query.buildid",
    "1.40/images.build.query.outputs",
)  # fmt: skip
def test_a_cli_without_buildx(images: Api, home: Path) -> None:
    """It asks for a build by `POST /build`, and has a session for the rest."""
    docker = Cli(images, home, program=TOOLS / "bin/docker")
    docker.environment |= {"DOCKER_BUILDKIT": "1"}
    code, stderr = docker.run_with_stderr(
        "build", "--progress=plain", "--build-arg=A=b", "--add-host=far:10.0.0.1", str(home / "c")
    )
    assert code == 0, stderr
    assert "a=b" in stderr
    assert "left" not in stderr
    image = docker("build", "-q", "-t", "made", "--build-arg=A=b", str(home / "c")).strip()
    assert images.ok("GET", "/images/made/json")["Id"] == image
    docker("build", "-o", str(home / "out"), "--target=one", str(home / "c"))
    assert (home / "out/c/file").read_text() == "content\n"
    code, stderr = docker.run_with_stderr("build", "-", stdin=b"FROM busybox\nRUN exit 7\n")
    assert code == 1, stderr
    assert "exit code: 7" in stderr, stderr
    code, stderr = docker.run_with_stderr("build", "-", stdin=files({"Dockerfile": b"FROM busybox"}))
    assert code == 1, stderr
    assert "needs buildx" in stderr, stderr


def test_build_steps_are_hidden_from_container_lists_and_events(images: Api, docker: Cli, home: Path) -> None:
    """A script that clears its host's containers must not end a build."""
    (home / "c/Dockerfile").write_text("FROM busybox\nRUN sleep 1000\n")
    began = time.time_ns()
    before = images.ok("GET", "/info")
    building = subprocess.Popen(
        [*docker.program, "build", str(home / "c")],
        env=docker.environment,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        steps = {"label": [BUILD_LABEL]}
        until(
            lambda: (
                [container["State"] for container in images.ok("GET", "/containers/json", filters=steps)] == ["running"]
            )
        )
        step = images.ok("GET", "/containers/json", filters=steps)[0]["Id"]
        assert images.ok("GET", "/containers/json", all=1) == []
        info = images.ok("GET", "/info")
        assert [info[key] - before[key] for key in ("Containers", "ContainersRunning", "Images")] == [0, 0, 0]
        images.ok("POST", f"/containers/{step}/kill")
        assert building.wait(DEADLINE_S) == 1
    finally:
        building.kill()
    until(lambda: images("GET", f"/containers/{step}/json").status == 404)
    span = {"since": f"{began / 1e9:.9f}", "until": f"{time.time():.9f}"}
    events = [json.loads(line) for line in images("GET", "/events", **span).body.splitlines()]
    assert [event for event in events if event["Type"] in ("container", "network")] == []


def test_steps_are_not_counted_as_images(images: Api, docker: Cli, home: Path) -> None:
    (home / "c/Dockerfile").write_text("FROM busybox\nRUN touch /a\nRUN touch /b\nENV A=b\n")
    before = images.ok("GET", "/info")["Images"]
    docker("build", "-q", "-t", "made", str(home / "c"))
    assert images.ok("GET", "/info")["Images"] == before + 1


def test_steps_of_the_classic_builder_are_counted_as_images(images: Api, docker: Cli, home: Path) -> None:
    (home / "c/Dockerfile").write_text("FROM busybox\nENV A=a\nENV B=b\nENV C=c\n")
    docker.environment |= {"DOCKER_BUILDKIT": "0"}
    docker("build", "-q", "-t", "made", str(home / "c"))
    assert images.ok("GET", "/info")["Images"] == len(images.ok("GET", "/images/json", all=1)) == 4


@pytest.mark.parametrize("network", ["default", "host", "none"])
def test_steps_have_the_same_host_name_in_each_build(docker: Cli, home: Path, network: str) -> None:
    """The id of a container would make each build's files different."""
    look = "RUN echo $(hostname) $(hostname -i | cut -d' ' -f1) $(env | grep ^HOSTNAME) >>/seen"
    (home / "c/Dockerfile").write_text(f"FROM busybox\n{look}\nENV HOSTNAME=own\n{look}\n")
    for name, flags in (("buildkitsandbox", ()), ("given", ("--build-arg=BUILDKIT_SANDBOX_HOSTNAME=given",))):
        docker("build", "-q", "-t", "made", f"--network={network}", *flags, str(home / "c"))
        seen = docker("run", "--rm", "made", "cat", "/seen").splitlines()
        assert seen == [f"{name} 127.0.0.1", f"{name} 127.0.0.1 HOSTNAME=own"]


def test_an_impossible_host_name_of_steps_is_refused(docker: Cli, home: Path) -> None:
    (home / "c/Dockerfile").write_text("FROM busybox\nRUN true\n")
    code, stderr = docker.run_with_stderr("build", "--build-arg=BUILDKIT_SANDBOX_HOSTNAME=a:b", str(home / "c"))
    assert code == 1, stderr
    assert "BUILDKIT_SANDBOX_HOSTNAME: 'a:b' is not a valid host name" in stderr, stderr


def test_a_policy_is_refused_and_not_ignored(docker: Cli, home: Path) -> None:
    rule = {"action": "DENY", "selector": {"identifier": "docker-image://*"}}
    (home / "policy.json").write_text(json.dumps({"rules": [rule]}))
    docker.environment["EXPERIMENTAL_BUILDKIT_SOURCE_POLICY"] = str(home / "policy.json")
    code, stderr = docker.run_with_stderr("build", str(home / "c"))
    assert code != 0
    assert "does not enforce build policies" in stderr
