"""The long search: `python -m tests.simulation.services --minutes 20`. Prints the operations of the first failure."""

import argparse
import itertools
import logging
import time

import hypothesis
from hypothesis.stateful import run_state_machine_as_test

from tests.simulation.services.machine import Swarm

EXAMPLES, STEPS = 100, 30


def search(seed: int, examples: int = EXAMPLES, *, shorten: bool = True) -> None:
    settings = hypothesis.settings(
        max_examples=examples,
        stateful_step_count=STEPS,
        phases=list(hypothesis.Phase) if shorten else [hypothesis.Phase.generate],
        deadline=None,
        database=None,
        derandomize=False,
        report_multiple_bugs=False,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    run_state_machine_as_test(hypothesis.seed(seed)(lambda: Swarm()), settings=settings)  # type: ignore[no-untyped-call]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=20)
    parser.add_argument("--seed", type=int, default=1000, help="the first; each batch of examples takes the next")
    parser.add_argument("--count", type=int, help="at most so many batches")
    parser.add_argument("--no-shorten", action="store_true", help="shortening a failure takes minutes")
    given = parser.parse_args()
    logging.disable(logging.WARNING)  # failed tasks
    deadline = time.monotonic() + 60 * given.minutes
    seeds = itertools.islice(itertools.count(given.seed), given.count)
    for seed in itertools.takewhile(lambda _: time.monotonic() < deadline, seeds):
        search(seed, shorten=not given.no_shorten)
        print(f"seed {seed}: {EXAMPLES} sequences without a failure", flush=True)


if __name__ == "__main__":
    main()
