"""`python -m tests.differential.generator.references [--seed N] [--minutes M]`: play sequences on both engines.

Each new kind of difference is printed with its requests. Exit status 1 if there was one.
"""

import argparse
import contextlib
import os
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path

from tests.differential.generator.references.draw import generate
from tests.differential.generator.references.runner import Player, play_both, swarm
from tests.differential.generator.runner import every_time, kind
from tests.differential.generator.sequence import Sequence
from tests.differential.generator.shrink import cut


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.differential.generator.references")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first sequence; the next ones count up")
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--count", type=int, default=10**9, help="maximum number of sequences")
    parser.add_argument("--cut", action="store_true", help="find the fewest requests that show a difference: slow")
    parser.add_argument(
        "--sockets", nargs=2, type=Path, metavar=("DOCKERD", "SHOALD"), help="use running swarms that nothing else uses"
    )
    chosen = parser.parse_args(argv)
    with contextlib.ExitStack() as stack:
        name = f"t{os.getpid()}-references"
        sockets = chosen.sockets or [
            stack.enter_context(swarm(f"{name}-d", "dockerd-28")),
            stack.enter_context(swarm(f"{name}-s", "shoald")),
        ]
        return _search(Player(sockets[0]), Player(sockets[1]), chosen)


def _search(dockerd: Player, shoald: Player, chosen: argparse.Namespace) -> int:
    play = partial(play_both, dockerd=dockerd, shoald=shoald)

    def shows(name: str, part: Sequence) -> bool:
        return name in map(kind, play(part))

    began, seen, played = time.monotonic(), Counter[str](), 0
    while played < chosen.count and time.monotonic() - began < chosen.minutes * 60:
        seed = chosen.seed + played
        sequence: Sequence = generate(seed)
        found = {kind(difference): difference for difference in every_time(partial(play, sequence))}
        if new := [name for name in found if name not in seen]:
            least = cut(sequence, partial(shows, new[0])) if chosen.cut else sequence
            requests = (" ".join(request.filled({})) for request in least)
            print(f"\n=== seed {seed}", *requests, *(found[name] for name in new), sep="\n", flush=True)
        seen.update(found.keys())
        played += 1
    print(f"\n{played} sequences from seed {chosen.seed}, {len(seen)} kinds, {time.monotonic() - began:.0f} s")
    for name, times in seen.most_common():
        print(f"{times:4} {name}")
    return bool(seen)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
