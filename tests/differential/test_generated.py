"""Random sequences of docker commands come to the same on shoald and on dockerd 28: a few fixed seeds, for a minute.

`script/test --only generated` goes on with new seeds, and cuts down what differs.
"""

import time

import pytest

from tests.differential.conftest import RUN
from tests.differential.engines import NEWEST, arena, latest
from tests.differential.generator.generate import generate
from tests.differential.generator.known_differences.examples import examples
from tests.differential.generator.runner import duel, read_help, unused_entries

SEEDS = range(1, 17)
SECONDS = 70
"""A busy machine plays fewer of them."""


@pytest.fixture(autouse=True)
def newest_dockerd() -> None:
    if latest() is not NEWEST:
        pytest.skip("there is no dockerd 28 to compare with: script/bootstrap --test --newest")


def test_generated_sequences_match_dockerd_for_fixed_seeds() -> None:
    with arena(f"{RUN}-gen", NEWEST) as (dockerd, shoald):
        both, help = duel(dockerd, shoald), read_help(dockerd)
        began, found = time.monotonic(), []
        for seed in SEEDS:
            if time.monotonic() - began > SECONDS:
                break
            sequence = generate(seed, help)
            if differences := both.play(sequence):
                found.append("\n".join([f"seed {seed}", *map(str, (*sequence, *differences))]))
    assert not found, "\n\n".join(found)


@pytest.mark.timeout(1800)
def test_the_examples_show_only_accepted_differences() -> None:
    """Prints the entries that no example needed: races, and differences from dockerd 26 alone."""
    with arena(f"{RUN}-gen", NEWEST) as engines:
        both = duel(*engines)
        found = [
            "\n".join(map(str, (*example, *differences)))
            for example in examples()
            if (differences := both.play(example))
        ]
    print(*unused_entries(both.used), sep="\n")
    assert not found, "\n\n".join(found)
