"""The names of containers on each network, for the embedded DNS and for links in hosts files.

The table follows the sandboxes in memory. Names are case-insensitive.
"""

from collections.abc import Iterable

from worker.engine.networks.model import EndpointRecord, SandboxRecord


class NameTable:
    """Per network: name to addresses, and address to the container's first name."""

    def __init__(self) -> None:
        self._forward: dict[tuple[str, str], dict[str, tuple[str, ...]]] = {}
        """(network id, name) to endpoint id -> addresses."""
        self._backward: dict[tuple[str, str], tuple[str, str]] = {}
        """(network id, address) to (container name, network name)."""

    def add(self, endpoint: EndpointRecord) -> None:
        if not endpoint.addresses:
            return
        for name in endpoint.names:
            self._forward.setdefault((endpoint.network_id, name.lower()), {})[endpoint.id] = endpoint.addresses
        if endpoint.names:
            for address in endpoint.addresses:
                self._backward[endpoint.network_id, address] = (endpoint.names[0], endpoint.network_name)

    def remove(self, endpoint: EndpointRecord) -> None:
        """Idempotent."""
        for name in endpoint.names:
            key = (endpoint.network_id, name.lower())
            by_owner = self._forward.get(key, {})
            by_owner.pop(endpoint.id, None)
            if not by_owner:
                self._forward.pop(key, None)
        for address in endpoint.addresses:
            self._backward.pop((endpoint.network_id, address), None)

    def lookup(self, sandbox: SandboxRecord, name: str) -> list[str] | None:
        """IPv4 and IPv6 addresses of a name, as this sandbox may see them; None if the name is on none of its networks.

        The name may end with the network's name (`web.backend`). Links of the sandbox come first.
        """
        name = name.rstrip(".").lower()
        for endpoint in sandbox.endpoints:
            for target, alias in map(split_link, endpoint.links):
                if alias.lower() == name and (matches := self._look_up_on(endpoint, target)):
                    return matches
        for endpoint in sandbox.endpoints:
            bare = name.removesuffix("." + endpoint.network_name.lower())
            if matches := self._look_up_on(endpoint, name) or self._look_up_on(endpoint, bare):
                return matches
        return None

    def _look_up_on(self, endpoint: EndpointRecord, name: str) -> list[str]:
        by_owner = self._forward.get((endpoint.network_id, name.lower()), {})
        return [address for addresses in by_owner.values() for address in addresses]

    def reverse_lookup(self, sandbox: SandboxRecord, address: str) -> str | None:
        """`name.network` for an address on one of the sandbox's networks."""
        for endpoint in sandbox.endpoints:
            entry = self._backward.get((endpoint.network_id, address))
            if entry is not None:
                return ".".join(entry)
        return None

    def linked_hosts(self, endpoints: Iterable[EndpointRecord]) -> list[tuple[str, str]]:
        """(address, names) of the containers that the endpoints link to, for the hosts file on the default bridge."""
        entries: list[tuple[str, str]] = []
        for endpoint in endpoints:
            for target, alias in map(split_link, endpoint.links):
                names = " ".join(dict.fromkeys((alias, target)))
                entries.extend((address, names) for address in self._look_up_on(endpoint, target))
        return entries


def split_link(text: str) -> tuple[str, str]:
    """`container:alias` (or a name for both) to (container, alias)."""
    target, _, alias = text.partition(":")
    target = target.lstrip("/")
    return target, alias.rpartition("/")[2] or target
