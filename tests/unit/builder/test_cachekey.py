"""Keys of steps, against a cache that BuildKit 0.25 exported for this Dockerfile (`recorded_steps.json`).

FROM busybox AS made
ENV A=1 B=2
ARG C=x
ENV A=3
RUN echo "<$A>" && mkdir /x
USER 5:6
WORKDIR /app
RUN --mount=type=cache,target=/c --mount=type=bind,source=dir,target=/d ls /d
COPY *.txt dir/sub ./
COPY --chown=root:7 --chmod=640 link /y/.
COPY --link dir /linked
COPY . /all/
FROM scratch
COPY --from=made /x /x
COPY <<doc /docs/
$Z&more
doc
"""

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest

from worker.engine.builder import cachekey
from worker.engine.builder.cachekey import UNKNOWN, Copied, Files
from worker.engine.builder.dockerfile.evaluate import DEFAULT_PATH
from worker.engine.builder.dockerfile.mountflags import parse_mounts
from worker.engine.builder.steps.contenthash import checksum
from worker.engine.images.platforms import Platform
from worker.engine.remotecache.chains import Record, Records

CHAIN = "sha256:76bd6f7483f9fd090db44dd40494200be52764b20d50e7ff9531ef9261d365ff"
MANIFEST = "sha256:cf3630259f3dabde1a5133947e23c532dd83edf2baffc1e50d921a7e492121f8"
AMD64 = Platform("linux", "amd64")
RECORDED = msgspec.json.decode((Path(__file__).parent / "recorded_steps.json").read_bytes(), type=list[Record])


@pytest.fixture
def context(tmp_path: Path) -> Path:
    (tmp_path / "dir/sub").mkdir(parents=True)
    for name, text in {"one.txt": "one\n", "two.txt": "two\n", "dir/sub/deep": "deep\n"}.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "link").symlink_to("one.txt")
    (tmp_path / "dir/link").symlink_to("sub")
    for path in (tmp_path, *tmp_path.rglob("*")):
        if not path.is_symlink():
            path.chmod(0o755 if path.is_dir() or path.name == "deep" else 0o644)
    return tmp_path


@contextmanager
def opened(directory: Path) -> Iterator[int]:
    fd = os.open(directory, os.O_RDONLY)
    try:
        yield fd
    finally:
        os.close(fd)


def steps(
    context: Path,
    *,
    chain: str = CHAIN,
    manifest: str = MANIFEST,
    env: Mapping[str, str] | None = None,
    command: str = 'echo "<$A>" && mkdir /x',
    user: str = "5:6",
    platform: Platform = AMD64,
    mode: str = "640",
    text: bytes = b"&more\n",
) -> dict[str, Files]:
    """The keys after each step."""
    path = DEFAULT_PATH.partition("=")[2]
    env = env or {"PATH": path, "B": "2", "C": "x", "A": "3"}
    config: dict[str, Any] = {"User": user, "WorkingDir": "/app"}
    found: dict[str, Files] = {}

    def sent(**paths: list[str]) -> Copied:
        with opened(context) as fd:
            return Copied(UNKNOWN, list(paths), checksum(fd, paths, sent=True))

    made = cachekey.base_image(chain, [manifest] if manifest else [], platform)
    made = found["RUN"] = cachekey.run(made, ["/bin/sh", "-c", command], env, {}, platform)
    made = found["WORKDIR"] = cachekey.keys_after_workdir(made, "/app", user)
    mounts = parse_mounts(["type=cache,target=/c", "type=bind,source=dir,target=/d"], "/app", str)
    words = ["/bin/sh", "-c", "ls /d"]
    made = found["mounts"] = cachekey.run(made, words, env, config, platform, "", mounts, {"": sent(dir=["dir"])})
    texts = {"*.txt": [path.name for path in context.glob("*.txt")], "dir/sub": ["dir/sub"]}
    made = found["patterns"] = cachekey.copy(made, [sent(**texts)], "/app/")
    made = found["chown"] = cachekey.copy(made, [sent(link=["link"])], "/y/.", chown="root:7", chmod=mode)
    made = found["link"] = cachekey.copy(made, [sent(dir=["dir"])], "/linked", linked=True)
    made = found["all"] = cachekey.copy(made, [sent(**{".": [""]})], "/all/")
    last = found["from"] = cachekey.copy(Files(), [Copied(made, ["/x"])], "/x")
    found["document"] = cachekey.copy(last, [cachekey.heredoc_source("doc", text)], "/docs/")
    return found


def hits(found: Mapping[str, Files]) -> list[str]:
    """The steps that the recorded cache has."""
    cache = Records(RECORDED)
    return [name for name, files in found.items() if any(cache.find(key) is not None for key in files.keys)]


EVERY = ["RUN", "WORKDIR", "mounts", "patterns", "chown", "link", "all", "from", "document"]


def test_every_step_has_a_matching_cache_key(context: Path) -> None:
    assert hits(steps(context)) == EVERY
    assert hits(steps(context, chain="")) == EVERY, "BuildKit knew the base by its manifest"


@pytest.mark.parametrize(
    ("first", "change"),
    [
        ("RUN", {"chain": "sha256:1", "manifest": "sha256:2"}),
        ("RUN", {"command": "echo"}),
        ("RUN", {"env": {"A": "3"}}),
        ("RUN", {"platform": Platform("linux", "arm64")}),
        ("WORKDIR", {"user": "5"}),
        ("chown", {"mode": "641"}),
        ("document", {"text": b"less"}),
    ],
)
def test_another_dockerfile_misses_the_cache(context: Path, first: str, change: dict[str, Any]) -> None:
    assert hits(steps(context, **change)) == EVERY[: EVERY.index(first)]


@pytest.mark.parametrize(
    ("first", "change"),
    [
        ("mounts", lambda home: (home / "dir/sub/deep").write_text("DEEP\n")),
        ("mounts", lambda home: (home / "dir/sub/deep").chmod(0o744)),
        ("mounts", lambda home: (home / "dir/sub").chmod(0o700)),
        ("mounts", lambda home: (home / "dir/sub/deep").rename(home / "dir/sub/deeper")),
        ("mounts", lambda home: os.setxattr(home / "dir/sub/deep", "user.a", b"")),
        ("patterns", lambda home: (home / "one.txt").write_text("ONE\n")),
        ("patterns", lambda home: (home / "new.txt").touch()),
        ("patterns", lambda home: (home / "two.txt").rename(home / "three.txt")),
        ("all", lambda home: (home / "new").mkdir()),
    ],
)
def test_changed_context_files_miss_the_cache(context: Path, first: str, change: Callable[[Path], object]) -> None:
    change(context)
    assert hits(steps(context)) == EVERY[: EVERY.index(first)]


def test_a_copy_with_ambiguous_inputs_has_no_cache_key(context: Path) -> None:
    base = cachekey.base_image(CHAIN, [], AMD64)
    assert cachekey.copy(base, [Copied(base, ["/a/x"], "sha256:1")], "/y") == UNKNOWN
    assert cachekey.copy(base, [Copied(UNKNOWN, ["a/x", "b/x"], "sha256:1")], "/y/") == UNKNOWN
    with opened(context) as fd:
        assert checksum(fd, {"d*": ["dir"]}, sent=True) == ""
    assert cachekey.copy(base, [Copied(UNKNOWN, ["d*"], "")], "/y/") == UNKNOWN
