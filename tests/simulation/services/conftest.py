from collections.abc import Iterator

import pytest

from tests.simulation.services.scenarios import Scenario


@pytest.fixture
def swarm() -> Iterator[Scenario]:
    """Nodes n1 to n3. The first full minute is 40 s away."""
    scenario = Scenario()
    yield scenario
    scenario.close()
