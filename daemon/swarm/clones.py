"""Finds another host that runs as this node, as after a data root or a virtual machine was copied."""

from base.hostport import join_host_port, split
from ca.identity import Identity
from ca.tls import open_channel
from daemon.swarm.state import NodeState
from worker.agent.probe import probe_managers

CLONED = (
    "another host, at {}, runs as this node: one data root is a copy of the other. This host takes no part in the "
    "swarm while the other runs. To make it a node of its own, run `docker swarm leave --force` here and join again"
)


async def original_manager(state: NodeState, identity: Identity, session_holder: str = "") -> str:
    """The address of another manager with this node's certificate; "" if there is none.

    Args:
        session_holder: the host that has this node's session, according to the dispatcher.
    """
    addrs = {state.moved_from, join_host_port(session_holder, split(state.advertise_addr)[1]) if session_holder else ""}
    answers = await probe_managers(
        addrs - {"", state.advertise_addr},
        lambda addr: open_channel(addr, identity, identity.root_pem, name=identity.node_id),
    )
    return next(iter(answers), "")
