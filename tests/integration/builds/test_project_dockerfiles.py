"""Dockerfiles shaped after those of well-known kinds of projects, built by buildx and run.

The Dockerfiles are what is tested. Python, pip, Node, npm and gcc are real; go, cargo, maven, java, nginx and uv are
stand-ins: scripts that do what the Dockerfiles ask of them (`toolchains.py`).
"""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration import toolchains
from tests.integration.cli import Cli
from tests.integration.shoald import Api, running

pytestmark = pytest.mark.root
PROJECTS = Path(__file__).parents[1] / "projects"
PASSWORD = "hardly-guessed"


class Builds:
    """A daemon with base images, a registry of packages, and copies of the projects."""

    def __init__(self, api: Api, home: Path) -> None:
        self.api = api
        self.home = home
        self.docker = Cli(api, home)
        toolchains.make_all(api)
        shutil.copytree(PROJECTS, home / "projects")
        host = {"Binds": [f"{home / 'projects'}:/r:ro"]}
        registry = api.run("", "python", "/r/registry.py", "/r/packages", Image="python:3-slim", host=host)
        self.address = api.inspect(registry)["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
        self.registry = f"{self.address}:8000"
        wait = f"until wget -q -O /dev/null http://{self.registry}/simple/greeting/; do sleep 0.1; done"
        api.output("timeout", "10", "sh", "-c", wait)

    def build(self, project: str, *options: str, tag: str = "") -> str:
        """What the build says."""
        directory = str(self.home / "projects" / project)
        code, stderr = self.docker.run_with_stderr(
            "build", "--progress=plain", "-t", tag or project, *options, directory
        )
        assert code == 0, stderr
        return stderr

    def run(self, image: str, *argv: str) -> str:
        return self.docker("run", "--rm", image, *argv)

    def inside(self, image: str, command: str) -> str:
        """What a shell says in a container of the image."""
        return self.docker("run", "--rm", "--entrypoint=sh", image, "-c", command)

    def edit(self, path: str, old: str, new: str) -> None:
        file = self.home / "projects" / path
        text = file.read_text()
        assert old in text
        file.write_text(text.replace(old, new))


def cached(said: str) -> str:
    """The steps that a build took from its cache."""
    names = dict(re.findall(r"^#(\d+) (\[.*)$", said, re.MULTILINE))
    return "\n".join(names[number] for number in re.findall(r"^#(\d+) CACHED$", said, re.MULTILINE))


@pytest.fixture(scope="module")
def builds(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Builds]:
    with running() as api:
        yield Builds(api.at("1.44"), tmp_path_factory.mktemp("builds"))


def test_build_of_a_project_in_go(builds: Builds) -> None:
    said = builds.build("go", "--build-arg=VERSION=1.0")
    assert "go: downloading example.com/router@v1.2.3" in said
    assert builds.run("go") == "serving 1.0\n"
    builds.edit("go/cmd/server/main.go", "serving", "still serving")
    said = builds.build("go", "--build-arg=VERSION=1.1")
    assert "go mod download" in cached(said)
    assert "go build" not in cached(said)
    assert builds.run("go") == "still serving 1.1\n"
    # The modules are in the cache of the mount, not in that of the steps.
    builds.edit("go/go.mod", "require", "require example.com/more v1.0.0\nrequire")
    said = builds.build("go")
    assert "go: downloading example.com/more" in said
    assert "go: downloading example.com/router" not in said
    assert builds.inside("go", "id -un; which go; ls /go /src 2>/dev/null; true") == "nobody\n"


def test_build_of_a_project_in_node_with_npm(builds: Builds) -> None:
    registry = f"--build-arg=NPM_CONFIG_REGISTRY=http://{builds.registry}/npm/"
    builds.build("node", registry)
    assert builds.run("node") == "Hello, Node!\n"
    builds.edit("node/src/1-name.js", "Node", "again")
    said = builds.build("node", registry)
    assert cached(said).count("npm ci") == 2
    assert "npm run build" not in cached(said)
    assert builds.run("node") == "Hello, again!\n"
    assert builds.inside("node", "id -un; which npm; ls; ls node_modules") == "node\ndist\nnode_modules\ngreeting\n"


def test_build_of_a_project_in_python_with_pip(builds: Builds) -> None:
    index = (
        f"--build-arg=PIP_INDEX_URL=http://{builds.registry}/simple",
        f"--build-arg=PIP_TRUSTED_HOST={builds.address}",
    )
    assert "Downloading" in builds.build("python-pip", *index)
    assert builds.run("python-pip") == "Hello, pip!\n"
    builds.edit("python-pip/web/__main__.py", "print(", "print('Again:', ")
    assert "pip install" in cached(builds.build("python-pip", *index))
    assert builds.run("python-pip") == "Again: Hello, pip!\n"
    builds.edit("python-pip/requirements.txt", "greeting==1.0.0", "greeting==1.0.0\nshouting")
    said = builds.build("python-pip", *index)
    assert "Using cached" in said
    assert "pip install" not in cached(said)
    assert builds.inside("python-pip", "python -c 'import pip' 2>/dev/null || ls /tmp") == ""


def test_build_of_a_project_in_python_with_uv(builds: Builds) -> None:
    index = (
        f"--build-arg=UV_DEFAULT_INDEX=http://{builds.registry}/simple",
        f"--build-arg=UV_INSECURE_HOST={builds.address}",
    )
    builds.build("python-uv", *index)
    assert builds.run("python-uv") == "Hello, uv!\n"
    builds.edit("python-uv/main.py", '"uv"', '"again"')
    assert "--no-install-project" in cached(builds.build("python-uv", *index))
    assert builds.run("python-uv") == "Hello, again!\n"
    assert builds.inside("python-uv", "which uv; stat -c %U main.py") == "nobody\n"


def test_build_of_a_project_in_rust(builds: Builds) -> None:
    said = builds.build("rust")
    assert "Compiling regex" in said
    assert builds.run("rust") == "found\n"
    builds.edit("rust/src/main.rs", "found", "found more")
    said = builds.build("rust")
    # The plan is made again and is the same: what is cooked by it stays.
    assert "cargo chef prepare" not in cached(said)
    assert "cargo chef cook" in cached(said)
    assert builds.run("rust") == "found more\n"
    assert builds.inside("rust", "which cargo; ls /app 2>/dev/null; true") == ""


def test_build_of_a_project_in_java(builds: Builds) -> None:
    assert "Downloading from central: web" in builds.build("java")
    assert builds.run("java") == "started\n"
    builds.edit("java/src/main/java/App.java", "started", "restarted")
    assert "dependency:go-offline" in cached(builds.build("java"))
    assert builds.run("java") == "restarted\n"
    assert builds.inside("java", "which mvn; ls -A /root; ls /*.jar") == "/app.jar\n"


def test_project_build_with_a_static_site(builds: Builds) -> None:
    look = "nginx && wget -q -O - http://127.0.0.1:8080/"
    builds.build("static-site")
    assert builds.inside("static-site", look) == "<title>Home</title>\n"
    builds.edit("static-site/pages/index.txt", "Home", "News")
    assert "COPY theme" in cached(builds.build("static-site"))
    assert builds.inside("static-site", look) == "<title>News</title>\n"
    assert builds.inside("static-site", "which node; ls /usr/share/nginx/html") == "index.html\n"
    config = builds.api.ok("GET", "/images/static-site/json")["Config"]
    assert (config["StopSignal"], config["Healthcheck"]["Interval"]) == ("SIGQUIT", 30 * 10**9)


def test_project_build_with_other_platforms(builds: Builds) -> None:
    builds.build("platforms")
    version = builds.api.ok("GET", "/version")
    native = f"{version['Os']} {version['Arch']}"
    assert builds.run("platforms") == f"made for {native}\n"
    assert builds.api.ok("GET", "/images/platforms/json")["Config"]["Labels"] == {"platform": native.replace(" ", "/")}
    out = builds.home / "out"
    for arch in ("arm64", "riscv64"):
        said = builds.build("platforms", f"--platform=linux/{arch}", "--target=binaries", "-o", str(out))
        assert "COPY . ." in cached(said)
        assert f"made for linux {arch}" in (out / f"tool-linux-{arch}").read_text().replace('"', "")


def test_project_build_with_heredocs(builds: Builds) -> None:
    builds.build("heredocs", "--build-arg=NAME=given")
    assert builds.run("heredocs") == "6\nby python\nname = given\nname = $NAME\nend\n"
    assert cached(builds.build("heredocs", "--build-arg=NAME=given")).count("RUN") == 3


def test_project_build_with_c_from_scratch(builds: Builds) -> None:
    if not toolchains.has_gcc():
        pytest.skip("this machine has no gcc, or no C library to link")
    builds.build("c")
    assert builds.run("c") == "a word from /hello\n"
    builds.edit("c/main.c", "from", "by")
    assert "-c lib/words.c" in cached(builds.build("c"))
    assert builds.run("c", "more") == "words by /hello\n"
    container = builds.docker("create", "c").strip()
    builds.docker("cp", f"{container}:/", str(builds.home / "root"))
    assert [path.name for path in (builds.home / "root").rglob("*") if path.is_file() and path.stat().st_size] == [
        "hello"
    ]


def test_project_build_with_targets(builds: Builds) -> None:
    said = builds.build("targets", "--target=test", tag="targets:test")
    assert "OK" in said
    assert "unittest" not in builds.build("targets", tag="targets:prod")
    assert builds.run("targets:prod") == "3 0\n"
    assert builds.run("targets:prod", "7") == "7 0\n"
    builds.build("targets", "--target=dev", tag="targets:dev")
    assert builds.inside("targets:dev", "ls; python calc.py 4") == "calc.py\nchecks.py\n4 1\n"
    assert builds.inside("targets:prod", "ls") == "calc.py\n"
    builds.edit("targets/calc.py", "sum(", "1 + sum(")
    directory = str(builds.home / "projects/targets")
    code, said = builds.docker.run_with_stderr("build", "--progress=plain", "--target=test", directory)
    assert code == 1, said
    assert "AssertionError: 4 != 3" in said, said


def test_project_build_with_a_private_index(builds: Builds) -> None:
    where = f"http://builder:{PASSWORD}@{builds.registry}/private/simple"
    (builds.home / "pip.conf").write_text(f"[global]\nindex-url = {where}\ntrusted-host = {builds.address}\n")
    (builds.home / "password").write_text(PASSWORD)
    secrets = [
        f"--secret=id={name},src={builds.home / file}" for name, file in (("pip", "pip.conf"), ("password", "password"))
    ]
    said = builds.build("private-index", *secrets)
    assert builds.run("private-index") == "Hello, private index!\n"
    builds.edit("private-index/main.py", "private index", "again")
    again = builds.build("private-index", *secrets)
    assert "pip install" in cached(again)
    assert builds.run("private-index") == "Hello, again!\n"
    assert PASSWORD not in said + again
    assert PASSWORD not in builds.docker("history", "--no-trunc", "private-index")
    assert (
        builds.inside("private-index", f"grep -rl {PASSWORD} /app /etc /root /tmp; ls /run/secrets 2>/dev/null; true")
        == ""
    )
    directory = str(builds.home / "projects/private-index")
    assert builds.docker.run_with_stderr("build", "--no-cache", directory)[0] == 1


def test_project_build_with_a_base_with_onbuild(builds: Builds) -> None:
    registry = f"--build-arg=NPM_CONFIG_REGISTRY=http://{builds.registry}/npm/"
    builds.build("onbuild/base", tag="node:onbuild")
    builds.build("onbuild/child", registry, tag="child")
    assert builds.run("child") == "Hello, child!\n"
    builds.edit("onbuild/child/main.js", '"child"', '"grown-up"')
    assert "npm ci" in cached(builds.build("onbuild/child", registry, tag="child"))
    assert builds.run("child") == "Hello, grown-up!\n"
    assert not builds.api.ok("GET", "/images/child/json")["Config"].get("OnBuild")
