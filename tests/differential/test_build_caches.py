"""Build caches that shoald and a real BuildKit (dockerd 26) take from each other."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.lab import running
from lab.network import REGISTRY
from lab.paths import newer, newer_environment
from tests.differential.conftest import RUN
from tests.integration.cli import Cli
from tests.integration.shoald import Api
from tests.support.build_caches import BELOW, DOCKERFILE, build, forget

CACHE = f"{REGISTRY}:5000/cache"


@contextmanager
def engines(home: Path) -> Iterator[dict[str, Cli]]:
    """Both, on hosts with one registry."""
    settings = home / "daemon.json"
    settings.write_text('{"features": {"containerd-snapshotter": true}}')
    own = ("--data-root", "/var/lib/docker", "--exec-root", "/run/docker", "--pidfile", "/run/docker.pid")
    with running(f"{RUN}-caches", managers=2) as lab:
        lab.stop("m2")
        program = (str(newer("dockerd")), *own, "--config-file", str(settings))
        lab.start("m2", program=program, env=newer_environment())
        found = {}
        for name, host in {"shoald": "m1", "dockerd": "m2"}.items():
            (home / name).mkdir()
            found[name] = Cli(Api(lab.socket(host)), home / name)
        yield found


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Cli]]:
    with engines(tmp_path_factory.mktemp("engines")) as found:
        yield found


@pytest.mark.parametrize(("maker", "user"), [("shoald", "dockerd"), ("dockerd", "shoald")])
def test_shoal_and_buildkit_use_each_others_build_cache(
    both: dict[str, Cli], maker: str, user: str, tmp_path: Path
) -> None:
    (tmp_path / "dir").mkdir()
    for name, text in {"Dockerfile": DOCKERFILE, "a.txt": "a", "dir/b": "b", ".dockerignore": "out\ncache"}.items():
        (tmp_path / name).write_text(text)
    exports = {
        "max": f"type=registry,ref={CACHE}:max,mode=max",
        "min": f"type=registry,ref={CACHE}:min",
        "local": f"type=local,dest={tmp_path}/cache,mode=max",
        "inline": "type=inline",
    }
    imports = {name: f"type=registry,ref={CACHE}:{name}" for name in exports}
    imports["local"] = f"type=local,src={tmp_path}/cache"
    options = [f"--cache-to={export}" for export in exports.values()]
    forget(both[maker])
    build(both[maker], tmp_path, f"--output=type=image,name={CACHE}:inline,push=true", *options)

    def again(name: str) -> tuple[list[str], str, str]:
        """Build from one cache alone: the steps that were made, and two files of the result."""
        forget(both[user])
        made = build(both[user], tmp_path, f"--cache-from={imports[name]}", f"--output={tmp_path}/out")
        return made, (tmp_path / "out/w/once").read_text(), (tmp_path / "out/b").read_text()

    first = again("max")
    assert first[0] == []
    assert again("local") == again("min") == again("inline") == first
    (tmp_path / "dir/b").write_text("B")
    made, once, b = again("max")
    assert BELOW[1] in made
    assert BELOW[0] not in made
    assert once != first[1]
    assert b == "B"
