"""`python -m tests.unit.data.pairs` tries all near pairs, and prints the findings by their kind.

It reports one kind of refusal that is intended: a rollback replaces a volume with files at a second path, of which the
model knows nothing. It also reports a second stack on a directory beside a guarded volume. The rules do not guard that
directory, so the plan only warns.
"""

import argparse
import re
import sys
from collections import Counter

from tests.unit.data.pairs import model
from tests.unit.data.pairs.limits import limit_for


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.unit.data.pairs")
    parser.add_argument("--first", type=int, default=1, help="parts in which the first file differs from the plainest")
    parser.add_argument("--distance", type=int, default=3, help="parts in which the second differs from the first")
    parser.add_argument("--every", type=int, default=1, metavar="N", help="try only one case of N")
    arguments = parser.parse_args()
    cases = list(model.cases(arguments.first, arguments.distance))[:: arguments.every]
    known = Counter()
    unknown = {}
    for case in cases:
        for finding in model.check(case):
            if (limit := limit_for(finding)) is not None:
                known[limit.__name__] += 1
            else:
                pattern = re.sub(r"(?<=_)(data|other|logs|uploads|db|pg)\b|outside|(?<=/srv/)\w", "X", finding.text)
                unknown.setdefault((finding.kind, finding.case.command, pattern), []).append(finding)
    for findings in unknown.values():
        print(f"{len(findings)} times, such as {min(findings, key=lambda finding: len(str(finding)))}")
    for name, count in known.most_common():
        print(f"known limit, {count} times: {name}")
    print(f"{len(cases)} cases, {sum(map(len, unknown.values()))} other findings")
    return 1 if unknown else 0


if __name__ == "__main__":
    sys.exit(main())
