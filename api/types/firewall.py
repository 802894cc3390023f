"""Which published ports the hosts' firewalls keep closed."""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record

FIREWALL_SERVICE: Final = "firewall"
"""On the peer channel. A manager sends `FirewallRequest`, and the node returns its `NodeFirewall`."""
FIRST_PORT: Final = "{first}"
LAST_PORT: Final = "{last}"
PORT_RANGE: Final = f"{FIRST_PORT}-{LAST_PORT}"


class FirewallRequest(Record, frozen=True, kw_only=True):
    ports: list[str] = []
    """Ports of the mesh and the HTTP proxy, as `8080/tcp`. A node that has just joined does not know them yet."""


class FilteredPort(Api, kw_only=True):
    """A published port that is not open to everyone."""

    port: str
    """As `8080/tcp`."""
    command: str = ""
    """Opens it. Empty if the node has an error."""
    range_command: str = ""
    """Opens a range of such ports, with `FIRST_PORT` and `LAST_PORT` in place of its ends. 0.10.0 sends none."""
    redirects_to: str = ""
    """Only of the HTTP proxy's port for HTTP: its port for HTTPS, as `443/tcp`."""


class NodeFirewall(Api, kw_only=True):
    """`GET /debug/firewall`, and an item of `GET /swarm/firewalls`."""

    node: str = ""
    filtered: list[FilteredPort] = []
    error: str = ""
    """Why the kernel cannot pass published ports through the firewall. They are all closed then."""
    dropping_chains: list[str] = []
    """Forward chains that drop by default and have no rule for containers, as `inet filter forward`."""
    unchecked: str = ""
    """Why the node could not be checked. Any of its ports may be closed then."""
