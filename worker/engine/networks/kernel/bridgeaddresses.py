"""Finds bridges that have lost their address, for instance to a network manager."""

from collections.abc import Iterable

from worker.engine.networks.kernel.links import index_of
from worker.engine.networks.kernel.rtnl import RouteSocket


def find_missing_addresses(bridges: Iterable[tuple[str, str]]) -> set[str]:
    """Of (name, IPv4 address) pairs, the names of the links that exist without their address. Blocking."""
    with RouteSocket() as route:
        present = set(route.addresses())
    return {name for name, address in bridges if (index := index_of(name)) and (index, address) not in present}
