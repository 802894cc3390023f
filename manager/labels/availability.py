"""How many tasks keep serving while nodes are drained (`shoal.min-available`), and for how long a drain waits. Pure."""

from collections.abc import Mapping
from typing import Final

from api.errors import InvalidArgument
from api.types.labels import SCHEDULE
from api.types.swarm import ServiceSpec
from base.clock import NS
from base.text import parse_whole_number
from manager.labels.definitions import parse_bounded_duration

MIN_AVAILABLE: Final = "shoal.min-available"
"""On a service: a drain, a constraint or rebalancing stops no task if fewer than this many would serve."""
DRAIN_TIMEOUT: Final = "shoal.drain-timeout"
"""On a service: how long a task that has to leave its node may keep running there."""
DEFAULT_TIMEOUT_NS: Final = 5 * 60 * NS
TIMEOUT_MAX_NS: Final = 7 * 24 * 3600 * NS


def check_min_available(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for anything but a whole number, and for a service whose tasks run to their end."""
    text = spec.labels.get(MIN_AVAILABLE)
    if text is None:
        return
    if parse_whole_number(text) is None:
        raise InvalidArgument(f"label {MIN_AVAILABLE}: {text!r} is not a number of tasks. Example: {MIN_AVAILABLE}=2")
    if spec.mode.is_job or SCHEDULE in spec.labels:
        raise InvalidArgument(
            f"label {MIN_AVAILABLE}: jobs and scheduled services have no tasks that keep serving. Remove the label"
        )


def check_drain_timeout(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for anything but a duration of up to a week."""
    text = spec.labels.get(DRAIN_TIMEOUT)
    if text is not None and parse_bounded_duration(text, TIMEOUT_MAX_NS) is None:
        raise InvalidArgument(
            f"label {DRAIN_TIMEOUT}: {text!r} is not a duration from 0s to 168h. Example: {DRAIN_TIMEOUT}=10m"
        )


def min_available(labels: Mapping[str, str]) -> int:
    return parse_whole_number(labels.get(MIN_AVAILABLE, "")) or 0


def drain_timeout_ns(labels: Mapping[str, str]) -> int:
    timeout = parse_bounded_duration(labels.get(DRAIN_TIMEOUT, ""), TIMEOUT_MAX_NS)
    return DEFAULT_TIMEOUT_NS if timeout is None else timeout
