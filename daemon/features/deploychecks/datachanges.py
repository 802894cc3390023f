"""Asks the nodes whether a service's new tasks change their data, or have done so (`worker.exec.datachanges`)."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from api.types.container import ContainerInspect
from api.types.mountsharing import has_writable_data
from api.types.objects import Node, Service, TaskState
from api.types.readiness import DATA_CHANGES_SERVICE, UNTOUCHED_DATA_SERVICE, ContainerIds, TaskIds
from daemon.features.nodeservice import NodeService, ask_all
from worker.exec.datachanges import is_untouched

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from worker.peers.stream import PeerStream

RESPONSE_S: Final = 20.0
"""For the connection and a node's search."""


class SwarmDataChanges:
    """One per daemon."""

    def __init__(
        self, is_changing_data: Callable[[str], Awaitable[bool]], inspect: Callable[[str], Awaitable[ContainerInspect]]
    ) -> None:
        """`is_changing_data` takes the ID of a task of this node, and `inspect` that of a container."""
        self._inspect = inspect
        self._is_changing_data = is_changing_data
        self._service = NodeService("ask for changes of data")

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""

        async def handle(stream: PeerStream) -> None:
            await stream.send(await self._select_changing(await stream.receive(TaskIds)))

        async def handle_untouched(stream: PeerStream) -> None:
            await stream.send(await self._select_untouched(await stream.receive(ContainerIds)))

        await self._service.serve(member, {DATA_CHANGES_SERVICE: handle, UNTOUCHED_DATA_SERVICE: handle_untouched})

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

    async def is_data_untouched(self, service: Service) -> bool:
        """Whether each container of the latest update still runs, and its node confirms that its data is as at its
        start. A node that does not respond, or has release 0.10.0, confirms nothing. Raises Unavailable."""
        nodes, update = self._service.require_nodes(), service.update_status
        if update is None:
            return False
        by_node: dict[str, list[str]] = {}
        for task in nodes.view.tasks_of_service(service.id):
            if task.meta.created_at < update.started_at or task.status.state < TaskState.STARTING:
                continue
            if task.status.state.terminal or task.status.restarts or not task.status.container_id:
                return False
            by_node.setdefault(task.node_id, []).append(task.status.container_id)

        async def ask(node: Node) -> bool:
            asked = ContainerIds(ids=by_node[node.id])
            if node.id == nodes.own_id:
                return await self._select_untouched(asked) == asked
            async with nodes.connect(node, UNTOUCHED_DATA_SERVICE) as stream:
                await stream.send(asked)
                return await stream.receive(ContainerIds) == asked

        responses = await ask_all([node for node in nodes.view.all(Node) if node.id in by_node], ask, RESPONSE_S)
        return 0 < len(by_node) == sum(is_confirmed for _, is_confirmed in responses.results)

    async def _select_untouched(self, asked: ContainerIds) -> ContainerIds:
        return ContainerIds(ids=[name for name in asked.ids if await is_untouched(await self._inspect(name))])

    async def _select_changing(self, asked: TaskIds) -> TaskIds:
        return TaskIds(ids=[task_id for task_id in asked.ids if await self._is_changing_data(task_id)])
