"""`python -m tests.differential.generator [--seed N] [--minutes M]`: play one sequence after the other on both engines.

Each new kind of difference is cut down, and printed as the steps of a scenario. Exit status 1 if there was one. Ctrl-C
ends the search after the sequences that are being played. `values.txt` has the values of flags.
"""

import argparse
import contextlib
import os
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

from tests.differential.compare import Difference
from tests.differential.engines import arena, latest
from tests.differential.generator.generate import KINDS, generate
from tests.differential.generator.runner import Runner, duel, kind, read_help, unused_entries
from tests.differential.generator.sequence import Sequence as Drawn
from tests.differential.generator.shrink import cut

LONG = 1000
"""A search of so many sequences also lists the accepted differences that it never met."""


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.differential.generator")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first sequence; the next ones count up")
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--count", type=int, default=10**9, help="maximum number of sequences")
    parser.add_argument(
        "--kinds",
        nargs="+",
        choices=KINDS,
        default=(),
        help="only such commands, twelve in a sequence. `create` alone makes twenty times as many containers; "
        "`request`, `ask` and `start` call the API directly, as SDKs do",
    )
    parser.add_argument("--whole", action="store_true", help="do not reduce sequences that differ: much faster")
    parser.add_argument("--pairs", type=int, default=2, help="number of engine pairs that run in parallel")
    parser.add_argument(
        "--sockets",
        nargs=2,
        type=Path,
        action="append",
        metavar=("DOCKERD", "SHOALD"),
        help="use running engines that nothing else uses; once for each pair",
    )
    chosen = parser.parse_args(argv)
    age = latest()
    with contextlib.ExitStack() as stack:

        def running(sockets: list[Path]) -> Runner:
            scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="differ-")))
            names = zip(sockets, ("dockerd", "shoald"), strict=True)
            return duel(*(age.engine(socket, scratch / name, judge=name == "dockerd") for socket, name in names))

        if chosen.sockets:
            pairs = [running(sockets) for sockets in chosen.sockets]
        else:
            run = os.environ.get("SHOAL_TEST_RUN", f"t{os.getpid()}")  # script/test removes labs by this name
            pairs = [duel(*stack.enter_context(arena(f"{run}-gen{number}", age))) for number in range(chosen.pairs)]
        return Search(pairs, chosen).run()


class Search:
    """Plays sequences on several pairs of engines, and shows each kind of difference once."""

    def __init__(self, pairs: Sequence[Runner], chosen: argparse.Namespace) -> None:
        self._pairs, self._chosen = pairs, chosen
        self._help, self._began = read_help(pairs[0].dockerd), time.monotonic()
        self._seen, self._played = Counter[str](), 0
        self._differed: list[int] = []
        """Seeds of sequences with a difference that is not meant."""
        self._called_off = threading.Event()
        self._lock = threading.Lock()

    def run(self) -> int:
        signal.signal(signal.SIGINT, lambda *_: self._called_off.set())
        with ThreadPoolExecutor(len(self._pairs)) as pool:
            list(pool.map(self._play, self._pairs))
        counters = time.monotonic() - self._began
        differed = f"{len(self._differed)} with differences of {len(self._seen)} kinds"
        print(f"\n{self._played} sequences, {differed}, {counters:.0f} s")
        seed = int(self._chosen.seed)
        clean = longest(range(seed, seed + self._played), self._differed)
        print(f"longest range without a difference: {len(clean)} sequences from seed {clean.start}")
        if self._played >= LONG:
            print(*unused_entries({entry for pair in self._pairs for entry in pair.used}), sep="\n")
        for name, times in self._seen.most_common():
            print(f"{times:4} {name}")
        return bool(self._seen)

    def _play(self, both: Runner) -> None:
        while (seed := self._next()) is not None:
            drawn = generate(seed, self._help, self._chosen.kinds)
            found = {kind(difference): difference for difference in both.play(drawn)}
            with self._lock:
                new = {name: item for name, item in found.items() if name not in self._seen}
                self._seen.update(found.keys())
                self._differed += [seed] if found else []
            while new:
                self._show(seed, drawn, new, both)

    def _next(self) -> int | None:
        with self._lock:
            late = time.monotonic() - self._began >= self._chosen.minutes * 60
            if self._called_off.is_set() or late or self._played >= self._chosen.count:
                return None
            self._played += 1
            return int(self._chosen.seed) + self._played - 1

    def _show(self, seed: int, drawn: Drawn, new: dict[str, Difference], both: Runner) -> None:
        """Print the first of the new kinds of differences, and those that its few commands show as well."""
        name = next(iter(new))
        whole: bool = self._chosen.whole
        least = (
            drawn
            if whole
            else cut(drawn, lambda part: any(kind(difference) == name for difference in both.play_once(part)))
        )
        # What else the same few commands show needs no cutting of its own.
        shown = set(new) if whole else {name, *map(kind, both.play_once(least))}
        lines = [f"\n=== seed {seed}", *(f"$ {command}" for command in least)]
        print(
            "\n".join([*lines, *(str(new.pop(difference_kind)) for difference_kind in sorted(shown & new.keys()))]),
            flush=True,
        )


def longest(played: range, differed: Iterable[int]) -> range:
    """The longest part of the played seeds without one that differed."""
    borders = [played.start - 1, *sorted(differed), played.stop]
    return max((range(left + 1, right) for left, right in pairwise(borders)), key=len)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
