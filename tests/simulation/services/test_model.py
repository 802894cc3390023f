"""Random operations on services with any labels. `python -m tests.simulation.services` is the long run."""

import pytest

from tests.simulation.services.__main__ import search


@pytest.mark.parametrize("seed", [1, 2])
def test_labels_hold_in_every_combination(seed: int) -> None:
    search(seed, examples=50)
