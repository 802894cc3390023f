"""Builds that ask their client for files, secrets and agents, on an engine of this process's own.

`python -m tests.integration.solved_builds DIRECTORY`: prints what the client was told as JSON. Meant to run in a
network, mount and pid namespace of its own.
"""

import asyncio
import contextlib
import json
import shutil
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

from api.errors import NotFound
from api.types.auth import AuthConfig
from api.types.build import BuildFailed, BuildRequest
from base.clock import SystemClock
from daemon.config.settings import Config
from daemon.engine import Engine
from tests.unit.registry.server import RegistryServer
from worker.engine.builder.client import Step
from worker.engine.images import reference as references
from worker.engine.images.platforms import HOST
from worker.engine.registry.interfaces import ContentStore
from worker.engine.remotecache.exporter import CacheExporter
from worker.engine.remotecache.manifest import InlineCache
from worker.engine.syscalls.mountns import enter_private_mount_namespace

SECRET = "hardly-guessed"
MAIN = """# syntax=docker/dockerfile:1
ARG COMMON=common
FROM busybox AS base
ARG COMMON
ARG INHERITED=yes
RUN mkdir /src /vol && echo x >/src/f && chown -R 7:8 /src
VOLUME /vol
FROM busybox AS unneeded
RUN false
FROM busybox AS left
RUN --mount=type=cache,target=/meet touch /meet/left; until [ -e /meet/right ]; do sleep 0.05; done; echo l >/l
FROM busybox AS right
RUN --mount=type=cache,target=/meet touch /meet/right; until [ -e /meet/left ]; do sleep 0.05; done; echo r >/r
FROM base as Last
COPY --from=left /l /
COPY --from=right /r /
COPY --from=base /src /owned
COPY --from=more name /more
COPY wanted/* /wanted/
USER 5:6
WORKDIR /mine
USER 0
RUN echo "$COMMON $INHERITED $UNKNOWN" && echo 1 >/vol/kept && stat -c '%n %u:%g' /owned/f /mine
RUN --mount=type=secret,id=key --mount=type=secret,id=key,env=KEY --mount=type=secret,id=none \\
    --mount=type=ssh,uid=9 [ "$KEY" = "$(cat /run/secrets/key)" ] && stat -c '%F %u' $SSH_AUTH_SOCK && ls /run/secrets
RUN cat /vol/kept /more && ls /wanted && [ ! -e /run ]
ENV LAST=$NOWHERE
"""
COMMON = """FROM --platform=$BUILDPLATFORM busybox AS tool
RUN cat /proc/sys/kernel/random/uuid >/id
FROM scratch
ARG TARGETPLATFORM
COPY --from=tool /id /
LABEL for=$TARGETPLATFORM
"""
FOREIGN = """FROM scratch
COPY --chmod=755 wanted/a /bin/sh
RUN true
"""
PERMISSIONS = """FROM busybox
COPY --chmod=700 wanted/a /a/b/
COPY --chmod=640 --chown=5:6 wanted/a /c/d
COPY --chmod=u=rw wanted/a /e/
COPY --chmod=750 wanted /f/g
RUN stat -c '%n %a %u' /a /a/b /c /c/d /e /f /f/g
"""
SEVERAL = """FROM busybox AS one
ENV WHOSE=image
ARG WHOSE=argument
RUN echo "$WHOSE"
FROM one
WORKDIR /w
COPY <<a <<b .
a
b
RUN echo "$WHOSE" && ls
"""
CACHED = """FROM busybox AS tool
RUN cat /proc/sys/kernel/random/uuid >/id
RUN echo more >/more
FROM busybox
COPY --from=tool /id /
RUN cat /id
"""
MOUNTS = """FROM busybox
WORKDIR /w
RUN --mount=type=bind,source=wanted ls
RUN --mount=type=tmpfs,target=/m --mount=source=wanted,target=/m ls /m
RUN --mount=type=secret,id=none,env=NONE set -u && echo "[$NONE]"
FROM scratch
RUN --mount=from=0,source=/bin,target=/bin echo made >/file && cat /file
"""
DEFAULTS = """ARG SOURCE_DATE_EPOCH=86400
FROM scratch AS last
ARG TARGETSTAGE
LABEL stage=$TARGETSTAGE
"""
TOOL = """FROM scratch
ARG TARGETARCH
COPY <<EOF /tool
$TARGETARCH
EOF
"""
COLLECTING = """FROM --platform=$BUILDPLATFORM busybox
COPY --from=tool /tool /copied
RUN --mount=from=tool,target=/mounted cat /copied /mounted/tool
"""
REPLACED = "FROM busybox AS a\nRUN false\nFROM docker.io/library/busybox:latest\nCOPY --from=a /x /"


class RecordedStep:
    """A step, as the client keeps it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.text = ""
        self.end = ""

    def output(self, data: bytes, *, stderr: bool = False) -> None:
        self.text += data.decode()

    def report_amount(self, what: str, current: int, total: int = 0, *, done: bool = False) -> None: ...

    def _ended(self, how: str) -> None:
        assert not self.end, f"{self.name} ended twice"
        self.end = how

    def mark_cached(self) -> None:
        self._ended("cached")

    def mark_done(self) -> None:
        self._ended("done")

    def mark_failed(self, error: str) -> None:
        self._ended(error)


class Local:
    """A client whose directories are here."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self.noted: InlineCache | None = None
        self.steps: list[RecordedStep] = []
        self.warnings: list[str] = []
        self.asked: list[tuple[str, Sequence[str], Sequence[str]]] = []

    def step(self, name: str, *, inputs: Sequence[Step] = ()) -> RecordedStep:
        self.steps.append(RecordedStep(name))
        return self.steps[-1]

    def warn(self, short: str, *, line: int = 0, detail: Sequence[str] = (), url: str = "") -> None:
        self.warnings.append(short)

    @contextlib.asynccontextmanager
    async def directory(
        self, name: str, *, only: Sequence[str] = (), without: Sequence[str] = ()
    ) -> AsyncIterator[Path]:
        self.asked.append((name, only, without))
        yield self._home / name

    async def secret(self, secret_id: str) -> bytes | None:
        return SECRET.encode() if secret_id == "key" else None

    @contextlib.asynccontextmanager
    async def agent(self, agent_id: str) -> AsyncIterator[Path]:
        if agent_id != "default":
            raise NotFound("no such agent")
        path = self._home / "agent"
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(str(path))
            yield path
        path.unlink()

    async def login(self, registry: str) -> AuthConfig | None:
        return None

    def open_cache_directory(self, directory: str) -> ContentStore:
        raise NotFound(f"no caches in {directory}")

    def open_image_layout(self, directory: str) -> ContentStore:
        raise NotFound(f"no images in {directory}")


async def solved(engine: Engine, home: Path, text: str, **request: Any) -> dict[str, Any]:
    """What the client was told of one build."""
    (home / "dockerfile/Dockerfile").write_text(text)
    client, error, images = Local(home), None, {}
    try:
        images = (await engine.builder.solve(BuildRequest(**request), client)).platforms
    except BuildFailed as failure:
        error = [failure.message, failure.first, failure.last, type(failure.__cause__).__name__]
    return {
        "steps": [[step.name, step.text, step.end] for step in client.steps],
        "warnings": client.warnings,
        "asked": client.asked,
        "error": error,
        "images": {name: json.loads(await engine.images.store.config_bytes(image)) for name, image in images.items()},
    }


async def cached(engine: Engine, home: Path) -> dict[str, Any]:
    """A build that finds its steps in a registry alone, and the images that are listed then."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    (home / "dockerfile/Dockerfile").write_text(CACHED)
    async with RegistryServer() as registry:
        reference = f"{registry.host}/app:cache"
        built = await engine.builder.solve(BuildRequest(), Local(home))
        await CacheExporter(engine.registries).to_registry(reference, built.stages, None, lambda _message: None)
        for image in built.stages:
            await engine.store.remove(image)
        seen = await solved(engine, home, CACHED, cache_from=[reference])
    return {**seen, "names": list(engine.store.index.references)}


async def collected(engine: Engine, home: Path) -> dict[str, Any]:
    """A build for another platform, in which a stage of this platform takes files from an image with both."""
    (home / "dockerfile/Dockerfile").write_text(TOOL)
    tool = await engine.builder.solve(BuildRequest(platforms=[str(HOST), "linux/s390x"]), Local(home))
    await engine.store.name(references.parse("tool:latest"), tool.image, tool.platforms)
    return await solved(engine, home, COLLECTING, platform="linux/s390x")


async def main(home: Path) -> None:
    engine = Engine(Config(data_root=home / "data", exec_root=home / "run"), SystemClock())
    await engine.start_up()
    for name, text in {
        "context/wanted/a": "a",
        "context/other": "o",
        "more/name": "named\n",
        "a/x": "",
        "busybox/y": "",
    }.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text)
    (home / "context/.dockerignore").write_text("other\n")
    (home / "dockerfile").mkdir()
    seen = {
        "first": await solved(engine, home, MAIN, contexts={"more": ""}),
        "second": await solved(engine, home, MAIN, contexts={"more": ""}),
        "stage": await solved(engine, home, MAIN, contexts={"more": ""}, no_cache_stages=["left"], target="left"),
        "command": await solved(engine, home, "FROM busybox\nRUN echo a && \\\n  exit 3\nRUN true"),
        "missing": await solved(engine, home, "FROM busybox\n\nCOPY nothing /"),
        "word": await solved(engine, home, "FROM busybox\nCOPPY a b"),
        "secret": await solved(engine, home, "FROM busybox\nRUN --mount=type=secret,id=none,required true"),
        "lint": await solved(engine, home, "# check=error=true\nFROM busybox\nCMD a"),
        "platforms": await solved(engine, home, COMMON, platforms=["linux/arm/7", "linux/amd64"], no_cache=True),
        "foreign": await solved(engine, home, FOREIGN, platforms=["linux/s390x"]),
        "permissions": await solved(engine, home, PERMISSIONS),
        "several": await solved(engine, home, SEVERAL),
        "cached": await cached(engine, home),
        "replaced": await solved(engine, home, REPLACED, contexts={"a": "", "busybox": ""}),
        "defaults": await solved(engine, home, DEFAULTS, platforms=[str(HOST)]),
        "mounts": await solved(engine, home, MOUNTS),
        "collected": await collected(engine, home),
        "empty": await solved(engine, home, "FROM scratch AS a\nFROM a"),
        "directory": await solved(engine, home, "FROM more\nLABEL a=b", contexts={"more": ""}),
    }
    await engine.close()
    shutil.rmtree(home / "dockerfile")
    left = [path.name for path in (home / "data/builds").iterdir()]
    found = [str(path) for path in home.rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes()]
    print(json.dumps({**seen, "left": left, "found": found}), flush=True)


if __name__ == "__main__":
    enter_private_mount_namespace(Path(sys.argv[1]) / "run")
    asyncio.run(main(Path(sys.argv[1])))
