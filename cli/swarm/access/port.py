"""Opens the port for client certificates in the managers' firewalls."""

from collections.abc import Iterator

from api.client.client import Client
from api.errors import ShoalError
from api.types.access import ACCESS_PORT
from api.types.labels import SSH
from api.types.swarm_views import NodeView
from cli import output
from cli.swarm.nodes import firewall, swarm
from cli.swarm.nodes.host import Host
from cli.swarm.nodes.state import FIREWALL, address_of, is_manager, labels_of, name_of


def open_on_managers(client: Client) -> Iterator[str]:
    """Yields what was done, and what the user has to do. The certificate is issued already, so this raises nothing.

    The port opens on every manager, because the certificate's address may be a name that leads to any of them."""
    try:
        managers = swarm.with_firewalls(filter(is_manager, client.get("/nodes", list[NodeView])))
    except ShoalError as error:
        output.warn(f"cannot list the managers, so their firewalls are unchanged: {error.message}")
        return
    for node in managers:
        kind = labels_of(node)[FIREWALL]
        # Only a user who reaches the swarm by SSH is known to have a login on its hosts.
        if client.target.url.scheme == "ssh" and _open_port(node, kind):
            yield f"port {ACCESS_PORT}/tcp is open in {kind} on {name_of(node)}"
        else:
            command = firewall.format_port_command(kind, ACCESS_PORT, address_of(node))
            yield f"to open that port, run on {name_of(node)}: {command}"


def _open_port(node: NodeView, kind: str) -> bool:
    try:
        with Host(labels_of(node)[SSH]) as host:
            host.run(firewall.build_port_script(kind, ACCESS_PORT), address_of(node), what="change the firewall")
    except ShoalError as error:
        output.warn(error.message)
        return False
    return True
