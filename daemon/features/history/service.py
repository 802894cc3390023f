"""The history of the whole swarm: what a node records and serves, and how a manager collects it."""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from api.errors import NotFound
from api.types.history import HISTORY_SERVICE, HistoryPage, HistoryQuery, Rates, Stats, Timeline, TimelineQuery
from api.types.objects import Node, Service
from api.types.peers import MissingNode
from base.clock import NS, Clock
from base.supervise import OnFailure, TaskOwner, Work
from daemon.engine import Engine
from daemon.features.history import merge, usage
from daemon.features.history.store import HistoryStore
from daemon.features.nodeservice import Nodes, NodeService, ask_all

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from worker.peers.stream import PeerStream

DEFAULT_RATES_S: Final = 3600


class SwarmHistory:
    """One per daemon. Queries need no leader."""

    def __init__(self, engine: Engine, store: HistoryStore, clock: Clock) -> None:
        self._engine = engine
        self._store = store
        self._clock = clock
        self._service = NodeService("read the history")

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        from daemon.features.history import recorder, sampler  # a host without a swarm does not load the manager

        async def handle(stream: PeerStream) -> None:
            await stream.send(await self._store.read(await stream.receive(HistoryQuery)))

        store, owner = self._store, TaskOwner("history")
        tasks: dict[str, Work[None]] = {
            "write": store.run,
            "rates": partial(
                sampler.sample_periodically, self._engine, store, self._clock, lambda: member.agent.connected
            ),
            "timeline": partial(recorder.record_timeline, member, store),
        }
        self._engine.events.keep = partial(recorder.record_event, member.identity.node_id, store)
        try:
            for name, work in tasks.items():
                owner.supervise(work, name=name, on_failure=OnFailure.RESTART)
            await self._service.serve(member, {HISTORY_SERVICE: handle})
        finally:
            self._engine.events.keep = None
            await owner.close()

    async def fetch_timeline(self, query: TimelineQuery) -> Timeline:
        """From all managers, so that each fills the gaps of the others. `query.node_id` may be a host name."""
        nodes = self._service.require_nodes()
        if query.node_id and (node := _node_named(nodes, query.node_id)) is not None:
            query = replace(query, node_id=node.id)
        managers = [node for node in nodes.view.all(Node) if node.manager_status is not None]
        pages, missing = await self._ask_all(nodes, managers, HistoryQuery(timeline=query))
        present = {service.id for service in self._service.require_nodes().view.all(Service)}
        return merge.merge_timelines(pages, query.limit, present, missing)

    async def rates(self, *, service: str, node: str, since_ns: int) -> Rates:
        """Of a service on all nodes or on one, or of a whole node. Raises NotFound."""
        nodes, now_s = self._service.require_nodes(), self._clock.now_ns() // NS
        asked = nodes.view.all(Node)
        if node:
            if (named_node := _node_named(nodes, node)) is None:
                raise NotFound(f"node {node} not found")
            asked = [named_node]
        service_id = await self._service_id(nodes, service) if service else usage.NODE
        query = usage.query_of(service_id, since_ns // NS or now_s - DEFAULT_RATES_S, now_s)
        pages, missing = await self._ask_all(nodes, asked, HistoryQuery(rates=query))
        return merge.compute_rates([page.usages for page in pages], query, now_s, missing)

    async def stats(self) -> Stats:
        from daemon.features.history.stats import compute_stats  # a host without a swarm does not load the manager

        nodes, query = self._service.require_nodes(), HistoryQuery(latest=True)
        responses = await ask_all(nodes.view.all(Node), lambda node: self._query_node(nodes, node, query))
        samples = {node.id: page.latest for node, page in responses.results}
        return compute_stats(nodes.view, samples, responses.missing_nodes())

    async def _service_id(self, nodes: Nodes, ref: str) -> str:
        if (service := nodes.view.get(Service, ref) or nodes.view.service_named(ref)) is not None:
            return service.id
        for removed in (await self.fetch_timeline(TimelineQuery(service=ref, limit=0))).services:
            return removed.id
        raise NotFound(f"service {ref} not found")

    async def _ask_all(
        self, nodes: Nodes, asked: Sequence[Node], query: HistoryQuery
    ) -> tuple[list[HistoryPage], list[MissingNode]]:
        responses = await ask_all(asked, lambda node: self._query_node(nodes, node, query))
        return [page for _, page in responses.results], responses.missing_nodes()

    async def _query_node(self, nodes: Nodes, node: Node, query: HistoryQuery) -> HistoryPage:
        if node.id == nodes.own_id:
            return await self._store.read(query)
        async with nodes.connect(node, HISTORY_SERVICE) as stream:
            await stream.send(query)
            return await stream.receive(HistoryPage)


def _node_named(nodes: Nodes, ref: str) -> Node | None:
    """Of two nodes with one host name, the one that joined later."""
    named = (node for node in nodes.view.all(Node) if ref in (node.id, node.shown_name))
    return max(named, key=lambda node: node.meta.created_at, default=None)
