"""The labels `shoal.canary` and `shoal.promote`. Pure."""

from collections.abc import Mapping
from typing import Final

from api.errors import InvalidArgument
from api.types.labels import CANARY
from api.types.swarm import ServiceSpec
from base.text import parse_whole_number
from manager.cron import schedule as cron

PROMOTE: Final = "shoal.promote"
"""On a service: a new value promotes the current spec."""


def check_canary(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for anything but a whole number from 1."""
    text = labels.get(CANARY)
    if text is not None and not parse_whole_number(text):
        raise InvalidArgument(f"label {CANARY}: {text!r} is not a number of tasks (example: 1)")


def can_have_canary(spec: ServiceSpec) -> bool:
    """Jobs and scheduled services have no rolling updates that a canary could hold."""
    return not spec.mode.is_job and not cron.is_labelled(spec.labels)


def count_of(spec: ServiceSpec) -> int:
    """The number of canary tasks; 0 without the label."""
    return (parse_whole_number(spec.labels.get(CANARY, "")) or 0) if can_have_canary(spec) else 0
