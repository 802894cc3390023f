"""The ports that programs use on each node. A published port would take their connections."""

from typing import TYPE_CHECKING

from api.types.container import TASK_ID_LABEL
from api.types.objects import Node
from api.types.readiness import LISTENERS_SERVICE, Listener, NodeListeners
from daemon.features.nodeservice import NodeService, ask_all

if TYPE_CHECKING:
    from daemon.engine import Engine
    from daemon.swarm.node import SwarmMember
    from worker.peers.stream import PeerStream


class SwarmListeners:
    """One per daemon."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._service = NodeService("list used ports")

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""

        async def handle(stream: PeerStream) -> None:
            await stream.send(await self._list_own_listeners())

        await self._service.serve(member, {LISTENERS_SERVICE: handle})

    async def list_all(self) -> list[NodeListeners]:
        """Without the nodes that do not respond: an outage must not stop a deployment. Raises Unavailable."""
        nodes = self._service.require_nodes()

        async def ask(node: Node) -> NodeListeners:
            if node.id == nodes.own_id:
                return await self._list_own_listeners()
            async with nodes.connect(node, LISTENERS_SERVICE) as stream:
                return await stream.receive(NodeListeners)

        responses = await ask_all(nodes.view.all(Node), ask)
        return [
            NodeListeners(node=node.shown_name, listeners=response.listeners) for node, response in responses.results
        ]

    async def _list_own_listeners(self) -> NodeListeners:
        listeners = await self._engine.networks.host_listeners()
        for container in await self._engine.containers.list(filters={}):
            if TASK_ID_LABEL not in container.labels:
                listeners += [
                    Listener(protocol=port.type, address=port.ip or "0.0.0.0", port=port.public_port)
                    for port in container.ports
                    if port.public_port
                ]
        return NodeListeners(listeners=listeners)
