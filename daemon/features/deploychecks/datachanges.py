"""Asks the nodes whether a service's new tasks are still changing their data (`worker.exec.datachanges`)."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from api.types.mountsharing import has_writable_data
from api.types.objects import Node, Service, TaskState
from api.types.readiness import DATA_CHANGES_SERVICE, TaskIds
from daemon.features.nodeservice import NodeService, ask_all

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from worker.peers.stream import PeerStream

RESPONSE_S: Final = 20.0
"""For the connection and a node's search."""


class SwarmDataChanges:
    """One per daemon."""

    def __init__(self, is_changing_data: Callable[[str], Awaitable[bool]]) -> None:
        """`is_changing_data` takes the ID of a task of this node."""
        self._is_changing_data = is_changing_data
        self._service = NodeService("ask for changes of data")

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""

        async def handle(stream: PeerStream) -> None:
            await stream.send(await self._select_changing(await stream.receive(TaskIds)))

        await self._service.serve(member, {DATA_CHANGES_SERVICE: handle})

    async def list_changing_tasks(self, service: Service) -> list[str]:
        """Only tasks of the present version count. A node that does not respond has none. Raises Unavailable."""
        from manager.updates.canary import has_template  # late: a host without a swarm does not load the manager

        nodes = self._service.require_nodes()
        by_node: dict[str, list[str]] = {}
        for task in nodes.view.tasks_of_service(service.id):
            has_started = task.wanted and task.status.state in (TaskState.STARTING, TaskState.RUNNING)
            if has_started and has_template(task, service) and has_writable_data(task.spec.container_spec.mounts):
                by_node.setdefault(task.node_id, []).append(task.id)

        async def ask(node: Node) -> TaskIds:
            asked = TaskIds(ids=by_node[node.id])
            if node.id == nodes.own_id:
                return await self._select_changing(asked)
            async with nodes.connect(node, DATA_CHANGES_SERVICE) as stream:
                await stream.send(asked)
                return await stream.receive(TaskIds)

        responses = await ask_all([node for node in nodes.view.all(Node) if node.id in by_node], ask, RESPONSE_S)
        return [
            task_id for node, changing in responses.results for task_id in by_node[node.id] if task_id in changing.ids
        ]

    async def _select_changing(self, asked: TaskIds) -> TaskIds:
        return TaskIds(ids=[task_id for task_id in asked.ids if await self._is_changing_data(task_id)])
