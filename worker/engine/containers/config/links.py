"""Links between containers (v1.24 Links): names for other containers, and environment variables on the default bridge.

On a network of the user's own a link is an alias, answered by the embedded DNS. On the default bridge a link is read
once, at the start of the container: a line in the hosts file, and variables about the linked container's ports. Pure.
"""

from collections.abc import Iterable, Mapping

import msgspec

from api.errors import InvalidArgument
from api.types.container import HostConfig

_LEFT_OUT = ("HOME", "PATH")
_DEFAULT_NETWORKS = ("", "default", "bridge")
UNDEFINED = "conflicting options: {} can't be used with links. This would result in undefined behavior"
_OF_HOST = UNDEFINED.format("host type networking")


class Linked(msgspec.Struct, frozen=True):
    """The target of a link, while the target runs."""

    alias: str
    name: str
    hostname: str
    address: str
    env: tuple[str, ...]
    ports: tuple[str, ...]
    """`80/tcp`, ..."""


def parse_link(text: str) -> tuple[str, str]:
    """`name:alias` or `name` -> (name, alias). Raises InvalidArgument with Docker's text."""
    parts = text.split(":")
    if len(parts) > 2 or not parts[0]:
        raise InvalidArgument(f"bad format for links: {text}")
    name = parts[0].lstrip("/")
    # `/name:/other/alias` is how an inspected link is written.
    return name, parts[-1].rpartition("/")[2] or name


def is_on_default_bridge(host: HostConfig) -> bool:
    return host.network_mode in _DEFAULT_NETWORKS


def check_links(host: HostConfig) -> list[tuple[str, str]]:
    """The links as names and aliases. A container in the host's network can have none. Raises InvalidArgument with
    Docker's texts."""
    if odd := next((text for text in host.links or () if not text.isprintable()), None):
        raise InvalidArgument(f"bad format for links: {odd}")
    if host.links and host.network_mode == "host":
        raise InvalidArgument(_OF_HOST)
    return [parse_link(text) for text in host.links or ()]


def check_target(host: HostConfig) -> None:
    """Raises InvalidArgument for a container that no link can lead to."""
    if host.network_mode == "host":
        raise InvalidArgument(_OF_HOST)


def rename_target(host: HostConfig, old: str, new: str) -> HostConfig | None:
    """The configuration after the container `old` was renamed to `new`; None if no link changes. On the default bridge,
    links follow the container. On other networks, links are aliases, and stay."""
    if not is_on_default_bridge(host) or all(parse_link(text)[0] != old for text in host.links or ()):
        return None
    pairs = [parse_link(text) for text in host.links or ()]
    return msgspec.structs.replace(host, links=[f"{new if name == old else name}:{alias}" for name, alias in pairs])


def host_entry(linked: Linked) -> str:
    """An extra host: all names of an address."""
    names = dict.fromkeys(name for name in (linked.alias, linked.hostname, linked.name) if name)
    return f"{' '.join(names)}:{linked.address}"


def link_variables(parent: str, linked: Linked) -> list[str]:
    """Variables of the container `parent` about its linked container, named by the alias in capitals."""
    prefix = linked.alias.replace("-", "_").upper()
    variables: list[str] = []
    ports = sorted(_split_port_and_protocol(linked.ports))
    if ports:
        number, protocol = ports[0]
        variables.append(f"{prefix}_PORT={protocol}://{linked.address}:{number}")
    for number, protocol in ports:
        one = f"{prefix}_PORT_{number}_{protocol.upper()}"
        variables += [
            f"{one}={protocol}://{linked.address}:{number}",
            f"{one}_ADDR={linked.address}",
            f"{one}_PORT={number}",
            f"{one}_PROTO={protocol}",
        ]
    variables.append(f"{prefix}_NAME=/{parent}/{linked.alias}")
    for entry in linked.env:
        name, equals, value = entry.partition("=")
        if equals and name not in _LEFT_OUT:
            variables.append(f"{prefix}_ENV_{name}={value}")
    return variables


def _split_port_and_protocol(ports: Iterable[str]) -> Iterable[tuple[int, str]]:
    for port in ports:
        number, _, protocol = port.partition("/")
        yield int(number), protocol or "tcp"


def format_for_inspect(links: Iterable[str], parent: str, names: Mapping[str, str]) -> list[str] | None:
    """As inspected: `/name:/parent/alias`; `names` by the reference in the link."""
    formatted = [f"/{names.get(name, name)}:/{parent}/{alias}" for name, alias in map(parse_link, links)]
    return formatted or None
