"""Images and build contexts that several benchmarks use."""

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

from lab.hosts import host_lib
from lab.lab import Lab
from lab.network import REGISTRY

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


def resident_mb(lab: Lab, field: str, host: str = "m1") -> float:
    daemon = lab.host(host).daemon
    assert daemon is not None, "the engine runs"
    lines = Path(f"/proc/{daemon.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) * 1024 / 1e6


def forget_registry(lab: Lab) -> None:
    """Empty the registry, so that a push sends all layers."""
    shutil.rmtree(host_lib(lab.name, "registry") / "registry" / "docker", ignore_errors=True)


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


def contexts(scratch: Path, size_mb: int) -> tuple[Path, Path]:
    """Make two build contexts, a small one and one of `size_mb`, unless they exist."""
    small, large = scratch / "small", scratch / "large"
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
