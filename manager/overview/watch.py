"""List and watch for the overview of a swarm: first all objects, then the changes, a few times a second.

One loop reads the store and encodes each message once, for any number of readers; without readers the loop sleeps.
Messages are delivered in the order of their creation, each from the store's state at the time. So the last message
about an object is right, and a reader just replaces the object.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence

import msgspec
from msgspec.structs import replace

from api.errors import Unavailable
from api.rules.labels import httplabels
from api.types.httpproxy import HttpReport
from api.types.objects import Node, Service, Task
from api.types.overview import OverviewMessage, Problem, with_consequence_entries
from api.types.servicestatus import ServiceReport
from manager.httpproxy.report import route_report, swarm_report
from manager.operations import Usages
from manager.overview.status import report
from manager.overview.summaries import (
    is_shown,
    node_summary,
    service_summary,
    summarize_changes,
    summarize_updates,
    task_summary,
    usage_summary,
)
from manager.problems.nodehealth import NodeHealth
from manager.problems.problemlist import ProblemList
from manager.problems.rules import with_reason
from manager.store.store import Store
from manager.store.watch import Changes

PAUSE_S = 0.25
"""Changes within this time are sent together."""
LOOK_S = 1.0
"""The period for facts without a change in the store: the leader, silent managers, the progress of updates."""
USAGE_S = 5.0
"""The period in which nodes report their usage."""
TASKS_AT_ONCE = 2000
BEHIND_BYTES = 64 * 1024 * 1024
"""A reader with more unread messages begins again."""

_encode = msgspec.json.Encoder().encode


class OverviewWatch:
    """One for a manager's life."""

    def __init__(self, store: Store, problem_list: ProblemList, node_health: NodeHealth) -> None:
        self._store = store
        self._problem_list = problem_list
        self._node_health = node_health
        self._usages: Usages = {}
        """As last sent."""
        self._problems: list[Problem] | None = None
        """As last sent."""
        self._about = OverviewMessage()
        """Leader and unreachable managers, as last sent."""
        self._moved: set[str] = set()
        """Services with changed tasks, since the last word on the progress of updates."""
        self._progress_emitted = 0.0
        self._readers: set[_Reader] = set()
        self._woken = asyncio.Event()
        self._wake: Callable[[], None] = self._woken.set
        self._ended = False

    async def run(self) -> None:
        """Serve readers until cancelled; then their streams end."""
        self._ended = False
        try:
            while True:
                await self._woken.wait()
                self._woken.clear()
                async with asyncio.TaskGroup() as group:
                    measuring = group.create_task(self._poll_host_usage())
                    await self._follow_store()
                    measuring.cancel()
                self._usages = {}
        finally:
            self._ended = True
            for reader in self._readers:
                reader.end()

    async def read(self) -> AsyncGenerator[bytes]:
        """Messages in JSON, for as long as this node is a manager. Raises Unavailable after the manager's end."""
        if self._ended:
            raise Unavailable("this manager is stopping")
        reader = _Reader()
        self._readers.add(reader)
        self._wake()
        try:
            while (message := await reader.next()) is not None:
                yield message
        finally:
            self._readers.discard(reader)

    async def _follow_store(self) -> None:
        """While somebody reads."""
        self._about, self._moved, self._progress_emitted = OverviewMessage(), set(), 0.0
        self._problems = None
        async with self._store.watch(("nodes", "services", "tasks")) as watch:
            self._wake = watch.wake
            try:
                while self._readers:
                    self._emit_header()
                    self._emit_problems()
                    if behind := [reader for reader in self._readers if not reader.begun]:
                        await self._send_full_overview(behind)
                    self._emit_progress()
                    await self._emit_changes(await watch.next(LOOK_S))
            finally:
                self._wake = self._woken.set

    def _emit_header(self) -> None:
        now = OverviewMessage(leader=self._problem_list.leader_node_id(), silent=sorted(self._node_health.silent))
        if now != self._about:
            self._about = now
            self._send_to_readers(now)

    def _emit_problems(self) -> None:
        """All that is wrong, if that has changed."""
        problems = with_consequence_entries(self._problem_list.latest)
        if problems != self._problems:
            self._problems = problems
            self._send_to_readers(OverviewMessage(problems=problems))

    async def evaluate_problems(self) -> list[Problem]:
        """As `ProblemList.evaluate_all`."""
        return await self._problem_list.evaluate_all()

    async def report_services(self, services: Sequence[Service]) -> list[ServiceReport]:
        """See `manager.overview.status.report`."""
        routed = any(httplabels.HOST in service.spec.labels for service in services)
        usages = await self._node_health.usages() if routed else {}
        view, now = self._store.view(), self._store.clock.now_ns()
        reports = []
        for service in services:
            own = report(view, service, now)
            problems = self._problem_list.complete(service.id, own.problems)
            reports.append(replace(own, http=route_report(view, service, usages, now), problems=problems))
        return reports

    async def http_report(self) -> HttpReport:
        usages = await self._node_health.usages()
        return swarm_report(self._store.view(), usages, self._store.clock.now_ns())

    def with_reasons(self, tasks: Iterable[Task]) -> list[Task]:
        """See `manager.problems.rules.with_reason`."""
        view, now = self._store.view(), self._store.clock.now_ns()
        return [with_reason(view, task, now) for task in tasks]

    def _emit_progress(self) -> None:
        """The progress of updates, at most once in LOOK_S."""
        if self._moved and self._store.clock.monotonic() - self._progress_emitted >= LOOK_S:
            self._send_to_readers(summarize_updates(self._store.view(), self._moved))
            self._moved, self._progress_emitted = set(), self._store.clock.monotonic()

    async def _emit_changes(self, batch: Changes) -> None:
        if batch.rescan:
            for reader in self._readers:
                reader.forget()
        elif batch.changes:
            self._send_to_readers(summarize_changes(self._store.view(), batch.changes))
            self._moved |= {task.service_id for change in batch.changes if isinstance(task := change.new, Task)}
            await asyncio.sleep(PAUSE_S)

    async def _poll_host_usage(self) -> None:
        """The resource usage of the nodes' hosts: requested only while somebody reads."""
        while True:
            usages = await self._node_health.usages()
            news = [
                usage_summary(node_id, usage) for node_id, usage in usages.items() if usage != self._usages.get(node_id)
            ]
            self._usages = usages
            self._send_to_readers(OverviewMessage(usages=news))
            await asyncio.sleep(USAGE_S)

    async def _send_full_overview(self, readers: Sequence[_Reader]) -> None:
        """The whole overview, in pieces: other work gets a turn between two pieces. Changes since the begin follow."""
        view = self._store.view()
        tasks = [task for task in view.all(Task) if is_shown(task)]
        first = OverviewMessage(
            begins=True,
            leader=self._about.leader,
            silent=self._about.silent,
            nodes=[node_summary(node) for node in view.all(Node)],
            services=[service_summary(view, service) for service in view.all(Service)],
            usages=[usage_summary(node_id, usage) for node_id, usage in self._usages.items()],
            problems=self._problems or [],
        )
        for reader in readers:
            reader.begun = True
        self._send_to_readers(first, readers)
        for part in _split_into_parts(tasks, TASKS_AT_ONCE):
            self._send_to_readers(OverviewMessage(tasks=[task_summary(view, task) for task in part]), readers)
            await asyncio.sleep(0)
        self._send_to_readers(OverviewMessage(whole=True), readers)

    def _send_to_readers(self, message: OverviewMessage, readers: Iterable[_Reader] | None = None) -> None:
        data = _encode(message)
        if data != b"{}":
            for reader in self._readers if readers is None else readers:
                reader.put(data)


class _Reader:
    """One reader's unread messages."""

    def __init__(self) -> None:
        self.begun = False
        self._messages: deque[bytes] = deque()
        self._bytes = 0
        self._woken = asyncio.Event()
        self._ended = False

    def put(self, data: bytes) -> None:
        if not self.begun:
            return
        self._messages.append(data)
        self._bytes += len(data)
        if self._bytes > BEHIND_BYTES:
            self.forget()
        self._woken.set()

    def forget(self) -> None:
        """The reader will be sent everything again."""
        self.begun = False
        self._messages.clear()
        self._bytes = 0

    def end(self) -> None:
        self._ended = True
        self._woken.set()

    async def next(self) -> bytes | None:
        """None after the last message."""
        while not self._messages:
            if self._ended:
                return None
            self._woken.clear()
            await self._woken.wait()
        data = self._messages.popleft()
        self._bytes -= len(data)
        return data


def _split_into_parts[T](items: Sequence[T], size: int) -> Iterable[Sequence[T]]:
    return (items[at : at + size] for at in range(0, len(items), size))
