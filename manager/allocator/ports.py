"""Published ports. Each has a single owner; without a number from the user, a port comes from the dynamic range.
Pure."""

from collections.abc import Iterable, Set

import msgspec

from api.types.objects import Endpoint, Service
from api.types.swarm import EndpointSpec, PortConfig

DYNAMIC_MIN = 30_000
DYNAMIC_MAX = 32_767

Port = tuple[str, int]
"""(protocol, published port)"""


class Exhausted(msgspec.Struct, frozen=True):
    """No port of the dynamic range is free for this protocol."""

    protocol: str


def ports_of(services: Iterable[Service], *, but: str = "") -> set[Port]:
    """The held and requested published ports of all services except `but`."""
    taken: set[Port] = set()
    for service in services:
        if service.id == but:
            continue
        spec = service.spec.endpoint_spec
        for port in [*(service.endpoint.ports if service.endpoint else []), *(spec.ports if spec else [])]:
            if port.published_port:
                taken.add((port.protocol, port.published_port))
    return taken


def needs_numbers(service: Service) -> bool:
    """Whether `allocate` has to know the ports of other services."""
    spec = service.spec.endpoint_spec
    return spec is not None and any(not port.published_port and not port.on_host for port in spec.ports)


def is_allocated(service: Service) -> bool:
    """Whether the endpoint fulfils the spec."""
    wanted = service.spec.endpoint_spec or EndpointSpec()
    endpoint = service.endpoint
    return endpoint is not None and endpoint.mode == wanted.mode and wanted.is_granted_by(endpoint.ports)


def allocate(service: Service, taken: Set[Port]) -> Endpoint | Exhausted:
    """The endpoint for a service. Without a number in the spec, a port keeps its present number. For ports of mode host
    each node chooses a number itself."""
    wanted = service.spec.endpoint_spec or EndpointSpec()
    before = {(port.name, port.protocol, port.target_port): port for port in _allocated_ports_of(service)}
    used = set(taken) | {(port.protocol, port.published_port) for port in wanted.ports if port.published_port}
    ports: list[PortConfig] = []
    for port in wanted.ports:
        number = port.published_port
        if not number and not port.on_host:
            old = before.get((port.name, port.protocol, port.target_port))
            number = _pick_free_port(port.protocol, old.published_port if old is not None else 0, used)
            if not number:
                return Exhausted(port.protocol)
        if number:
            used.add((port.protocol, number))
        ports.append(msgspec.structs.replace(port, published_port=number))
    virtual_ips = service.endpoint.virtual_ips if service.endpoint is not None else []
    return Endpoint(mode=wanted.mode, ports=ports, virtual_ips=virtual_ips)


def _allocated_ports_of(service: Service) -> list[PortConfig]:
    return service.endpoint.ports if service.endpoint is not None else []


def _pick_free_port(protocol: str, preferred: int, used: Set[Port]) -> int:
    """A free port of the range, 0 for none."""
    candidates: tuple[int, ...] = (preferred, *range(DYNAMIC_MIN, DYNAMIC_MAX + 1))
    for number in candidates:
        if DYNAMIC_MIN <= number <= DYNAMIC_MAX and (protocol, number) not in used:
            return number
    return 0
