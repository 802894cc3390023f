"""A manager's list of problems: what the rules find, with start times and grouped by cause.

Each manager judges its own copy of the store, so one without a quorum still has a list. Start times are not in the Raft
log: followers copy the leader's, and each manager keeps them in a file.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from api.types.objects import Node, NodeState, Service, Task
from api.types.overview import Problem, ProblemEntry
from api.types.usage import NodeUsage
from base import decoding
from base.atomicfile import write_durably
from base.clock import NS
from manager import operations as ops
from manager.leadership import without_leader_problems
from manager.orchestrator.restart import FAILURES
from manager.problems.causes import group_by_cause
from manager.problems.deployments import with_deployments
from manager.problems.leaderless import Contacts
from manager.problems.nodehealth import NodeHealth
from manager.problems.outages import is_down
from manager.problems.requests import FailingRequests
from manager.problems.rules import Observations, Split, check_service, find_problems, is_sound
from manager.problems.starttimes import StartTimes
from manager.spec.checks import check_of
from manager.startup.serving import find_outage_start
from manager.store.store import Store
from manager.store.view import View
from manager.store.watch import Changes, Watch

log = logging.getLogger(__name__)

PROBLEM_TIMES: Final = "problems.json"
LOOK_S: Final = 3.0
LEADER_S: Final = 2.0
"""How long to wait for the leader's facts. Without a quorum, the list is needed most."""
REPORT_KEPT_S: Final = 45.0
"""A ready node's last report counts for this long, because a new leader has none yet."""
SERVICES_AT_ONCE: Final = 100
OF_OUTAGES: Final = ("site-down", "service-down", "crash-loop", "missing-tasks")
"""The checks that report a service without a running task."""


class ProblemList:
    """One for a manager's life."""

    def __init__(
        self,
        store: Store,
        leader: Callable[[], int],
        node_health: NodeHealth,
        split: Callable[[], Split] = Split,
        path: Path | None = None,
        ask_managers: Callable[[], Awaitable[Contacts]] | None = None,
        own_usage: Callable[[], NodeUsage | None] = lambda: None,
    ) -> None:
        """`leader`: the Raft id of the leading manager, as known here; 0 without a leader. `path`: for start times.
        The last two replace the leader's facts while there is none."""
        self._ask_managers = ask_managers
        self._own_usage = own_usage
        self._contacts = Contacts()
        self._store = store
        self._leader = leader
        self._node_health = node_health
        self._split = split
        self._path = path
        self.start_times = StartTimes()
        self._requests = FailingRequests()
        self._reports: dict[str, tuple[float, NodeUsage]] = {}
        """By node: its last report, and when it was fetched."""
        self._watch: Watch | None = None
        self._suspects: set[str] = set()
        """While there is a watch: services that have a problem, or may get one by the mere passing of time."""

    async def run(self) -> None:
        """Keep the reports and start times up to date until cancelled."""
        saved = await asyncio.to_thread(_load_start_times, self._path)
        self.start_times.adopt(saved, self._store.clock.now_ns())
        async with self._store.watch(("services", "tasks")) as watch:
            self._watch, self._suspects = watch, {service.id for service in self._store.view().all(Service)}
            try:
                while True:
                    await asyncio.sleep(LOOK_S)
                    self._mark_for_recheck(await watch.next(0))
                    await self._ask_leader()
                    await self._refresh_manager_contacts()
                    self._requests.read(self._store.view(), self._recent_usages(REPORT_KEPT_S), self._monotonic_ns())
                    await self.evaluate_changed()
                    if (times := dict(self.start_times.times)) != saved:
                        saved = times
                        await asyncio.to_thread(_save_start_times, self._path, saved)
            finally:
                self._watch = None

    async def get_times(self, operation: ops.GetProblemTimes) -> dict[str, int]:
        return dict(self.start_times.times)

    async def evaluate_all(self) -> list[Problem]:
        """All that is wrong now, with the newest reports of the nodes."""
        await self._ask_leader()
        return self._list_all()

    def problems(self, usages: ops.Usages) -> list[Problem]:
        """All that is wrong now. `usages`: reports that are newer than those kept here."""
        self._store_usages(usages)
        return self._list_all()

    def _list_all(self) -> list[Problem]:
        view = self._store.view()
        problems = find_problems(view, view.all(Service), self._collect_observations(), self._store.clock.now_ns())
        return self._finish_list(view, problems)

    async def evaluate_changed(self) -> list[Problem]:
        """As `problems`, but cheap enough for every second: services without a change are judged once."""
        view, now, problems = self._store.view(), self._store.clock.now_ns(), list[Problem]()
        self._mark_for_recheck(self._watch.take() if self._watch is not None else Changes((), rescan=True))
        for number, service_id in enumerate(sorted(self._suspects), 1):
            service = view.get(Service, service_id)
            if service is None or is_sound(view, service):
                self._suspects.discard(service_id)
            else:
                problems += check_service(view, service, now)
            # Judging many services must not block the event loop.
            if number % SERVICES_AT_ONCE == 0:
                await asyncio.sleep(0)
        return self._finish_list(view, find_problems(view, [], self._collect_observations(), now) + problems)

    def _finish_list(self, view: View, findings: Iterable[Problem]) -> list[Problem]:
        now = self._store.clock.now_ns()
        self.start_times.follow_clock(now, self._monotonic_ns())
        problems = group_by_cause(view, self.start_times.add_start_times(findings, now), now)
        problems = self.start_times.backdate(problems, partial(self._find_first_failure, view, now), now)
        problems = with_deployments(view, problems)
        self.start_times.record_problems(problems, now)
        return problems

    def _find_first_failure(self, view: View, now: int, problem: ProblemEntry) -> int | None:
        """Returns None for a problem that is listed as soon as it is known to exist."""
        if problem.key in self._requests.first_failures:
            return now - (self._monotonic_ns() - self._requests.first_failures[problem.key])
        service = view.get(Service, problem.id) if check_of(problem) in OF_OUTAGES else None
        if service is None or not is_down(view, service, now):
            return None
        tasks = view.tasks_of_service(service.id)
        if service.served is None and not any(task.status.ran_at for task in tasks):
            # The time that a first start takes is no outage.
            return min((task.status.timestamp for task in tasks if task.status.state in FAILURES), default=None)
        return find_outage_start(tasks, now)

    def _monotonic_ns(self) -> int:
        return int(self._store.clock.monotonic() * NS)

    def leader_node_id(self) -> str:
        """The leading manager's node; "" without a leader."""
        raft_id = self._leader()
        nodes = self._store.view().all(Node) if raft_id else ()
        return next((node.id for node in nodes if node.manager_status and node.manager_status.raft_id == raft_id), "")

    def _mark_for_recheck(self, batch: Changes) -> None:
        if batch.rescan:
            self._suspects = {service.id for service in self._store.view().all(Service)}
        for change in batch.changes:
            changed = change.new or change.old
            self._suspects.add(changed.service_id if isinstance(changed, Task) else change.id)

    async def _ask_leader(self) -> None:
        if not self._leader():
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(LEADER_S):
                self._store_usages(await self._node_health.usages())
                self.start_times.adopt(await self._node_health.problem_times(), self._store.clock.now_ns())

    async def _refresh_manager_contacts(self) -> None:
        if self._leader() or self._ask_managers is None:
            self._contacts = Contacts()
            return
        self._contacts = await self._ask_managers()
        if (usage := self._own_usage()) is not None:
            self._store_usages({self._contacts.own: usage})

    def _store_usages(self, usages: ops.Usages) -> None:
        now, view = self._store.clock.monotonic(), self._store.view()
        # Without a leader no new reports arrive, so the last ones do not expire.
        self._reports = {
            node_id: (at, without_leader_problems(usage))
            for node_id, (at, usage) in self._reports.items()
            if (node := view.get(Node, node_id)) is not None
            and node.status.state is NodeState.READY
            and (now - at < REPORT_KEPT_S or not self._leader())
        } | {node_id: (now, usage) for node_id, usage in usages.items()}

    def _recent_usages(self, age_max_s: float = math.inf) -> ops.Usages:
        now = self._store.clock.monotonic()
        return {node_id: usage for node_id, (at, usage) in self._reports.items() if now - at < age_max_s}

    def _collect_observations(self) -> Observations:
        leader = self.leader_node_id()
        silent = self._node_health.silent if leader or not self._contacts.own else self._contacts.unreachable
        return Observations(
            leader=leader,
            silent=silent,
            usages=self._recent_usages(),
            since=self.start_times.times,
            split=self._split(),
            http_errors=self._requests.problems,
            turned_away=self._requests.turned_away,
            contacts=self._contacts,
        )


def _load_start_times(path: Path | None) -> dict[str, int]:
    try:
        return decoding.from_json(path.read_bytes(), dict[str, int]) if path is not None else {}
    except FileNotFoundError:
        return {}
    except (OSError, msgspec.DecodeError) as error:
        log.warning("failed to read the start times of problems path=%s reason=%s", path, error)
        return {}


def _save_start_times(path: Path | None, times: dict[str, int]) -> None:
    try:
        if path is not None:
            write_durably(path, msgspec.json.encode(times))
    except OSError as error:  # a full disk is one of the problems
        log.warning("failed to save the start times of problems path=%s reason=%s", path, error)
