"""`python -m tests.differential.generator.mounts --seed 1000 --count 200`: prints the cases that differ. Needs root."""

import argparse
import os
import sys

from tests.differential.generator.mounts.cases import draw
from tests.differential.generator.mounts.compare import observe_references, report
from tests.differential.generator.mounts.observe import observe


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1000, help="the first seed; each seed is one case")
    parser.add_argument("--count", type=int, default=200, help="the number of cases")
    arguments = parser.parse_args()
    cases = [draw(seed) for seed in range(arguments.seed, arguments.seed + arguments.count)]
    lab = f"mounts-{os.getpid()}"
    references = observe_references(lab, cases)
    texts = report(cases, observe(lab, "shoald", cases), references)
    print(*texts.values(), f"{len(texts)} of {len(cases)} cases differ", sep="\n\n")
    return 1 if texts else 0


if __name__ == "__main__":
    sys.exit(main())
