"""Validates the `shoal.*` labels of a service. Pure.

Each has a module that reads it. An entry here has it checked when a service is created or updated.
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from api.rules.labels import backuplabels, httplabels, publishing, runoptions, secretenv, staticfiles
from api.types.labels import AFTER, ASSETS, BACKUP, CANARY, DISPOSABLE, DNS, MESH, PORT_CHECK, SCALE, SCHEDULE, VOLUMES
from api.types.lease import EXCLUSIVE
from api.types.levels import Need
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL
from manager.autoscaler import decide as autoscaling
from manager.cron import schedule as cron
from manager.labels import availability, canary, dependson, disposable, exclusive, stopdelay, volumelabels
from manager.labels.definitions import (
    REBALANCE,
    check_dns,
    check_mesh,
    check_port_check,
    check_volumes,
    moves_a_minute,
)


class ServiceLabel(NamedTuple):
    name: str
    """Or the beginning of several names."""
    check: Callable[[ServiceSpec], object]
    """Raises InvalidArgument, with what would be right."""
    level: int = 0
    """From `api.types.levels`, if the last release does not know the label."""


SERVICE_LABELS: Final = (
    ServiceLabel(REBALANCE, lambda spec: moves_a_minute(spec.labels)),
    ServiceLabel(MESH, lambda spec: check_mesh(spec.labels)),
    ServiceLabel(DNS, lambda spec: check_dns(spec.labels)),
    ServiceLabel(PORT_CHECK, lambda spec: check_port_check(spec.labels)),
    ServiceLabel(VOLUMES, lambda spec: check_volumes(spec.labels)),
    ServiceLabel(volumelabels.PREFIX, volumelabels.check),
    ServiceLabel(BACKUP, lambda spec: None),  # checked with the labels above
    ServiceLabel(backuplabels.BINDS, lambda spec: None),
    ServiceLabel(volumelabels.CHECK, lambda spec: None),
    ServiceLabel(DISPOSABLE, lambda spec: disposable.check(spec.labels)),
    ServiceLabel(SHARE_LABEL, volumelabels.check_sharing),
    ServiceLabel(EXCLUSIVE, exclusive.check),
    ServiceLabel(AFTER, lambda spec: dependson.check_order(spec.name, spec.labels)),
    ServiceLabel(CANARY, lambda spec: canary.check_canary(spec.labels)),
    ServiceLabel(availability.MIN_AVAILABLE, availability.check_min_available),
    ServiceLabel(availability.DRAIN_TIMEOUT, availability.check_drain_timeout),
    ServiceLabel(SCHEDULE, cron.check_cron_schedule),
    ServiceLabel(SCALE, autoscaling.check_scale),
    ServiceLabel(publishing.PREFIX, publishing.check),
    ServiceLabel(publishing.TAKE_PORTS, publishing.check_taken_ports),
    ServiceLabel(runoptions.PREFIX, runoptions.check),
    ServiceLabel(secretenv.PREFIX, secretenv.check),
    ServiceLabel(httplabels.PREFIX, httplabels.check),
    ServiceLabel(stopdelay.STOP_DELAY, lambda spec: stopdelay.check_stop_delay(spec.labels)),
    ServiceLabel(ASSETS, lambda spec: staticfiles.parse_directories(spec.labels)),
)


def check_labels(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a wrong value."""
    for label in SERVICE_LABELS:
        label.check(spec)


def required_level(labels: Mapping[str, str]) -> Need:
    """The level of managers that the labels of a service need."""
    needs = [
        Need(label.level, f"label {name}") for name in labels for label in SERVICE_LABELS if name.startswith(label.name)
    ]
    return max(needs, default=Need())


def find_warnings(spec: ServiceSpec, *, is_spread: bool = False) -> list[str]:
    """About labels that are accepted, but do not do what the user may expect. `is_spread`: the spec's location
    binds only its first replica."""
    warnings = []
    if httplabels.is_misplaced(spec):
        warnings.append(f"label {httplabels.HOST} has no effect on containers: {httplabels.WHERE_LABELS_BELONG}")
    warnings += volumelabels.find_warnings(spec, is_spread=is_spread)
    if error := cron.error_of(spec.labels):
        warnings.append(f"the swarm starts no scheduled runs of this service: {error}")
    if CANARY in spec.labels and not canary.can_have_canary(spec):
        warnings.append(f"label {CANARY} has no effect on jobs and scheduled services: each run uses the new spec")
    replicas = spec.mode.replicated.replicas if spec.mode.replicated is not None else None
    if replicas and replicas <= canary.count_of(spec):
        warnings.append(
            f"label {CANARY} covers all replicas, so an update replaces them all, and a later failure does not "
            "roll it back. Add a replica"
        )
    return warnings
