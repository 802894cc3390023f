"""An item of the container list, kept until the container changes: clients ask for lists all the time."""

from collections.abc import Sequence
from typing import NamedTuple
from weakref import WeakKeyDictionary

import msgspec

from api.types.container import ContainerSummary, HealthSummary, MountPoint, Port, SummaryHostConfig, SummaryNetworks
from api.types.endpoint import PortBinding
from base.clock import NS
from worker.engine.containers.config.config import command_line
from worker.engine.containers.deps import Deps
from worker.engine.containers.endpoints import seen_networks
from worker.engine.containers.inspect.status import status_text
from worker.engine.containers.model import ContainerRecord, MountRecord
from worker.engine.containers.store import Container
from worker.engine.interfaces import Sandbox


class _Shown(NamedTuple):
    """All that a summary is made of. Records and sandboxes are replaced by their changes."""

    record: ContainerRecord
    sandbox: Sandbox | None
    networks: int
    status: str
    image: str
    linked: Sequence[str]
    health: str
    failing_streak: int

    def is_same_as(self, other: _Shown) -> bool:
        return self.record is other.record and self.sandbox is other.sandbox and self[2:] == other[2:]


class Summaries:
    """The present summary of each container."""

    def __init__(self, deps: Deps) -> None:
        self._deps = deps
        self._known: WeakKeyDictionary[Container, tuple[_Shown, ContainerSummary]] = WeakKeyDictionary()

    def of(
        self, container: Container, sandbox: Sandbox | None, *, image: str, linked: Sequence[str]
    ) -> ContainerSummary:
        """`linked`: further names of the container. Callers don't change the response."""
        record = container.record
        health, streak = health_of(container), container.health.streak if container.health is not None else 0
        status = status_text(record, self._deps.clock.now_ns(), health)
        shown = _Shown(record, sandbox, self._deps.networks.edition, status, image, linked, health, streak)
        known = self._known.get(container)
        if known is None or not known[0].is_same_as(shown):
            known = self._known[container] = shown, self._build_summary(shown)
        return known[1]

    def _build_summary(self, shown: _Shown) -> ContainerSummary:
        record, sandbox = shown.record, shown.sandbox
        return ContainerSummary(
            id=record.id,
            names=sorted([f"/{record.name}", *shown.linked]),
            image=shown.image,
            image_id=record.image_id,
            command=_quote_command(command_line(record.config)),
            created=record.created_ns // NS,
            ports=ports_of(sandbox),
            labels=record.config.labels or {},
            state=record.status.value,
            status=shown.status,
            host_config=SummaryHostConfig(
                network_mode=record.host_config.network_mode,
                annotations=record.host_config.annotations or msgspec.UNSET,
            ),
            network_settings=SummaryNetworks(networks=seen_networks(record, sandbox, self._deps.networks)),
            mounts=[mount_point(mount) for mount in record.mounts],
            health=HealthSummary(status=shown.health or "none", failing_streak=shown.failing_streak),
        )


def health_of(container: Container) -> str:
    """`starting`, `healthy`, `unhealthy`, or nothing without a health check. As with dockerd, a stopped container is
    unhealthy."""
    if container.health is None:
        return ""
    return str(container.health.status) if container.running else "unhealthy"


def _quote_command(line: Sequence[str]) -> str:
    """The arguments are quoted where they have spaces, the program never, as with dockerd."""
    quoted = (f"'{word}'" if any(char.isspace() for char in word) else word for word in line[1:])
    return " ".join([*line[:1], *quoted])


def mount_point(mount: MountRecord) -> MountPoint:
    return MountPoint(
        name=mount.name,
        source=mount.source,
        destination=mount.destination,
        driver=mount.driver,
        mode=mount.mode,
        rw=mount.rw,
        propagation=mount.propagation,
        type=mount.type,
    )


def port_map(sandbox: Sandbox | None) -> dict[str, list[PortBinding] | None]:
    """`NetworkSettings.Ports`: empty for a stopped container."""
    if sandbox is None:
        return {}
    return {port: list(bindings) if bindings is not None else None for port, bindings in sandbox.ports.items()}


def _port_number(port: str) -> int:
    return int(port.partition("/")[0])


def ports_of(sandbox: Sandbox | None) -> list[Port]:
    """The list's `Ports`: exposed ports without a host side, published ports once for each binding."""
    ports: list[Port] = []
    for key, bindings in sorted(port_map(sandbox).items(), key=lambda entry: (_port_number(entry[0]), entry[0])):
        number, _, protocol = key.partition("/")
        if not bindings:
            ports.append(Port(private_port=int(number), type=protocol))
        for binding in bindings or []:
            ports.append(
                Port(
                    ip=binding.host_ip,
                    private_port=int(number),
                    public_port=int(binding.host_port or 0),
                    type=protocol,
                )
            )
    return ports
