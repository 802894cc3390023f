"""Which changes of a service make another version for the leader's verdict."""

from msgspec.structs import replace

from api.rules.specs.versiondigest import version_digest
from api.types.swarm import EndpointSpec, PortConfig, ReplicatedService, ServiceMode, ServiceSpec

PUBLISHED = ServiceSpec(
    name="db", endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=5432, published_port=5432)])
)


def test_a_removed_port_is_a_change_and_a_count_or_a_restart_is_not():
    scaled = replace(PUBLISHED, mode=ServiceMode(replicated=ReplicatedService(replicas=3)))
    restarted = replace(PUBLISHED, task_template=replace(PUBLISHED.task_template, force_update=1))
    assert version_digest(scaled) == version_digest(restarted) == version_digest(PUBLISHED)
    assert version_digest(replace(PUBLISHED, endpoint_spec=None)) != version_digest(PUBLISHED)
