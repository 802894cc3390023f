"""Containers, builds and images on one host. Each measurement returns seconds by row."""

import os
import random
import shutil
import time
from pathlib import Path

from benchmarks import engine
from benchmarks.beside import buildx, docker
from benchmarks.growth import Swarm
from benchmarks.images import IMAGE, contexts, forget_registry, write_image

REQUESTS = 200
LINES = 200_000
SIZE_MB = 50
FILES = 2_000


def write_files(files: Path) -> None:
    write_image(files / "image.tar", SIZE_MB)
    _, large = contexts(files, SIZE_MB)
    content = random.Random(1)
    for number in range(FILES):
        directory = large / str(number % 20)
        directory.mkdir(exist_ok=True)
        (directory / f"small{number}").write_bytes(content.randbytes(1000))


def prepare(site: Swarm, files: Path) -> None:
    docker(site.lab, "run", "--detach", "--name=idle", "busybox", "sleep", "1d")
    docker(site.lab, "load", "-q", "-i", str(files / "image.tar"))


def container(site: Swarm, _: int) -> dict[str, float]:
    seconds = docker(site.lab, "run", "--rm", "busybox", "true")
    time.sleep(0.1)  # the daemon prepares the next container's namespaces, which must not slow down the other daemon
    return {"docker run --rm busybox true": seconds}


def execution(site: Swarm, _: int) -> dict[str, float]:
    return {"docker exec": docker(site.lab, "exec", "idle", "true")}


def inspections(site: Swarm, _: int) -> dict[str, float]:
    began = time.perf_counter()
    for _ in range(REQUESTS):
        site.api("GET", "/containers/idle/json")
    return {f"{REQUESTS} requests to inspect a container": time.perf_counter() - began}


def logs(site: Swarm, _: int) -> dict[str, float]:
    os.sync()
    times = engine.logs(site.lab, LINES)
    return {f"write {LINES} log lines": times["log_write_s"], f"read {LINES} log lines": times["log_read_s"]}


def copies(files: Path, site: Swarm, _: int) -> dict[str, float]:
    inward = docker(site.lab, "cp", str(files / "large"), "idle:/large")
    outward = docker(site.lab, "cp", "idle:/large", str(files / "copy"))
    shutil.rmtree(files / "copy")
    docker(site.lab, "exec", "idle", "rm", "-r", "/large")
    return {f"docker cp of {SIZE_MB} MB and {FILES} files, in": inward, "the same, out": outward}


def small_build(files: Path, site: Swarm, _: int) -> dict[str, float]:
    cold = _build(files, site, "small", "--no-cache")
    return {"build ten steps, nothing cached": cold, "build ten steps, all cached": _build(files, site, "small")}


def large_build(files: Path, site: Swarm, _: int) -> dict[str, float]:
    buildx(site.lab, files / "client", "prune", "-af")  # or the engine would be sent only the files that changed
    seconds = _build(files, site, "large", "--no-cache")
    docker(site.lab, "rmi", "large")
    return {f"build with a context of {SIZE_MB} MB and {FILES} files": seconds}


def _build(files: Path, site: Swarm, context: str, *options: str) -> float:
    return buildx(site.lab, files / "client", "build", "-q", "-t", context, *options, str(files / context))


def registry(site: Swarm, _: int) -> dict[str, float]:
    forget_registry(site.lab)
    push = docker(site.lab, "push", "-q", IMAGE)
    docker(site.lab, "rmi", IMAGE)
    site.wait_quiet()
    return {f"push {SIZE_MB} MB": push, f"pull {SIZE_MB} MB": docker(site.lab, "pull", "-q", IMAGE)}
