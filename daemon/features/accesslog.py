"""The access logs of all nodes' HTTP proxies: a node's side, and the manager's, which merges them by time."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from api.errors import Internal, ShoalError, Unavailable
from api.types.accesslog import ACCESS_LOG_SERVICE, AccessEntry, AccessMessage, AccessPage, AccessQuery, AccessRequest
from api.types.objects import Node, Service
from base.clock import rfc3339nano
from daemon.features.nodeservice import Nodes, NodeService, run_with_timeout
from worker.engine.networks.httpproxy.logfiles import LogFiles

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from worker.peers.stream import PeerStream

PAGE_S: Final = 15.0
"""A node may have to search all its files."""
FOLLOW_S: Final = 1.0
RETRY_S: Final = 30.0
"""While following, a node that has failed is left alone for this long: the others would wait for it."""


class Source:
    """The log of one node."""

    def __init__(self, name: str, read: Callable[[AccessQuery], Awaitable[AccessPage]], query: AccessQuery) -> None:
        self.name = name
        self.entries = deque[AccessEntry]()
        self.more = True
        self._read = read
        self._query = query
        self._failed_s: float | None = None

    async def fill(self) -> str:
        """Returns the reason when the node starts to fail."""
        self.more, loop = False, asyncio.get_running_loop()
        if self._failed_s is not None and loop.time() < self._failed_s + RETRY_S:
            return ""
        try:
            page = await run_with_timeout(PAGE_S, self._read(self._query))
        except ShoalError as error:
            known, self._failed_s = self._failed_s is not None, loop.time()
            return "" if known else error.message
        self.entries += page.entries
        self.more, self._query, self._failed_s = page.more, replace(self._query, cursor=page.cursor), None
        return ""


async def merge_logs(
    sources: Sequence[Source], services: Mapping[str, str], tail: int | None
) -> AsyncGenerator[list[AccessMessage]]:
    """What the nodes have now, with a page of each in memory. `services`: names by id."""
    ready = deque[tuple[str, AccessEntry]](maxlen=tail)
    for source in sources:
        source.more = True
    while unread := [source for source in sources if source.more and not source.entries]:
        failures = zip(unread, await asyncio.gather(*(source.fill() for source in unread)), strict=True)
        yield [AccessMessage(node=source.name, missing=reason) for source, reason in failures if reason]
        # The oldest entry is known only while each node that has more has one in memory.
        while waiting := [source for source in sources if source.entries or source.more]:
            if not all(source.entries for source in waiting):
                break
            first = min(waiting, key=lambda source: source.entries[0].time_ns)
            ready.append((first.name, first.entries.popleft()))
        if tail is None or not any(source.more for source in sources):
            yield [_to_message(node, entry, services) for node, entry in ready]
            ready.clear()


def _to_message(node: str, entry: AccessEntry, services: Mapping[str, str]) -> AccessMessage:
    request = AccessRequest(
        time=rfc3339nano(entry.time_ns),
        service=services.get(entry.service_id, entry.service_id),
        client=entry.client,
        method=entry.method,
        host=entry.host,
        path=entry.path,
        status=entry.status,
        bytes=entry.sent_bytes,
        duration_ms=entry.duration_ms,
        task=entry.task,
        reason=entry.reason,
        user_agent=entry.user_agent,
        waited_ms=entry.waited_ms,
    )
    return AccessMessage(node=node, request=request)


class AccessLogs:
    """One per daemon."""

    def __init__(self, files: LogFiles) -> None:
        self._files = files
        self._service = NodeService("read access logs")

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""

        async def handle(stream: PeerStream) -> None:
            await stream.send(await self._read_own(await stream.receive(AccessQuery)))

        await self._service.serve(member, {ACCESS_LOG_SERVICE: handle})

    async def read(self, query: AccessQuery, *, follow: bool) -> AsyncGenerator[list[AccessMessage]]:
        """From the nodes that run the proxy. Raises Unavailable."""
        sources: dict[str, Source] = {}
        tail = query.tail
        while True:
            nodes, proxies = self._list_proxy_nodes()
            for node in proxies:
                if node.id not in sources:
                    sources[node.id] = Source(node.shown_name, partial(self._read_node, node.id), query)
            services = {service.id: service.spec.name for service in nodes.view.all(Service)}
            async for messages in merge_logs([sources[node.id] for node in proxies], services, tail):
                yield messages
            if not follow:
                return
            tail = None
            await asyncio.sleep(FOLLOW_S)

    def _list_proxy_nodes(self) -> tuple[Nodes, list[Node]]:
        from manager.httpproxy.routes import listeners_of  # a host without a swarm does not load the manager

        nodes = self._service.require_nodes()
        return nodes, [node for node in nodes.view.all(Node) if listeners_of(nodes.view, node) is not None]

    async def _read_node(self, node_id: str, query: AccessQuery) -> AccessPage:
        nodes = self._service.require_nodes()
        if node_id == nodes.own_id:
            return await self._read_own(query)
        node = nodes.view.get(Node, node_id)
        if node is None:
            raise Unavailable("it has left the swarm")
        async with nodes.connect(node, ACCESS_LOG_SERVICE) as stream:
            await stream.send(query)
            return await stream.receive(AccessPage)

    async def _read_own(self, query: AccessQuery) -> AccessPage:
        try:
            return await asyncio.to_thread(self._files.read, query)
        except OSError as error:
            raise Internal(f"cannot read its access log: {error.strerror}") from None
