"""`python -m tests.differential.generator.swarm [--seed N] [--minutes M]`: play sequences on two swarms.

Each new kind of difference is printed with the commands that show it; `--cut` finds the fewest. Exit status 1 if there
was one. Ctrl-C ends the search after the sequences that are being played.
"""

import argparse
import contextlib
import signal
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.differential.compare import Difference
from tests.differential.generator.runner import kind
from tests.differential.generator.sequence import Sequence
from tests.differential.generator.shrink import cut
from tests.differential.generator.swarm.draw import alone, generate
from tests.differential.generator.swarm.runner import Runner, present, swarms


class Search:
    """Plays, and remembers what was found."""

    def __init__(self, chosen: argparse.Namespace) -> None:
        self._chosen = chosen
        self._end = time.monotonic() + chosen.minutes * 60
        self._lock = threading.Lock()
        self.seen = Counter[str]()
        self.played: dict[int, bool] = {}
        """Seeds, each with whether the engines agreed."""

    def call_off(self) -> None:
        """Begin no further sequence."""
        self._end = 0.0

    def play_all(self, both: Runner, seeds: Iterable[int], width: int) -> None:
        """So many at a time, until there are no more or the time is over."""
        waiting = iter(seeds)

        def work() -> None:
            while time.monotonic() < self._end:
                with self._lock:
                    seed = next(waiting, None)
                if seed is None:
                    return
                self.play(both, seed)

        with ThreadPoolExecutor(width) as pool:
            for future in [pool.submit(work) for _ in range(width)]:
                future.result()

    def play(self, both: Runner, seed: int) -> None:
        """One sequence; prints what no other has shown."""
        sequence, tag = generate(seed), _tag(seed)
        try:
            found = {kind(difference): difference for difference in both.play(sequence, tag)}
            with self._lock:
                self.played[seed] = not found
                new = {name: item for name, item in found.items() if name not in self.seen}
                self.seen.update(found.keys())
            if new:
                self._tell(both, seed, sequence, new)
        except Exception:  # noqa: BLE001 - the others play on
            traceback.print_exc()

    def _tell(self, both: Runner, seed: int, sequence: Sequence, new: dict[str, Difference]) -> None:
        def shows(part: Sequence) -> bool:
            return any(kind(difference) in new for difference in both.play_once(part, _tag(seed)))

        if self._chosen.cut:
            sequence = cut(sequence, shows)
        lines = [f"\n=== seed {seed}", *(f"$ {command}" for command in sequence), *map(str, new.values())]
        print("\n".join(lines), flush=True)


def _tag(seed: int) -> str:
    """Objects are found by this prefix, so no tag may begin with another."""
    return f"gen{seed:06}"


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.differential.generator.swarm")
    parser.add_argument(
        "--seed", type=int, default=1, help="of the first sequence; each further one has the next number"
    )
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--count", type=int, default=10**6, help="of sequences, at most")
    parser.add_argument("--width", type=int, default=12, help="sequences at a time")
    parser.add_argument("--cut", action="store_true", help="find the fewest commands that show a difference: slow")
    parser.add_argument("--name", default="generated-swarm", help="of the labs")
    parser.add_argument(
        "--sockets",
        nargs=4,
        type=Path,
        metavar=("DOCKERD", "SHOALD", "DOCKERD2", "SHOALD2"),
        help="of swarms that run already; on the second pair sequences change the node",
    )
    chosen = parser.parse_args(argv)
    began, search = time.monotonic(), Search(chosen)
    signal.signal(signal.SIGINT, lambda *_: search.call_off())
    with TemporaryDirectory(prefix="differ-") as scratch, contextlib.ExitStack() as stack:

        def pair(number: int) -> Runner:
            if chosen.sockets:
                return present(chosen.sockets[2 * number :][:2], Path(scratch) / str(number))
            return stack.enter_context(swarms(f"{chosen.name}{number}"))

        seeds = range(chosen.seed, chosen.seed + chosen.count)
        with ThreadPoolExecutor(2) as pool:
            shared, own = pool.map(pair, range(2))
            others = pool.submit(search.play_all, own, (seed for seed in seeds if alone(generate(seed))), 1)
            search.play_all(shared, (seed for seed in seeds if not alone(generate(seed))), chosen.width)
            others.result()
    print(f"\n{summary(search.played)}; {len(search.seen)} kinds, {time.monotonic() - began:.0f} s")
    for name, times in search.seen.most_common():
        print(f"{times:4} {name}")
    return bool(search.seen)


def summary(played: Mapping[int, bool]) -> str:
    """How many sequences, and the longest range of seeds that were all played without a difference."""
    best, run = range(0), range(0)
    for seed in (seed for seed, clean in sorted(played.items()) if clean):
        run = range(run.start if seed == run.stop else seed, seed + 1)
        best = max(best, run, key=len)
    differ = [seed for seed, clean in sorted(played.items()) if not clean]
    longest = f"the longest range without has {len(best)}" + (f": {best[0]} to {best[-1]}" if best else "")
    return f"{len(played)} sequences, {len(differ)} with differences {differ}, {longest}"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
