"""Images as registries have them, beside dockerd 28 with containerd's image store: pull and push of ten layers, a build
from the cache of another, and a build for two platforms.

Both engines run in lab hosts of the same kind, each with its own registry, and take turns within each measurement.
Times are medians, taken by the client; those with `cpu` are the engine's CPU time, without the client's, which depends
less on other work of the machine. `ratio` is shoald's time divided by dockerd's.
"""

import contextlib
import os
import shutil
import statistics
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks.beside import RIVAL, Labs, buildx, docker, interleaved, report, show
from benchmarks.images import IMAGE, forget_registry, write_image
from benchmarks.results import keep
from lab.cgroups import processor_s
from lab.hosts import host_lib
from lab.lab import Lab, running
from lab.network import REGISTRY
from lab.paths import ROOT, newest

STORE = ("--feature", "containerd-snapshotter=true")
AIMS = {
    "pull_s": (0.5, "at most"),
    "push_s": (0.5, "at most"),
    "from_cache_s": (0.5, "at most"),
    "platforms_s": (0.4, "at most"),
}
LAYERS = 10
SMALL_TIMES = 3
"""Builds in each turn: other work on the machine disturbs a tenth of a second easily."""
CACHE = f"{REGISTRY}:5000/cache"
CACHED = f"""\
FROM {REGISTRY}:5000/library/busybox
WORKDIR /work
COPY a.txt .
RUN head -c 20000000 /dev/urandom >modules
RUN echo one >one
RUN echo two >two
RUN cat one two >three
ENV A=1
COPY b.txt .
CMD ["cat", "three"]
"""


def run(*, turns: int, size_mb: int) -> None:
    """Measure, print, keep."""
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-")))
        name = f"br{os.getpid()}"
        labs: Labs = {
            "shoald": stack.enter_context(running(f"{name}-s", engine="shoald")),
            RIVAL: stack.enter_context(running(f"{name}-d", engine=RIVAL, daemon_args=STORE)),
        }
        cached, platforms = _contexts(scratch)
        for lab in labs.values():
            _build(lab, scratch, cached, f"--cache-to=type=registry,ref={CACHE},mode=max")
        times = interleaved(labs, turns, lambda lab: _builds(lab, scratch, cached, platforms))
        layers = _seed(labs, write_image(scratch / "image.tar", size_mb, LAYERS), scratch / "layers")
        bare: list[float] = []
        times |= interleaved(labs, turns, lambda lab: _life(lab, layers, bare))
    rows = report(times, AIMS)
    show(rows)
    least = round(statistics.median(bare), 3)
    print(f"The registry takes {least} s for the same layers from a program that does nothing but upload them.")
    facts = {"turns": turns, "size_mb": size_mb, "layers": LAYERS, "bare_push_s": least}
    print(f"kept in {keep('registry', {**facts, 'load_after': os.getloadavg()[0], 'figures': rows})}")


def _builds(lab: Lab, scratch: Path, cached: Path, platforms: Path) -> dict[str, float]:
    """Build from the cache as an engine that has nothing yet; and a Dockerfile for two platforms."""
    found: dict[str, list[float]] = {}
    known = f"--cache-from=type=registry,ref={CACHE}"
    both = ("--no-cache", "--platform=linux/amd64,linux/arm64")
    for _ in range(SMALL_TIMES):
        buildx(lab, scratch / "client", "prune", "-af", program=newest)
        docker(lab, "system", "prune", "-af")
        once = _clocked(lab, "from_cache", lambda: _build(lab, scratch, cached, known))
        once |= _clocked(lab, "platforms", lambda: _build(lab, scratch, platforms, *both))
        for name, seconds in once.items():
            found.setdefault(name, []).append(seconds)
    return {name: statistics.median(some) for name, some in found.items()}


def _build(lab: Lab, scratch: Path, context: Path, *options: str) -> float:
    arguments = ("build", "-q", "--provenance=false", "-t", context.name, *options, str(context))
    return buildx(lab, scratch / "client", *arguments, program=newest)


def _life(lab: Lab, layers: Sequence[Path], bare: list[float]) -> dict[str, float]:
    """Pull an image, and push it to a registry that has none of its layers. `bare` gets the time of a push without an
    engine."""
    found = _clocked(lab, "pull", lambda: docker(lab, "pull", "-q", IMAGE))
    forget_registry(lab)
    os.sync()
    program = [sys.executable, "-I", str(ROOT / "benchmarks/upload.py"), f"{REGISTRY}:5000", *map(str, layers)]
    done = lab.run("m1", *program, timeout_s=600)
    if done.returncode:
        raise RuntimeError(done.stderr)
    bare.append(float(done.stdout))
    forget_registry(lab)
    found |= _clocked(lab, "push", lambda: docker(lab, "push", "-q", IMAGE))
    docker(lab, "rmi", IMAGE)
    return found


def _clocked(lab: Lab, name: str, work: Callable[[], float]) -> dict[str, float]:
    """The client's time for `work`, and the engine's CPU time."""
    before = processor_s(lab.name, "m1")
    seconds = work()
    return {f"{name}_s": seconds, f"{name}_cpu_s": processor_s(lab.name, "m1") - before}


def _seed(labs: Labs, tar: Path, scratch: Path) -> list[Path]:
    """Put an image into both registries, byte for byte the same. Returns its layers, as files in `scratch`."""
    ours = labs["shoald"]
    docker(ours, "load", "-q", "-i", str(tar))
    docker(ours, "push", "-q", IMAGE)
    docker(ours, "rmi", IMAGE)
    forget_registry(labs[RIVAL])
    first, second = (host_lib(lab.name, "registry") / "registry" / "docker" for lab in labs.values())
    shutil.copytree(first, second)
    scratch.mkdir()
    return [
        Path(shutil.copy(blob, scratch / blob.parent.name)) for blob in first.glob("registry/v2/blobs/sha256/*/*/data")
    ]


def _contexts(scratch: Path) -> tuple[Path, Path]:
    """Two build contexts: for the cache, and for two platforms."""
    cached, platforms = scratch / "cached", scratch / "platforms"
    for directory in (cached, platforms):
        directory.mkdir()
    for name in "ab":
        (cached / f"{name}.txt").write_text(name)
    (cached / "Dockerfile").write_text(CACHED)
    for number in range(LAYERS):
        (platforms / f"file{number}").write_text(f"{number}\n" * 1000)
    steps = [f"COPY file{number} /" for number in range(LAYERS)]
    (platforms / "Dockerfile").write_text("\n".join(["FROM scratch", *steps]) + "\n")
    return cached, platforms
