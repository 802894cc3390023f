"""Sends the managers the logs they ask for: requests come with the session's messages, lines go back call by call.

Each call is answered after its lines were taken, so a slow reader slows the reading of log files. A container's output
waits in its file.
"""

import asyncio
import logging
from collections.abc import Iterable
from contextlib import aclosing, closing

import grpc
from msgspec.structs import replace

from api.errors import NotFound, ShoalError
from api.rpc.client import Exchange
from api.rpc.swarm_methods import LOGS_PUBLISH
from api.types.logs import LogPiece, LogsOrder, LogsPublish, LogsWanted
from api.types.objects import Task
from base.supervise import TaskOwner
from worker.agent.limits import LOG_PIECES_MAX
from worker.agent.tasks import TaskManager

log = logging.getLogger(__name__)

Outbox = asyncio.Queue[LogPiece | None]
"""None marks the end."""


class LogPublisher:
    """The log requests of a session."""

    def __init__(self, channel: grpc.aio.Channel, tasks: TaskManager) -> None:
        self._channel = channel
        self._tasks = tasks
        self._owner = TaskOwner("logs")
        self._requests: dict[str, asyncio.Task[None]] = {}

    def apply_orders(self, session_id: str, orders: Iterable[LogsOrder]) -> None:
        """`orders` are all current requests: new ones begin, missing ones end."""
        wanted = {order.id: order for order in orders}
        for order_id in self._requests.keys() - wanted.keys():
            self._requests.pop(order_id).cancel()
        for order_id in wanted.keys() - self._requests.keys():
            self._requests[order_id] = self._owner.spawn(
                self._serve_log_order(session_id, wanted[order_id]), name=f"send {order_id}"
            )

    async def close(self) -> None:
        await self._owner.close()

    async def _serve_log_order(self, session_id: str, order: LogsOrder) -> None:
        outbox: Outbox = asyncio.Queue(LOG_PIECES_MAX)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._send(LogsPublish(session_id=session_id, order_id=order.id), outbox))
                await self._read(order.wanted, outbox)
                await outbox.put(None)
        except* ShoalError as errors:
            log.debug("stopped sending service logs order=%s reason=%s", order.id, errors.exceptions[0])

    async def _send(self, message: LogsPublish, outbox: Outbox) -> None:
        """The first message has no lines: it shows the managers that the node is present."""
        with closing(Exchange(self._channel, LOGS_PUBLISH)) as calls:
            await calls.call(message, timeout=None)
            done = False
            while not done:
                batch = [await outbox.get()]
                while not outbox.empty() and len(batch) < LOG_PIECES_MAX:
                    batch.append(outbox.get_nowait())
                done = batch[-1] is None
                pieces = [piece for piece in batch if piece is not None]
                following = LogsPublish(
                    session_id=message.session_id, order_id=message.order_id, pieces=pieces, done=done
                )
                await calls.call(following, timeout=None)

    async def _read(self, wanted: LogsWanted, outbox: Outbox) -> None:
        """The logs of all wanted tasks, also of tasks assigned during a `follow`."""
        ends: dict[str, asyncio.Event] = {}
        with self._tasks.watch() as moved:
            async with asyncio.TaskGroup() as group:
                while True:
                    moved.clear()
                    for item in self._tasks.known_tasks():
                        task, status = item.task, item.status
                        if not status.container_id or not is_task_selected(task, wanted):
                            continue
                        if task.id not in ends:
                            over = ends[task.id] = asyncio.Event()
                            new = wanted.follow and task.meta.created_at > wanted.begun_ns
                            lines = replace(wanted, tail=-1) if new else wanted
                            group.create_task(self._read_one(task.id, status.container_id, lines, over, outbox))
                        if status.state.terminal:
                            ends[task.id].set()
                    if not wanted.follow:
                        return
                    await moved.wait()

    async def _read_one(
        self, task_id: str, container_id: str, wanted: LogsWanted, over: asyncio.Event, outbox: Outbox
    ) -> None:
        was_over = over.is_set()
        try:
            async with aclosing(self._tasks.logs(task_id, container_id, wanted, over)) as pieces:
                async for piece in pieces:
                    await outbox.put(piece)
        except NotFound:
            pass  # an ended task's container has been removed
        except (ShoalError, OSError) as error:
            if not (wanted.follow and was_over):
                await outbox.put(LogPiece(task_id=task_id, error=str(error)))


def is_task_selected(task: Task, wanted: LogsWanted) -> bool:
    return task.id == wanted.task_id if wanted.task_id else task.service_id == wanted.service_id
