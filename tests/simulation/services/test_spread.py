"""Updates leave replicas spread as evenly as a new service would be."""

from collections import Counter

import pytest
from msgspec.structs import replace

from api.types.swarm import UpdateConfig
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import with_image


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("parallelism", [0, 1, 2])
@pytest.mark.parametrize("replicas", [2, 3, 4, 6])
def test_updates_and_rollbacks_keep_the_spread(swarm, replicas, parallelism, order):
    def is_even():
        counts = Counter(swarm.nodes())
        return max(counts.values()) - min(counts[name] for name in swarm.hosts) <= 1

    config = UpdateConfig(parallelism=parallelism, order=order)
    swarm.create(spec_of(name="other", replicas=2))  # makes some nodes less attractive than others
    swarm.create(replace(spec_of(replicas=replicas), update_config=config, rollback_config=config))
    for image in ("v2", "v3", "v4"):
        swarm.update(with_image, image, wait_s=60)
        assert swarm.images() == [image] * replicas
        assert is_even(), swarm.nodes()
    swarm.roll_back()
    assert swarm.images() == ["v3"] * replicas
    assert is_even(), swarm.nodes()
