"""Images beside dockerd 28: load, save, push, pull and removal of an image of 200 MB, builds cold and cached, and a
large context. Also how much memory shoald needs to pull 2 GB.

Both engines run in lab hosts of the same kind, each with its own registry, and take turns within each measurement.
Times are medians of the docker CLI; `ratio` is shoald's time divided by dockerd's.
"""

import contextlib
import hashlib
import io
import json
import os
import random
import shutil
import tarfile
import tempfile
from pathlib import Path
from typing import IO

from benchmarks.beside import ENGINES, Labs, docker, interleaved, report, show
from benchmarks.results import keep
from lab.dockerd import load
from lab.hosts import host_lib
from lab.image import archive, build
from lab.lab import Lab, running
from lab.network import REGISTRY

AIMS = {
    "load_s": (0.7, "at most"),
    "save_s": (0.7, "at most"),
    "push_s": (0.7, "at most"),
    "pull_s": (0.7, "at most"),
    "rmi_s": (1.0, "at most"),
    "build_cold_s": (0.4, "at most"),
    "build_cached_s": (0.7, "at most"),
}
"""Measurements without an aim are only reported."""
MEMORY_AIM_MB = 150
IMAGE = f"{REGISTRY}:5000/bench:v1"
MIB = 1 << 20
LAYERS = 4
DOCKERFILE = """\
FROM busybox
ENV A=1 B=2
LABEL made.by=benchmark
WORKDIR /work
COPY a.txt /work/a.txt
RUN echo one > one
RUN echo two > two
RUN cat one two > three
EXPOSE 80
CMD ["cat", "three"]
"""


def run(*, turns: int, size_mb: int, memory_mb: int) -> None:
    """Measure, print, keep."""
    with contextlib.ExitStack() as stack:
        place = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-")))
        name = f"bi{os.getpid()}"
        labs: Labs = {each: stack.enter_context(running(f"{name}-{each}", engine=each)) for each in ENGINES}
        for lab in labs.values():
            load(lab.socket("m1"), archive(build(), "busybox:latest"))
        tar = write_image(place / "image.tar", size_mb)
        times = interleaved(labs, turns, lambda lab: life(lab, tar))
        times |= interleaved(labs, turns * 2, lambda lab: builds(lab, contexts(place, size_mb)))
        memory = memory_of_pull(labs["shoald"], write_image(place / "big.tar", memory_mb)) if memory_mb else {}
    rows = report(times, AIMS)
    show(rows)
    if memory:
        told = ", ".join(f"{name} {value:g} MB" for name, value in memory.items())
        print(f"shoald's memory above idle, at most: {told} (aim for the pull: {MEMORY_AIM_MB} MB)")
    facts = {"turns": turns, "size_mb": size_mb, "load_after": os.getloadavg()[0]}
    print(f"kept in {keep('images', {**facts, 'figures': rows, 'memory_above_idle_mb': memory})}")


# --- measurements ---


def life(lab: Lab, tar: Path) -> dict[str, float]:
    """Load an image from its archive, push it to a registry and pull it again."""
    forget_registry(lab)
    found = {"load_s": docker(lab, "load", "-q", "-i", str(tar))}
    found["save_s"] = docker(lab, "save", IMAGE, output=Path(os.devnull))
    found["push_s"] = docker(lab, "push", "-q", IMAGE)
    first = docker(lab, "rmi", IMAGE)
    found["pull_s"] = docker(lab, "pull", "-q", IMAGE)
    found["rmi_s"] = (first + docker(lab, "rmi", IMAGE)) / 2
    return found


def builds(lab: Lab, places: tuple[Path, Path]) -> dict[str, float]:
    """Build the same Dockerfile cold and cached, and a Dockerfile that copies a large context."""
    small, large = places
    found = {
        "build_cold_s": docker(lab, "build", "--no-cache", "-t", "small", str(small)),
        "build_cached_s": docker(lab, "build", "-t", "small", str(small)),
        "context_s": docker(lab, "build", "--no-cache", "-t", "large", str(large)),
    }
    docker(lab, "rmi", "small", "large")
    return found


def memory_of_pull(lab: Lab, tar: Path) -> dict[str, float]:
    """Highest rise of shoald's resident memory, in megabytes, while it loads, pushes and pulls a large image.

    Each of the three runs in a fresh process.
    """
    forget_registry(lab)
    found: dict[str, float] = {}
    for what, command in (
        ("load", ("load", "-q", "-i", str(tar))),
        ("push", ("push", "-q", IMAGE)),
        ("pull", ("pull", "-q", IMAGE)),
    ):
        if what == "pull":
            docker(lab, "rmi", IMAGE)
        lab.stop("m1")
        lab.start("m1")
        idle = resident_mb(lab, "VmRSS")
        docker(lab, *command)
        found[what] = round(resident_mb(lab, "VmHWM") - idle, 1)
    docker(lab, "rmi", IMAGE)
    return found


def resident_mb(lab: Lab, field: str, host: str = "m1") -> float:
    daemon = lab.host(host).daemon
    assert daemon is not None, "the engine runs"
    lines = Path(f"/proc/{daemon.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) * 1024 / 1e6


def forget_registry(lab: Lab) -> None:
    """Empty the registry, so that a push sends all layers."""
    shutil.rmtree(host_lib(lab.name, "registry") / "registry" / "docker", ignore_errors=True)


# --- test data ---


def write_image(path: Path, size_mb: int, count: int = LAYERS) -> Path:
    """Write the archive of an image with `count` layers. Files have 256 KiB each, half of which can be compressed."""
    words = random.Random(size_mb)
    with tarfile.open(path, "w") as tar:
        layers, digests = [], []
        for number in range(count):
            with tempfile.TemporaryFile(dir=path.parent) as layer:
                _fill(layer, words, size_mb * MIB // count, f"data{number}")
                layer.seek(0)
                digests.append("sha256:" + hashlib.file_digest(layer, "sha256").hexdigest())
                entry = tarfile.TarInfo(f"{number}/layer.tar")
                entry.size = layer.seek(0, os.SEEK_END)
                layer.seek(0)
                tar.addfile(entry, layer)
                layers.append(entry.name)
        config = {"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": digests}}
        manifest = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": layers}]
        for name, document in (("config.json", config), ("manifest.json", manifest)):
            raw = json.dumps(document).encode()
            entry = tarfile.TarInfo(name)
            entry.size = len(raw)
            tar.addfile(entry, io.BytesIO(raw))
    return path


def _fill(file: IO[bytes], words: random.Random, size: int, directory: str) -> None:
    with tarfile.open(fileobj=file, mode="w") as tar:
        for number in range(size // (256 << 10)):
            entry = tarfile.TarInfo(f"{directory}/{number % 20}/file{number}")
            content = words.randbytes(128 << 10) + b"%08d some text\n" % number * ((128 << 10) // 19)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))


def contexts(place: Path, size_mb: int) -> tuple[Path, Path]:
    """Make two build contexts, a small one and one of `size_mb`, unless they exist."""
    small, large = place / "small", place / "large"
    if not small.exists():
        small.mkdir()
        (small / "Dockerfile").write_text(DOCKERFILE)
        (small / "a.txt").write_text("a\n")
        large.mkdir()
        (large / "Dockerfile").write_text("FROM busybox\nCOPY . /data\n")
        words = random.Random(1)
        for number in range(size_mb * 4):
            (large / f"file{number}").write_bytes(words.randbytes(256 << 10))
    return small, large
