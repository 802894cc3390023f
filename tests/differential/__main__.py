"""`python -m tests.differential [--v1.44 | --v1.51] [-v] DOCKERD_SOCKET SHOALD_SOCKET [words]`: play the scenarios
whose id has one of the words on two engines that run already (labs, say) and print what differs. For writing scenarios
and fixing the engine."""

import sys
import tempfile
import time
from pathlib import Path

from tests.differential import accepted, compare, scenario
from tests.differential.engines import AGE_1_44, FIRST, NEWEST
from tests.differential.run import play_all


def main(argv: list[str]) -> int:
    """Exit status 1 if anything differs that is not known."""
    verbose, age = "-v" in argv, NEWEST if "--v1.51" in argv else AGE_1_44 if "--v1.44" in argv else FIRST
    sockets, words = (plain := [word for word in argv if not word.startswith("-")])[:2], plain[2:]
    chosen = [
        candidate
        for candidate in scenario.load(age.scenarios)
        if not words or any(word in candidate.id for word in words)
    ]
    common = scenario.everywhere(age.scenarios)
    began, bad, owed = time.monotonic(), 0, 0
    with tempfile.TemporaryDirectory(prefix="differ-") as scratch:
        engines = [
            age.engine(Path(socket), Path(scratch) / name, judge=name == "dockerd")
            for socket, name in zip(sockets, ("dockerd", "shoald"), strict=True)
        ]
        theirs, ours = (play_all(chosen, engine) for engine in engines)
        for played in chosen:
            left, right = theirs[played.id].result(), ours[played.id].result()
            changed = accepted.changed_places(played, right, age.scenarios)
            verdict = compare.judge(played.steps, right, left, played.known, common, changed=changed)
            owed += len(verdict.open)
            if verdict.bugs or verdict.stale or verbose:
                bad += bool(verdict.bugs or verdict.stale)
                print(f"\n=== {played.id}")
                for number, (step, outcome) in enumerate(zip(played.steps, left, strict=True), 1):
                    print(f"  {number}: {step.command}")
                    if verbose:
                        print(f"     -> {outcome}")
                for difference in verdict.bugs:
                    print(difference)
                for known in verdict.stale:
                    print(f"no longer differs: {known.kind.value} {known.place} -- {known.reason}")
    print(f"\n{len(chosen)} scenarios, {bad} differ, {owed} open bugs, {time.monotonic() - began:.1f} s")
    return bool(bad)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
