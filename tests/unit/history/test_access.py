"""Only a present manager may read a node's logs and history."""

import asyncio
from types import SimpleNamespace

import pytest

from api.errors import Forbidden
from api.rpc.server import Subject
from api.rpc.swarm_methods import MANAGER, WORKER
from base.clock import SystemClock
from base.supervise import run_alongside
from daemon.features.history.service import SwarmHistory
from daemon.features.history.store import HistoryStore
from daemon.features.logsearch import SwarmLogSearch
from worker.engine.events.bus import EventBus
from worker.tasklogs.search import LogSearcher


@pytest.mark.parametrize("peer", [("w1", WORKER), ("demoted", MANAGER), ("m1", WORKER)])
async def test_history_requests_from_non_managers_are_refused(peer, tmp_path):
    handlers, clock = asyncio.Queue(), SystemClock()
    member = SimpleNamespace(
        peers=SimpleNamespace(serve=lambda name, handler: handlers.put_nowait(handler)),
        remote_managers=lambda: [("m1", "")],
        identity=SimpleNamespace(node_id="w2"),
        agent=SimpleNamespace(connected=True),
        manager=None,
    )
    engine = SimpleNamespace(
        events=EventBus(clock),
        networks=SimpleNamespace(http_proxy_usage=lambda: None),
        containers=SimpleNamespace(records=list),
    )
    stream = SimpleNamespace(peer=Subject(node_id=peer[0], role=peer[1], cluster_id="c"))
    services = (SwarmLogSearch(LogSearcher(tmp_path, list)), SwarmHistory(engine, HistoryStore(tmp_path, clock), clock))
    for service in services:
        async with run_alongside(service.run(member)):
            with pytest.raises(Forbidden, match="is not a manager"):
                await (await handlers.get())(stream)
