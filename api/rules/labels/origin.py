"""The labels that tell the managers that a service comes from a Compose file. Pure.

Releases before 0.6.0 did not set them. To gain or to lack them is no change of the user's: it must not run a job again,
and neither a rollback nor an older client takes them away.
"""

from typing import Final

from msgspec.structs import replace

from api.types.labels import DEPENDS_ON, DEPLOYED_BY
from api.types.swarm import ServiceSpec

LABELS: Final = (DEPLOYED_BY, DEPENDS_ON)


def inherit_origin(spec: ServiceSpec, source: ServiceSpec) -> ServiceSpec:
    """Returns `spec` with these labels of `source`, unless it has its own."""
    if DEPLOYED_BY in spec.labels or DEPLOYED_BY not in source.labels:
        return spec
    inherited = {name: source.labels[name] for name in LABELS if name in source.labels}
    return replace(spec, labels=spec.labels | inherited)


def keep_origin(update: ServiceSpec, stored: ServiceSpec) -> ServiceSpec:
    """Returns the spec to store for an update. An older `shoal deploy` gives every service but a job rules for its
    rollback. `docker stack deploy` does not, and so returns the service to Swarm's meaning."""
    may_be_older_client = update.mode.is_job or update.rollback_config is not None
    return inherit_origin(update, stored) if may_be_older_client else update
