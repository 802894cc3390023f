"""Which label names count as near misses of Shoal's."""

import pytest

from api.types.swarm import ContainerSpec, ServiceSpec, TaskSpec
from manager.labels.misspellings import find_misspellings
from manager.labels.names import NAMES, SET_BY_SHOAL


@pytest.mark.parametrize(
    ("given", "intended"),
    [
        ("shoal.bakup", "shoal.backup"),
        ("shoal.backups", "shoal.backup"),
        ("shoal.https.host", "shoal.http.host"),
        ("shaol.http.host", "shoal.http.host"),
        ("shaol.https.port", "shoal.http.port"),
        ("SHOAL_HTTP_HOST", "shoal.http.host"),
        ("shoal.stop_delay", "shoal.stop-delay"),
        ("shoal.pubish.8080", "shoal.publish.8080"),
        ("shoal.https.route.admin.path", "shoal.http.route.admin.path"),
    ],
)
def test_a_near_miss_on_the_service_or_its_containers(given, intended):
    assert find_misspellings(ServiceSpec(labels={given: "1"})) == {given: intended}
    template = TaskSpec(container_spec=ContainerSpec(labels={given: "1"}))
    assert find_misspellings(ServiceSpec(task_template=template)) == {given: intended}


def test_known_and_unrelated_labels_pass():
    unrelated = [
        *("shop.volumes", "shop.http.host", "show.schedule", "global.scale", "traefik.http.host", "backup", "shoal"),
        *("shoal.team", "shoal.test", "shoal.owner", "shoal.environment", "shoal.tls", "", "shoal." + "a" * 100_000),
    ]
    for name in (*unrelated, *NAMES, *SET_BY_SHOAL, "shoal.follow", "shoal.env.KEY"):
        assert find_misspellings(ServiceSpec(labels={name: "1"})) == {}, name
