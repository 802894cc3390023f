"""Requests in drawn framings, with drawn parameters and timings, come to the same on shoald and on dockerd."""

from collections.abc import Iterator

import pytest

from tests.differential.conftest import RUN
from tests.differential.engines import arena, latest
from tests.differential.generator.framing.draw import draw
from tests.differential.generator.framing.runner import Runner


@pytest.fixture(scope="module")
def both() -> Iterator[Runner]:
    with arena(f"{RUN}-frame", latest()) as engines:
        yield Runner(*engines)


def _differences(both: Runner, seeds: range | tuple[int, ...]) -> str:
    found = {seed: both.play(draw(seed, latest().version)) for seed in seeds}
    return "\n".join(f"seed {seed}: {difference}" for seed, difference in found.items() if difference is not None)


def test_a_sample_of_framings_matches_dockerd(both: Runner) -> None:
    assert not _differences(both, (1, 2, 3))


@pytest.mark.timeout(900)
def test_more_framings_match_dockerd(both: Runner) -> None:
    assert not _differences(both, range(4, 30))
