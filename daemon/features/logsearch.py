"""Searches in the logs of all nodes: a node's side, and the manager's, which asks all nodes at once."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from api.errors import ShoalError
from api.types.logsearch import LOG_SEARCH_SERVICE, LogMatches, LogSearch, LogSearchMessage
from api.types.objects import Node
from base.supervise import run_alongside
from daemon.features.nodeservice import Nodes, NodeService, run_with_timeout
from worker.tasklogs.search import LogSearcher

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from worker.peers.stream import PeerStream

SILENCE_S: Final = 15.0
"""A searching node sends something every few seconds."""
QUEUED_MAX: Final = 16


class SwarmLogSearch:
    """One per daemon."""

    def __init__(self, searcher: LogSearcher) -> None:
        self._searcher = searcher
        self._service = NodeService("read logs")

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""

        async def handle(stream: PeerStream) -> None:
            async with aclosing(self._searcher.search(await stream.receive(LogSearch))) as batches:
                async for matches in batches:
                    await stream.send(matches)
            await stream.send(LogMatches(done=True))

        await self._service.serve(member, {LOG_SEARCH_SERVICE: handle})

    def search(self, search: LogSearch, node: str = "") -> AsyncGenerator[LogSearchMessage]:
        """Nodes are read as fast as the caller reads. Needs no leader. `node`: the ID of the only one to ask.
        Raises Unavailable."""
        nodes = self._service.require_nodes()
        return self._merge_matches(nodes, [asked for asked in nodes.view.all(Node) if node in ("", asked.id)], search)

    async def _merge_matches(
        self, nodes: Nodes, asked: list[Node], search: LogSearch
    ) -> AsyncGenerator[LogSearchMessage]:
        queue = asyncio.Queue[LogSearchMessage | None](QUEUED_MAX)

        async def search_all() -> None:
            try:
                async with asyncio.TaskGroup() as group:
                    for node in asked:
                        group.create_task(self._search_node(nodes, node, search, queue), name="log-search/node")
            except Exception:
                await queue.put(None)
                raise
            await queue.put(None)

        async with run_alongside(search_all()) as asking:
            while (message := await queue.get()) is not None:
                yield message
            await asking

    async def _search_node(
        self, nodes: Nodes, node: Node, search: LogSearch, queue: asyncio.Queue[LogSearchMessage | None]
    ) -> None:
        empty = LogSearchMessage(node_id=node.id, node=node.shown_name)
        source = self._searcher.search(search) if node.id == nodes.own_id else _search_remote(nodes, node, search)
        try:
            async with aclosing(source) as batches:
                async for matches in batches:
                    if (task := matches.task) is not None:
                        message = replace(empty, service_id=task.service_id, task_id=task.task_id, task=task.name)
                        await queue.put(replace(message, lines=matches.lines, missing=matches.error))
        except ShoalError as error:
            await queue.put(replace(empty, missing=error.message))


async def _search_remote(nodes: Nodes, node: Node, search: LogSearch) -> AsyncGenerator[LogMatches]:
    async with nodes.connect(node, LOG_SEARCH_SERVICE) as stream:
        await stream.send(search)
        while not (matches := await run_with_timeout(SILENCE_S, stream.receive(LogMatches))).done:
            yield matches
