"""`shoal.stop-delay`: a task leaves service discovery and the load balancers, and then runs this long before it is
stopped. Proxies that poll for tasks, and clients that cache names, have time to notice. Pure."""

from collections.abc import Mapping
from typing import Final

from api.errors import InvalidArgument
from base.clock import NS
from manager.labels.definitions import parse_bounded_duration

STOP_DELAY: Final = "shoal.stop-delay"
MAX_NS: Final = 3600 * NS


def check_stop_delay(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument."""
    text = labels.get(STOP_DELAY)
    if text is not None and parse_bounded_duration(text, MAX_NS) is None:
        raise InvalidArgument(f"invalid label {STOP_DELAY}={text!r}: expected a duration from 0s to 1h (example: 20s)")


def stop_delay_ns(labels: Mapping[str, str]) -> int:
    """0 without the label, and for an invalid value that an earlier release has accepted."""
    return parse_bounded_duration(labels.get(STOP_DELAY, "0"), MAX_NS) or 0
