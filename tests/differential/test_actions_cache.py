"""Build caches in GitHub's cache service that shoald and a real BuildKit (dockerd 28) take from each other."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.lab import Lab, running
from lab.network import REGISTRY
from lab.paths import NEWEST, ROOT, LabError, base_environment, newer_environment, newest
from tests.actions_service import READ, WRITE, token
from tests.differential.conftest import RUN
from tests.integration.cli import Cli
from tests.integration.shoald import Api
from tests.support.build_caches import BELOW, DOCKERFILE, build, forget
from tests.support.waiting import DEADLINE_S, until

PORT = 5001
CHANGE, MAIN = "refs/heads/change", "refs/heads/main"


@contextmanager
def service(lab: Lab) -> Iterator[None]:
    """The cache service, on the host of the lab's registry."""
    program = f"import sys; sys.path.insert(0, {str(ROOT)!r}); from tests.actions_service import main; main()"
    serving = subprocess.Popen(
        lab.command("registry", [sys.executable, "-c", program, REGISTRY, str(PORT)]), env=base_environment()
    )
    asked = lab.command("m1", [sys.executable, "-c", _ASK, f"http://{REGISTRY}:{PORT}/"])
    try:
        until(lambda: subprocess.run(asked, check=False).returncode == 0, what="the cache service")
        yield
    finally:
        serving.terminate()
        serving.wait(DEADLINE_S)


_ASK = """
import sys, urllib.error, urllib.request
try:
    urllib.request.urlopen(sys.argv[1], timeout=5)
except urllib.error.HTTPError:
    pass
except OSError:
    sys.exit(1)
"""


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Cli]]:
    try:
        program = str(newest("dockerd"))
    except LabError as error:
        pytest.skip(f"there is no dockerd 28 to compare with: {error}")
    home = tmp_path_factory.mktemp("engines")
    own = ("--data-root", "/var/lib/docker", "--exec-root", "/run/docker", "--pidfile", "/run/docker.pid")
    with running(f"{RUN}-gha", managers=2) as lab, service(lab):
        lab.stop("m2")
        store = ("--feature", "containerd-snapshotter=true")
        lab.start("m2", program=(program, *own, *store), env=newer_environment(NEWEST))
        found = {}
        for name, host in {"shoald": "m1", "dockerd": "m2"}.items():
            (home / name).mkdir()
            found[name] = Cli(Api(lab.socket(host)), home / name)
        yield found


def cache(rights: dict[str, int], scope: str, port: int = PORT) -> str:
    """As buildx has it from the environment of a workflow."""
    address = f"http://{REGISTRY}:{port}/"
    return f"type=gha,version=2,url={address},url_v2={address},token={token(rights)},scope={scope}"


@pytest.mark.parametrize(("maker", "user"), [("shoald", "dockerd"), ("dockerd", "shoald"), ("shoald", "shoald")])
def test_shoal_and_buildkit_use_each_others_github_actions_cache(
    both: dict[str, Cli], maker: str, user: str, tmp_path: Path
) -> None:
    (tmp_path / "dir").mkdir()
    for name, text in {"Dockerfile": DOCKERFILE, "a.txt": "a", "dir/b": "b", ".dockerignore": "out"}.items():
        (tmp_path / name).write_text(text)
    scope = f"{maker}-{user}"
    forget(both[maker])
    main = cache({MAIN: READ | WRITE}, scope)
    assert build(both[maker], tmp_path, f"--output={tmp_path}/out", f"--cache-to={main},mode=max") != []
    once = (tmp_path / "out/w/once").read_text()

    change = cache({CHANGE: READ | WRITE, MAIN: READ}, scope)
    forget(both[user])
    assert build(both[user], tmp_path, f"--output={tmp_path}/out", f"--cache-from={change}") == []
    assert (tmp_path / "out/w/once").read_text() == once
    (tmp_path / "dir/b").write_text("B")
    forget(both[user])
    made = build(both[user], tmp_path, f"--output={tmp_path}/out", f"--cache-from={change}", f"--cache-to={change}")
    assert BELOW[1] in made
    assert BELOW[0] not in made


@pytest.mark.parametrize("name", ["shoald", "dockerd"])
def test_github_actions_cache_without_a_cache_service(both: dict[str, Cli], name: str, tmp_path: Path) -> None:
    """A build needs no cache, and fails only where a new cache was asked for without `ignore-error`."""
    (tmp_path / "Dockerfile").write_text("FROM scratch\nCOPY Dockerfile /\n")
    nobody = cache({MAIN: READ | WRITE}, "none", port=PORT + 1)
    build(both[name], tmp_path, f"--cache-from={nobody}", f"--cache-to={nobody},ignore-error=true")
    code, said = both[name].run_with_stderr("build", f"--cache-to={nobody}", str(tmp_path))
    assert code == 1
    assert "connection refused" in said
