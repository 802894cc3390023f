"""Published ports of services on chosen addresses of the nodes: `shoal.publish.8080=10.0.0.5`. Pure.

The value has addresses, names of the host's interfaces, and labels of nodes with any of these; several with commas.
"""

import ipaddress
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from api.errors import InvalidArgument
from api.types.labels import MESH
from api.types.swarm import PortConfig, ServiceSpec
from base.text import parse_whole_number

PREFIX: Final = "shoal.publish."
TAKE_PORTS: Final = "shoal.take-ports"
"""The published ports that may take the connections of a host's own program, with commas."""
OF_NODE: Final = "node.labels."
LOCALHOST: Final = "127.0.0.1"
_AS_DESTINATION: Final = {"lo": LOCALHOST, "0.0.0.0": LOCALHOST, "::": "::1"}
TRIED_PORTS_MAX: Final = 10
_INTERFACE: Final = re.compile(r"[^\s/:,]{1,15}")
_RIGHT: Final = f"10.0.0.5, eth1 or {OF_NODE}NAME"


def values_by_port(labels: Mapping[str, str]) -> dict[int, str]:
    """The values by published port."""
    values = {name.removeprefix(PREFIX): value for name, value in labels.items() if name.startswith(PREFIX)}
    return {port: value for text, value in values.items() if (port := parse_whole_number(text)) is not None}


def taken_ports(labels: Mapping[str, str]) -> set[int]:
    return {port for word in split_words(labels.get(TAKE_PORTS, "")) if (port := parse_whole_number(word)) is not None}


def check_taken_ports(spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    for word in split_words(spec.labels.get(TAKE_PORTS, "")):
        if parse_whole_number(word) is None:
            raise InvalidArgument(f"label {TAKE_PORTS}: {word[:80]!r} is not a port number (example: 22,53)")


def split_words(value: str) -> list[str]:
    return [word.strip() for word in value.split(",") if word.strip()]


def is_address(word: str) -> bool:
    try:
        ipaddress.ip_address(word)
    except ValueError:
        return False
    return True


def check(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a label of a port that the service does not publish, and for a wrong value."""
    published = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
    ports = {port.published_port for port in published} - {0}
    not_tcp = {f"{PREFIX}{port.published_port}" for port in published if port.protocol.lower() != "tcp"}
    for name, value in spec.labels.items():
        if not name.startswith(PREFIX):
            continue
        if parse_whole_number(name.removeprefix(PREFIX)) not in ports:
            known = ", ".join(f"{PREFIX}{port}" for port in sorted(ports)) or "none with a fixed number"
            raise InvalidArgument(f"label {name}: the service publishes no such port: {known}")
        wrong = next(
            (word for word in split_words(value) if not _is_address(word)), None if split_words(value) else value
        )
        if wrong is not None:
            raise InvalidArgument(f"label {name}: {wrong!r} is not a valid node address: {_RIGHT}")
        if is_only_ipv6(value) and name in not_tcp:
            raise InvalidArgument(f"label {name}: only TCP ports can be published on IPv6 addresses")


def is_only_ipv6(value: str) -> bool:
    return all(":" in word for word in split_words(value))


def is_loopback(value: str) -> bool:
    """Whether only programs on the node itself can connect."""
    return all(
        word == "lo" or (is_address(word) and ipaddress.ip_address(word).is_loopback) for word in split_words(value)
    )


def is_everywhere(value: str) -> bool:
    return any(is_address(word) and ipaddress.ip_address(word).is_unspecified for word in split_words(value))


def _is_address(word: str) -> bool:
    if word.startswith(OF_NODE):
        return len(word) > len(OF_NODE)
    if is_address(word):
        address = ipaddress.ip_address(word)
        return not (address.is_multicast or address.is_link_local)
    return ":" not in word and not re.fullmatch(r"[\d.]+", word) and _INTERFACE.fullmatch(word) is not None


def node_labels(value: str) -> list[str]:
    """The names of the nodes' labels in a value."""
    return [word.removeprefix(OF_NODE) for word in split_words(value) if word.startswith(OF_NODE)]


def resolve_node_labels(value: str, labels: Mapping[str, str]) -> str:
    """The value with those of the node's labels in the place of their names."""
    resolved = [
        labels.get(word.removeprefix(OF_NODE), "") if word.startswith(OF_NODE) else word for word in split_words(value)
    ]
    return ",".join(resolved_word for resolved_word in resolved if resolved_word)


def labels_on_node(labels: Mapping[str, str], node: Mapping[str, str]) -> dict[str, str]:
    """A task's labels for this node. `node`: the node's own labels."""
    return {
        name: resolve_node_labels(value, node) if name.startswith(PREFIX) and OF_NODE in value else value
        for name, value in labels.items()
    }


def resolve_addresses(value: str, of_interface: Callable[[str], Sequence[str]]) -> tuple[str, ...]:
    """The addresses of a host. `of_interface`: those of an interface; none if there is no such interface."""
    addresses = [
        address for word in split_words(value) for address in ([word] if is_address(word) else of_interface(word))
    ]
    return tuple(dict.fromkeys(str(ipaddress.ip_address(address)) for address in addresses))


def list_addresses_to_try(value: str) -> list[str]:
    """Returns those of a label's addresses at which a manager may reach the port, loopback first. Only a node knows the
    addresses of its other interfaces."""
    words = [_AS_DESTINATION.get(word, word) for word in split_words(value)]
    addresses = [ipaddress.ip_address(word) for word in words if is_address(word)]
    return [str(address) for address in sorted(addresses, key=lambda address: not address.is_loopback)]


def choose_ports_to_try(labels: Mapping[str, str], ports: Iterable[PortConfig]) -> list[int]:
    """Returns the published ports that a deployment tries. Those that open only on some nodes, or on no known address,
    are left out."""
    if MESH in labels:
        return []
    values = values_by_port(labels)
    on_mesh = [port.published_port for port in ports if port.protocol == "tcp" and not port.on_host]
    return [port for port in on_mesh if port not in values or list_addresses_to_try(values[port])][:TRIED_PORTS_MAX]
