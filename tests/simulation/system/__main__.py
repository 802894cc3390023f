"""Search for sequences that violate a guarantee, or replay one."""

import argparse
import itertools
import os
import pickle
import sys
import time
from pathlib import Path

from tests.simulation.system import membersearch, scenario, search


def _arguments():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.system", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=1, help="the first seed")
    add("--count", type=int, default=1, help="the number of seeds")
    add("--minutes", type=float, help="search for this long instead")
    add("--steps", nargs="*", metavar="NAME:SEED", help="run these steps instead of the seed's own")
    add("--members", action="store_true", help="only the seeds that draw a replicated service")
    add("--until", nargs="*", metavar="GUARANTEE", help="go on after violations of all other guarantees")
    add("--no-shorten", action="store_true", help="only name the failures")
    add("--output", action="store_true", help="also print the commands' output, and that of passing sequences")
    add("--save", type=Path, metavar="FILE", help="write the last result to this file, for replay.py")
    add("--verbose", action="store_true", help="print all logs")
    return parser.parse_args()


def main():
    given, began = _arguments(), time.monotonic()
    search.prepare()
    count = failures = virtual_s = 0
    seeds = itertools.count(given.seed)
    for seed in filter(membersearch.is_drawn, seeds) if given.members else seeds:
        if time.monotonic() - began > given.minutes * 60 if given.minutes else count == given.count:
            break
        steps = scenario.draw(seed) if given.steps is None else [_step(word) for word in given.steps]
        result = _run(seed, steps, given)
        count, virtual_s, failures = count + 1, virtual_s + result.virtual_s, failures + bool(result.violations)
    minutes = (time.monotonic() - began) / 60
    print(
        f"{count} sequences, {failures} failures, {count / minutes:.1f} a minute, {virtual_s / 60:.0f} virtual minutes"
    )
    return 1 if failures else 0


def _run(seed, steps, given):
    result = search.run(seed, steps, until=given.until, verbose=given.verbose)
    if given.save:
        given.save.write_bytes(pickle.dumps(result))
    if given.no_shorten and not given.output:
        for guarantee, text in result.violations.items():
            first, *more = text.strip().splitlines()
            print(f"seed {seed}: {guarantee}:", first, *more[-1:])
        return result
    shown, ending = result, [name for name in result.violations if given.until is None or name in given.until]
    if ending and not given.no_shorten and given.steps is None:
        steps, shown = search.shorten(seed, steps, result, ending[0])
    if given.output or result.violations:
        print(search.report(seed, steps, shown, with_output=given.output), end="\n\n")
    return result


def _step(word):
    name, _, number = word.partition(":")
    return name, int(number or 0)


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # otherwise sets of strings have another order in each replay
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ | {"PYTHONHASHSEED": "0"})
    sys.exit(main())
