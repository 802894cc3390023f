"""`python -m tests.differential.generator.framing [--seed N] [--minutes M]`: prints each difference that is not
accepted, and exits with 1 if there was one."""

import argparse
import contextlib
import itertools
import os
import sys
import tempfile
import time
from pathlib import Path

from tests.differential.engines import arena, latest
from tests.differential.generator.framing.draw import draw
from tests.differential.generator.framing.runner import Runner


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.differential.generator.framing")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first sequence; the next ones count up")
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--count", type=int, help="maximum number of sequences")
    parser.add_argument("--path", default="", help="only requests whose path contains this text")
    parser.add_argument(
        "--sockets", nargs=2, type=Path, metavar=("DOCKERD", "SHOALD"), help="use the engines of two running labs"
    )
    chosen, age = parser.parse_args(argv), latest()
    with contextlib.ExitStack() as stack:
        if chosen.sockets:
            scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="differ-")))
            names = zip(chosen.sockets, ("dockerd", "shoald"), strict=True)
            both = Runner(*(age.engine(socket, scratch / name, judge=name == "dockerd") for socket, name in names))
        else:
            run = os.environ.get("SHOAL_TEST_RUN", f"t{os.getpid()}")  # script/test removes labs by this name
            both = Runner(*stack.enter_context(arena(f"{run}-frame", age)))
        began, played, differed = time.monotonic(), 0, 0
        for seed in itertools.islice(itertools.count(chosen.seed), chosen.count):
            if time.monotonic() - began > chosen.minutes * 60:
                break
            played += 1
            found = both.play([request for request in draw(seed, age.version) if chosen.path in request.operation.path])
            if found is not None:
                differed += 1
                print(f"=== seed {seed}\n{found}", flush=True)
    seconds = time.monotonic() - began
    print(f"{played} sequences from seed {chosen.seed}, {both.compared} requests, {differed} differed, {seconds:.0f} s")
    return bool(differed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
