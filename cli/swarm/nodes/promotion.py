"""Promotes a worker, and undoes that if the managers cannot reach it."""

from typing import Final

from api.client.client import Client
from api.errors import Conflict
from api.types.swarm_views import ManagerStatusView, NodeView
from api.types.system import SystemInfo
from cli.swarm.nodes import swarm
from cli.swarm.nodes.host import Host
from cli.swarm.nodes.remove import demote
from cli.swarm.nodes.state import name_of

STATE_S: Final = 90
"""For the swarm's state to arrive. A host that joins as a manager waits 60 s for it."""
UNDO_S: Final = 120
"""The node ends its attempt to start the manager first."""


def is_complete(node: NodeView) -> bool:
    """Whether it is a manager with a vote, reachable or not."""
    status = node.manager_status
    has_vote = isinstance(status, ManagerStatusView) and status.reachability != "unknown"
    return has_vote and node.spec["Role"] == "manager"


def promote(client: Client, node_id: str, host: Host, timeout_s: int) -> None:
    """Returns once the node has the swarm's state. Raises Conflict after making it a worker again."""

    def list_missing() -> list[str]:
        return [] if host.daemon.get("/info", SystemInfo).swarm.cluster else ["the swarm's state to reach the node"]

    address = host.daemon.get("/info", SystemInfo).swarm.node_addr
    swarm.update(client, node_id, Role="manager")
    try:
        swarm.wait(list_missing, min(timeout_s, STATE_S))
    except Conflict as error:
        node = client.get(f"/nodes/{node_id}", NodeView)
        if is_complete(node):  # only this client has lost its connection to the host
            return
        name = name_of(node)
        advice = (
            f"The managers must reach it at {address}, TCP port 2377. If that is its address, check the firewalls of "
            f"the host and of your provider. If not, run shoal node remove {name}, and add it again with "
            "--advertise-addr"
        )
        try:
            demote(client, node_id, host, UNDO_S)
        except Conflict as second:
            raise Conflict(f"{name} is no manager: {error.message}, and then {second.message}. {advice}") from None
        raise Conflict(f"{name} stays a worker: {error.message}. {advice}") from None
