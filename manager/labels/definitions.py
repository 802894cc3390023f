"""Names and values of the labels for features without a field in the API. Pure. Read by the loops, checked by the
control API."""

from collections.abc import Mapping
from typing import Final

from api.errors import InvalidArgument
from api.rules.labels import publishing
from api.types.labels import BACKUP, DNS, MESH, PORT_CHECK, PREFER, REPLICATED, VOLUMES
from base.clock import parse_duration

REBALANCE: Final = "shoal.rebalance"
"""On a service, or on the swarm for all services: the number of a service's tasks that may move in a minute, to even
out the load. Without the label, or with 0, no task moves."""

LOCAL: Final = "local"
PROXY: Final = "proxy"
"""The values of `shoal.mesh`."""

SELF: Final = "self"
"""The value of `shoal.dns`."""

FOLLOW: Final = "shoal.follow"
"""On a secret or config: services with an older version go over to this version (`manager.updates.configrollout`).
`true`, or the name of the replaced secret or config."""


STAY: Final = "stay"
MOVE: Final = "move"


def check_volumes(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for an unknown word."""
    text = labels.get(VOLUMES)
    if text not in (None, STAY, PREFER, MOVE, REPLICATED):
        raise InvalidArgument(f"label {VOLUMES}: {text!r} is not {STAY}, {PREFER}, {MOVE} or {REPLICATED}")


def check_dns(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for an unknown word."""
    if labels.get(DNS, SELF) != SELF:
        raise InvalidArgument(f"label {DNS}: {labels[DNS]!r} is not {SELF}")


def check_port_check(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for an unknown word."""
    if labels.get(PORT_CHECK, "true") not in ("true", "false"):
        raise InvalidArgument(f"label {PORT_CHECK}: {labels[PORT_CHECK]!r} is neither true nor false")


def volume_policy(labels: Mapping[str, str]) -> str:
    """The value of `shoal.volumes`; empty without one. A service with backups stays with its data."""
    return labels.get(VOLUMES) or (STAY if BACKUP in labels else "")


def stays_with_data(labels: Mapping[str, str]) -> bool:
    """Whether a task runs on the node with its volumes or nowhere."""
    return volume_policy(labels) in (STAY, MOVE, REPLICATED)


def is_replicated(labels: Mapping[str, str]) -> bool:
    """Whether the replicas are copies of each other, which their program keeps in step (`manager.replication`)."""
    return labels.get(VOLUMES) == REPLICATED


def parse_bounded_duration(text: str, most_ns: int) -> int | None:
    """A label's value in ns; None for anything but a duration from 0 to `most_ns`."""
    try:
        value = parse_duration(text)
    except ValueError, OverflowError:
        return None
    return value if 0 <= value <= most_ns else None


def moves_a_minute(labels: Mapping[str, str]) -> int | None:
    """The label's value; None without the label. Raises InvalidArgument for anything but a whole number."""
    text = labels.get(REBALANCE)
    if text is None:
        return None
    if not (text.isascii() and text.isdigit() and len(text) < 7):
        raise InvalidArgument(f"label {REBALANCE}: {text!r} is not a number of moves per minute")
    return int(text)


def check_mesh(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for an unknown way to publish ports, and for a port that would answer nowhere."""
    text = labels.get(MESH)
    if text not in (None, LOCAL, PROXY):
        raise InvalidArgument(f"label {MESH}: {text!r} is neither {LOCAL} nor {PROXY}")
    for port, value in publishing.values_by_port(labels).items():
        if text == LOCAL and publishing.is_only_ipv6(value):
            raise InvalidArgument(
                f"label {MESH}: {LOCAL}: tasks cannot see clients' IPv6 addresses, so port {port} would not respond "
                f"at {value}: use {PROXY} instead"
            )
