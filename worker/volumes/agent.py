"""Follows the leader's volume orders while this node is in a swarm, and serves other nodes."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from api.errors import Conflict, Forbidden, InvalidArgument, ShoalError
from api.rpc.swarm_methods import MANAGER, VOLUMES_REPORT
from api.types.objects import Task
from api.types.volumeorders import ServeOrder, VolumeOrders, VolumeReport
from api.types.volumepeers import QUERY, READ, PassRequest, Query
from api.types.volumesets import Phase
from base.supervise import OnFailure, TaskOwner, run_alongside
from worker.agent.agent import Agent
from worker.engine.volumes.model import VolumeRecord
from worker.peers.channel import PeerChannel
from worker.peers.stream import PeerStream
from worker.volumes.copies import STANDBY, TEMPORARY
from worker.volumes.inventory import InventoryReporter
from worker.volumes.jobs import RETRY_S, Jobs, is_old, message_of
from worker.volumes.node import NodeVolumes
from worker.volumes.source import Source, permits_mode

log = logging.getLogger(__name__)

REQUEST_WAIT_S = 30.0
ORDER_WAIT_S = 10.0
"""A peer may get its order before this node gets the matching one."""

Work = Callable[[], Coroutine[Any, Any, None]]


class VolumeAgent:
    def __init__(
        self,
        node_id: str,
        volumes: NodeVolumes,
        agent: Agent,
        peers: PeerChannel,
        pull: Callable[[Task], Awaitable[object]],
    ) -> None:
        self._volumes = volumes
        self._agent = agent
        self._peers = peers
        self._jobs = Jobs(
            node_id, volumes.local, volumes.copies, volumes.backups, peers, self._report_with_retries, pull
        )
        self._inventory = InventoryReporter(volumes.local, self._report_with_retries)
        self._orders = VolumeOrders()
        self._changed = asyncio.Event()
        self._owner = TaskOwner("volumes")
        self._running: dict[Hashable, asyncio.Task[None]] = {}
        self._finishing: dict[str, asyncio.Event] = {}
        """By order ID: a transfer may take its last step, or a backup has its turn."""
        self._sources: dict[str, Source] = {}
        """By the ID of a `ServeOrder`."""

    async def run(self) -> None:
        store = self._volumes.local.store
        self._peers.serve(READ, self._serve_read)
        self._peers.serve(QUERY, self._serve_query)
        self._agent.volume_orders = self._sync_jobs
        store.check_mount = self._check_mount
        store.on_change = self._inventory.wake
        self._owner.supervise(self._inventory.run, name="inventory", on_failure=OnFailure.RESTART)
        try:
            await asyncio.Event().wait()
        finally:
            self._agent.volume_orders = lambda orders: None
            store.check_mount = lambda record: None
            store.on_change = lambda: None
            await self._owner.close()

    def _sync_jobs(self, orders: VolumeOrders) -> None:
        self._orders = orders
        self._changed.set()
        self._changed = asyncio.Event()
        self._inventory.apply_orders(orders)
        self._sources = {order.id: self._sources.get(order.id) or Source(self._volumes.local) for order in orders.serve}
        due = {order.id: order.phase is Phase.FINISHING for order in orders.transfers}
        due |= {order.id: not order.wait for order in orders.backups}
        self._finishing = {order_id: self._finishing.get(order_id) or asyncio.Event() for order_id in due}
        for order_id in filter(due.get, due):
            self._finishing[order_id].set()
        wanted = self._wanted_jobs(orders)
        for key in self._running.keys() - wanted.keys():
            self._running.pop(key).cancel()
        for key in wanted.keys() - self._running.keys():
            self._running[key] = self._owner.supervise(wanted[key], name="job", on_failure=OnFailure.RESTART)

    def _wanted_jobs(self, orders: VolumeOrders) -> dict[Hashable, Work]:
        """A job starts again when its key changes."""
        jobs, key = self._jobs, msgspec.msgpack.encode
        wanted: dict[Hashable, Work] = {}
        for transfer in orders.transfers:
            wanted[transfer.id, *transfer.volumes] = partial(jobs.transfer, transfer, self._finishing[transfer.id])
        wanted |= {
            key(order): partial(jobs.refresh_standby, order) for order in orders.standbys if order.source is not None
        }
        wanted |= {key(order): partial(jobs.set_aside, order) for order in orders.set_aside}
        wanted |= {order.id: partial(jobs.back_up, order, self._finishing[order.id]) for order in orders.backups}
        wanted |= {
            ("unused", order_id): partial(jobs.watch_unused, order_id, names)
            for order_id, names in orders.unused.items()
        }
        named = {order.id for order in orders.transfers}
        named |= {f"{STANDBY}{order.set_id}" for order in orders.standbys}
        named |= {f"{STANDBY}{order.standby_of}" for order in orders.set_aside}
        for copy_id in self._volumes.copies.ids():
            if copy_id not in named and not copy_id.startswith(TEMPORARY):
                wanted["unwanted", copy_id] = partial(self._volumes.retire_unused_copy, copy_id)
        return wanted

    async def _report_with_retries(self, report: VolumeReport) -> None:
        while True:
            try:
                await self._agent.ask(VOLUMES_REPORT, report)
                return
            except ShoalError as error:
                log.debug("failed to report on volumes, retrying error=%s", error)
                await asyncio.sleep(RETRY_S)

    def _check_mount(self, record: VolumeRecord) -> None:
        if any(order.final and record.name in order.volumes for order in self._orders.serve):
            raise Conflict(f"volume {record.name} is being moved to another node")
        if any(not order.renamed and is_old(record, order) for order in self._orders.set_aside):
            raise Conflict(f"volume {record.name} is an old copy: the current one is on another node")

    # --- other nodes --------------------------------------------------------------------------------------------

    async def _serve_read(self, stream: PeerStream) -> None:
        try:
            async with asyncio.timeout(REQUEST_WAIT_S):
                request = await stream.receive(PassRequest)
        except TimeoutError:
            raise InvalidArgument("no request has arrived") from None
        with suppress(TimeoutError):
            async with asyncio.timeout(ORDER_WAIT_S):
                while self._find_permission(stream, request) is None:
                    await self._changed.wait()
        if (order := self._find_permission(stream, request)) is None:
            raise Forbidden(f"the leader has not named node {stream.peer.node_id} for this copy")
        serving = self._sources[order.id].serve_alone(stream, request, order)
        async with (
            run_alongside(serving) as served,
            run_alongside(self._wait_until_withdrawn(stream, request)) as withdrawn,
        ):
            await asyncio.wait((served, withdrawn), return_when=asyncio.FIRST_COMPLETED)
            if not served.done():
                raise Forbidden("the leader has cancelled this copy")
            try:
                await served
            except OSError as error:
                raise Conflict(message_of(error)) from None

    def _find_permission(self, stream: PeerStream, request: PassRequest) -> ServeOrder | None:
        named = (order for order in self._orders.serve if (order.id, order.peer) == (request.id, stream.peer.node_id))
        return next((order for order in named if permits_mode(order, request.mode)), None)

    async def _wait_until_withdrawn(self, stream: PeerStream, request: PassRequest) -> None:
        while self._find_permission(stream, request) is not None:
            await self._changed.wait()

    async def _serve_query(self, stream: PeerStream) -> None:
        """A demoted manager's certificate still says manager, so the leader's list counts too."""
        if stream.peer.role != MANAGER or all(
            manager.node_id != stream.peer.node_id for manager in self._agent.managers
        ):
            raise Forbidden("only managers may query a node's volumes")
        await stream.send(await self._volumes.answer(await stream.receive(Query)))
