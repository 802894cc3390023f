"""Which containers a list shows (v1.24 "List containers"). Pure: views in, views out."""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from api.errors import InvalidArgument
from api.types.container import TASK_ID_LABEL, Port
from api.wire.filters import boolean_filter, invalid_value_error, matches_labels, matches_text
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.states import LIVE, Status

STATUSES = tuple(status.value for status in Status)
HEALTHS = ("none", "starting", "healthy", "unhealthy")
_PORTS = re.compile(r"(\d{1,5})(?:-(\d{1,5}))?(?:/([a-zA-Z]*))?")


class Candidate(msgspec.Struct, frozen=True):
    """The facts about a container for the filters."""

    record: ContainerRecord
    networks: Collection[tuple[str, str]] = ()
    """The name and the ID of each of the container's networks. The ID is empty before the first start."""
    health: str = "none"
    ports: Collection[Port] = ()
    """Ports of a running container, as in the list."""


def check_filters(filters: Mapping[str, Sequence[str]]) -> None:
    """Raises InvalidArgument for an impossible value."""
    for value in filters.get("status", ()):
        if value not in STATUSES:
            known = "created, running, paused, restarting, removing, exited, dead"  # in dockerd's order
            wrong = invalid_value_error("status", value)
            raise InvalidArgument(
                f"{wrong.message}: invalid value for state ({value}): must be one of {known}",
                legacy_message=wrong.legacy_message,
            )
    for value in filters.get("exited", ()):
        if not value.lstrip("-").isdecimal():
            wrong = invalid_value_error("exited", value)
            raise InvalidArgument(
                f'{wrong.message}: strconv.Atoi: parsing "{value}": invalid syntax', legacy_message=wrong.legacy_message
            )
    for value in filters.get("isolation", ()):
        if value not in ("default", "process", "hyperv"):
            raise invalid_value_error("isolation", value)
    for value in filters.get("health", ()):
        if value not in HEALTHS:
            raise InvalidArgument(
                f"unrecognized filter value for health: {value}", legacy_message=f"Invalid filter 'health={value}'"
            )
    boolean_filter(filters, "is-task")
    for name in ("publish", "expose"):
        _parse_ports(name, filters.get(name, ()))


def shows_stopped(filters: Mapping[str, Sequence[str]]) -> bool:
    """A filter for states shows stopped containers without `all`."""
    return bool(filters.get("status"))


def matches(
    candidate: Candidate,
    filters: Mapping[str, Sequence[str]],
    *,
    ancestors: Collection[str],
    newer_than: int | None,
    older_than: int | None,
) -> bool:
    """True if every given filter agrees. Values of a filter are alternatives, except for labels. So are `publish` and
    `expose`: one port that either asks for is enough.

    Args:
        ancestors: ids of the images in the ancestor filter.
        newer_than, older_than: creation times (ns) from `since` and `before`.
    """
    record = candidate.record
    if newer_than is not None and record.created_ns <= newer_than:
        return False
    if older_than is not None and record.created_ns >= older_than:
        return False
    if filters.get("ancestor") and record.image_id not in ancestors:
        return False
    return _has_port(candidate.ports, filters) and all(
        _matches_filter(name, values, candidate) for name, values in filters.items() if values
    )


def _has_port(ports: Collection[Port], filters: Mapping[str, Sequence[str]]) -> bool:
    published, exposed = (_parse_ports(name, filters.get(name, ())) for name in ("publish", "expose"))
    return not (published or exposed) or any(
        _is_port_among(published, port.public_port, port.type) or _is_port_among(exposed, port.private_port, port.type)
        for port in ports
    )


def _matches_filter(name: str, values: Sequence[str], candidate: Candidate) -> bool:
    record = candidate.record
    labels = record.config.labels or {}
    match name:
        case "id":
            return any(record.id.startswith(value) for value in values)
        case "name":
            return matches_text(values, record.name, f"/{record.name}")
        case "status":
            return record.status.value in values
        case "exited":
            # A failed start leaves an exit code, too, but that is the code of no run.
            return record.status not in LIVE and record.started_ns > 0 and str(record.exit_code) in values
        case "label":
            return matches_labels(values, labels)
        case "volume":
            paths = {path for mount in record.mounts for path in (mount.name or mount.source, mount.destination)}
            return not paths.isdisjoint(values)
        case "network":
            return any(_matches_network(value, candidate.networks) for value in values)
        case "health":
            return candidate.health in values
        case "isolation":
            return "default" in values
        case "is-task":
            return (TASK_ID_LABEL in labels) is boolean_filter({name: values}, name)
    return True


def _matches_network(wanted: str, networks: Collection[tuple[str, str]]) -> bool:
    return any(wanted == name or (bool(full) and full.startswith(wanted)) for name, full in networks)


class PortRange(NamedTuple):
    first: int
    last: int
    protocol: str


def _parse_ports(name: str, values: Sequence[str]) -> list[PortRange]:
    """`80`, `80/udp` or `80-90/tcp`. Raises InvalidArgument."""
    ranges = []
    for value in values:
        match = _PORTS.fullmatch(value)
        first, last = (int(match[1]), int(match[2] or match[1])) if match else (0, -1)
        if match is None or not first <= last <= 65535:
            raise InvalidArgument(f"error while looking up for {name} {value}: it is PORT or FROM-TO, with /PROTOCOL")
        ranges.append(PortRange(first, last, match[3] or "tcp"))
    return ranges


def _is_port_among(wanted: Sequence[PortRange], number: int, protocol: str) -> bool:
    return any(requested.protocol == protocol and requested.first <= number <= requested.last for requested in wanted)
