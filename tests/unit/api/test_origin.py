"""Which updates keep the labels that say that a service comes from a Compose file."""

import pytest

from api.rules.labels.origin import keep_origin
from api.types.labels import DEPENDS_ON, DEPLOYED_BY
from api.types.swarm import ReplicatedJob, ServiceMode, ServiceSpec, UpdateConfig

STORED = ServiceSpec(labels={DEPLOYED_BY: "shoal", DEPENDS_ON: "db"})


@pytest.mark.parametrize(
    ("update", "labels"),
    [
        (ServiceSpec(rollback_config=UpdateConfig()), STORED.labels),
        (ServiceSpec(mode=ServiceMode(replicated_job=ReplicatedJob())), STORED.labels),
        (ServiceSpec(rollback_config=UpdateConfig(), labels={DEPLOYED_BY: "shoal"}), {DEPLOYED_BY: "shoal"}),
        (ServiceSpec(), {}),
    ],
    ids=["an older client", "a job of an older client", "a file without depends_on", "docker stack deploy"],
)
def test_the_labels_after_an_update(update, labels):
    assert keep_origin(update, STORED).labels == labels
