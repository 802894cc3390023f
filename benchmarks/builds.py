"""Builds by buildx beside dockerd 28: ten steps cold and cached, large contexts, stages side by side.

Both engines run in lab hosts of the same kind and take turns within each measurement. Times are medians, taken by the
client. `ratio` is shoald's time divided by dockerd's.
"""

import contextlib
import os
import statistics
import tempfile
from pathlib import Path

from benchmarks.beside import buildx, interleaved, report, show, start_labs
from benchmarks.images import contexts
from benchmarks.results import keep
from lab.lab import Lab

AIMS = {
    "cold_s": (0.3, "at most"),
    "cached_s": (0.6, "at most"),
    "large_s": (0.8, "at most"),
    "many_files_s": (1.0, "at most"),
    "one_changed_s": (0.5, "at most"),
}
"""The stages have an aim in seconds: four stages of two seconds each take less than three."""
SMALL_TIMES = 5
"""Runs in each turn of the short measurements: other work on the machine disturbs a tenth of a second easily."""
FILES = 20_000
STAGES = 4
STAGE_S = 2


def run(*, turns: int, size_mb: int) -> None:
    """Measure, print, keep."""
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-")))
        labs = start_labs(stack, "bb")
        small, large = contexts(scratch, size_mb)
        many, stages = _many_files(scratch / "many"), _stages(scratch / "stages")
        turn = 0

        def measure(lab: Lab) -> dict[str, float]:
            nonlocal turn
            turn += 1

            def built(context: Path, *options: str) -> float:
                return buildx(lab, scratch / "client", "build", "-q", "-t", context.name, *options, str(context))

            quick = [(built(small, "--no-cache"), built(small)) for _ in range(SMALL_TIMES)]
            found = dict(zip(("cold_s", "cached_s"), map(statistics.median, zip(*quick, strict=True)), strict=True))
            (large / "file0").write_bytes(os.urandom(256 << 10))
            # without this, the engine would be sent only the files that changed
            buildx(lab, scratch / "client", "prune", "-af")
            found["large_s"] = built(large, "--no-cache")
            found["many_files_s"] = built(many, "--no-cache")
            (many / "0/file0").write_text(f"turn {turn}")
            found["one_changed_s"] = built(many)
            found["stages_s"] = built(stages, "--no-cache")
            return found

        times = interleaved(labs, turns, measure)
    rows = report(times, AIMS)
    show(rows)
    facts = {"turns": turns, "size_mb": size_mb, "files": FILES, "load_after": os.getloadavg()[0]}
    print(f"kept in {keep('builds', {**facts, 'figures': rows})}")


def _many_files(scratch: Path) -> Path:
    for number in range(FILES):
        directory = scratch / str(number // 200)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / f"file{number}").write_text(f"{number} " * 50)
    (scratch / "Dockerfile").write_text("FROM busybox\nCOPY . /data\n")
    return scratch


def _stages(scratch: Path) -> Path:
    """Write a Dockerfile of independent stages and a last stage that copies from all of them."""
    numbers = range(STAGES)
    lines = [f"FROM busybox AS s{each}\nRUN sleep {STAGE_S}; echo {each} >/{each}" for each in numbers]
    lines += ["FROM busybox", *(f"COPY --from=s{each} /{each} /" for each in numbers)]
    scratch.mkdir()
    (scratch / "Dockerfile").write_text("\n".join(lines) + "\n")
    return scratch
