"""Validates the `shoal.*` labels of a service. Pure.

Each has a module that reads it. An entry here has it checked when a service is created or updated.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from api.types.labels import AFTER, BACKUP, CANARY, DNS, MESH, SCALE, SCHEDULE, VOLUMES
from api.types.lease import EXCLUSIVE
from api.types.levels import HTTP_OPTIONS_LEVEL, IDENTITY_LEVEL, SECRET_ENV_LEVEL, Need
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL
from api.wire import httplabels, publishing, runoptions, secretenv
from manager.autoscaler import decide as autoscaling
from manager.cron import schedule as cron
from manager.labels import availability, canary, dependson, exclusive, stopdelay, volumelabels
from manager.labels.definitions import REBALANCE, check_dns, check_mesh, check_volumes, moves_a_minute

PREFLIGHT_LEVEL: Final = 5


class ServiceLabel(NamedTuple):
    name: str
    """Or the beginning of several names."""
    check: Callable[[ServiceSpec], object]
    """Raises InvalidArgument, with what would be right."""
    level: int = 0
    """Of the first release whose managers know the label (api.types.levels)."""


SERVICE_LABELS: Final = (
    ServiceLabel(REBALANCE, lambda spec: moves_a_minute(spec.labels)),
    ServiceLabel(MESH, lambda spec: check_mesh(spec.labels)),
    ServiceLabel(DNS, lambda spec: check_dns(spec.labels)),
    ServiceLabel(VOLUMES, lambda spec: check_volumes(spec.labels), level=2),
    ServiceLabel(volumelabels.PREFIX, volumelabels.check, level=3),
    ServiceLabel(BACKUP, lambda spec: None, level=3),  # checked with the labels above
    ServiceLabel(volumelabels.BINDS, lambda spec: None, level=IDENTITY_LEVEL),
    ServiceLabel(volumelabels.CHECK, lambda spec: None, level=IDENTITY_LEVEL),
    # It needs no level, because earlier releases let all replicas share.
    ServiceLabel(SHARE_LABEL, volumelabels.check_sharing),
    ServiceLabel(EXCLUSIVE, exclusive.check, level=3),
    ServiceLabel(AFTER, lambda spec: dependson.check_order(spec.name, spec.labels), level=2),
    ServiceLabel(CANARY, lambda spec: canary.check_canary(spec.labels), level=2),
    ServiceLabel(availability.MIN_AVAILABLE, availability.check_min_available, level=3),
    ServiceLabel(availability.DRAIN_TIMEOUT, availability.check_drain_timeout, level=3),
    ServiceLabel(SCHEDULE, cron.check_cron_schedule, level=2),
    ServiceLabel(SCALE, autoscaling.check_scale, level=2),
    ServiceLabel(publishing.PREFIX, publishing.check, level=2),
    ServiceLabel(runoptions.PREFIX, runoptions.check, level=2),
    ServiceLabel(secretenv.PREFIX, secretenv.check, level=SECRET_ENV_LEVEL),
    ServiceLabel(httplabels.PREFIX, httplabels.check, level=3),
    ServiceLabel(stopdelay.STOP_DELAY, lambda spec: stopdelay.check_stop_delay(spec.labels), level=3),
)


def check_labels(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a wrong value."""
    for label in SERVICE_LABELS:
        label.check(spec)


def needed(labels: Mapping[str, str]) -> Need:
    """The level of managers that the labels of a service need."""
    found = [
        Need(label.level, f"label {name}") for name in labels for label in SERVICE_LABELS if name.startswith(label.name)
    ]
    if any(each.completed for each in dependson.dependencies(labels)):
        found.append(Need(3, f"label {AFTER} with :{dependson.COMPLETED}"))
    if runoptions.cdi_devices(labels):
        found.append(Need(3, f"label {runoptions.PREFIX}devices with a CDI name"))
    if later := httplabels.later_label(labels):
        found.append(Need(HTTP_OPTIONS_LEVEL, f"label {later}"))
    if any(route.policy.preflight for route in httplabels.routes(labels)):
        found.append(Need(PREFLIGHT_LEVEL, f"label {httplabels.PREFIX}preflight"))
    if any(route.policy.stripped for route in httplabels.routes(labels)):
        found.append(Need(httplabels.NAMED_PREFIX_LEVEL, f"label {httplabels.PREFIX}strip-prefix with a path"))
    if volumelabels.moves(labels):
        found.append(Need(3, f"label {VOLUMES}={labels[VOLUMES]}"))
    if cron.is_interval(labels.get(SCHEDULE, "")):
        found.append(Need(4, f"label {SCHEDULE} with @every"))
    if SCHEDULE in labels and cron.TIMEZONE in labels and cron.ZONE not in labels:
        found.append(Need(4, f"label {cron.TIMEZONE}"))
    if volumelabels.ZONE in labels:
        found.append(Need(4, f"label {volumelabels.ZONE}"))
    return max(found, default=Need())


def warnings(spec: ServiceSpec) -> list[str]:
    """About labels that are accepted, but do not do what the user may expect."""
    found = []
    if httplabels.is_misplaced(spec):
        found.append(f"label {httplabels.HOST} has no effect on containers: {httplabels.WHERE_LABELS_BELONG}")
    found += volumelabels.warnings(spec)
    if error := cron.error_of(spec.labels):
        found.append(f"the swarm starts no scheduled runs of this service: {error}")
    if CANARY in spec.labels and not canary.applies(spec):
        found.append(f"label {CANARY} has no effect on jobs and scheduled services: each run uses the new spec")
    replicas = spec.mode.replicated.replicas if spec.mode.replicated is not None else None
    if replicas and replicas <= canary.count_of(spec):
        found.append(
            f"label {CANARY} covers all replicas, so an update replaces them all, and a later failure does not "
            "roll it back. Add a replica"
        )
    return found
