"""A manager's list of problems: what the rules find, with start times and grouped by cause.

Each manager judges its own copy of the store, so one without a quorum still has a list. Start times are not in the Raft
log: followers copy the leader's, and each manager keeps them in a file.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from api.types.objects import Node, NodeState, Service
from api.types.overview import Problem, ProblemEntry, with_consequence_entries
from api.types.usage import NodeUsage
from base import decoding
from base.atomicfile import write_durably
from base.clock import NS
from manager import operations as ops
from manager.leadership import without_leader_problems
from manager.orchestrator.restart import FAILURES
from manager.problems.causes import group_by_cause, merge_by_key
from manager.problems.deployments import with_deployments
from manager.problems.findings import Findings
from manager.problems.leaderless import Contacts
from manager.problems.nodehealth import NodeHealth
from manager.problems.outages import is_down
from manager.problems.requests import FailingRequests
from manager.problems.rules import Observations, Split, check_service, find_observed_problems, find_stored_problems
from manager.problems.starttimes import StartTimes
from manager.spec.checks import check_of
from manager.spec.underlay import underlay_address_of
from manager.startup.serving import find_outage_start
from manager.store.store import Store
from manager.store.tables import TABLES
from manager.store.view import View
from manager.throttle import Throttle

log = logging.getLogger(__name__)

PROBLEM_TIMES: Final = "problems.json"
LOOK_S: Final = 2.0
REPORTS_S: Final = 3.0
RESTS_MAX_S: Final = 4.0
"""Of one look. With `starttimes.GAP_NS` between two looks, grace periods would begin again each time."""
LEADER_S: Final = 2.0
"""How long to wait for the leader's facts. Without a quorum, the list is needed most."""
REPORT_KEPT_S: Final = 45.0
"""A ready node's last report counts for this long, because a new leader has none yet."""
SERVICES_AT_ONCE: Final = 20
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
        self.latest: list[Problem] = []
        """The result of the last look. Alerts, the timeline and the overview read it, and judge nothing themselves."""
        self._of_service_rules: set[str] = set()
        """The keys in `latest` that `check_service` has found."""
        self._by_object: dict[str, list[Problem]] = {}
        """The entries of `latest`, by the ID of their service or node."""
        self._looked = asyncio.Event()

    async def run(self) -> None:
        """Keep the list, the reports and the start times up to date until cancelled."""
        saved = await asyncio.to_thread(_load_start_times, self._path)
        self.start_times.adopt(saved, self._store.clock.now_ns())
        # Apart, because the wait for a silent manager must not delay the list.
        async with asyncio.TaskGroup() as group:
            group.create_task(self._gather_reports(saved), name="reports")
            await self._judge_changes()

    async def _gather_reports(self, saved: dict[str, int]) -> None:
        """`saved`: the start times in the file."""
        while True:
            await asyncio.sleep(REPORTS_S)
            await self._ask_leader()
            await self._refresh_manager_contacts()
            self._requests.read(self._store.view(), self._recent_usages(REPORT_KEPT_S), self._monotonic_ns())
            if (times := dict(self.start_times.times)) != saved:
                saved = times
                await asyncio.to_thread(_save_start_times, self._path, saved)

    async def _judge_changes(self) -> None:
        findings, throttle, loop = Findings(), Throttle(), asyncio.get_running_loop()
        async with self._store.watch(TABLES) as watch:
            while True:
                await asyncio.sleep(LOOK_S)
                batch = await watch.next(0)
                rests_until = loop.time() + RESTS_MAX_S
                with throttle.work():
                    findings.note_changes(self._store.view(), batch.changes, is_complete=not batch.rescan)
                    due = findings.list_due(self._store.view(), self._store.clock.now_ns())
                for start in range(0, len(due), SERVICES_AT_ONCE):
                    with throttle.work():
                        for service_id in due[start : start + SERVICES_AT_ONCE]:
                            findings.judge(self._store.view(), service_id, self._store.clock.now_ns())
                    await _rest(throttle, rests_until)
                with throttle.work():
                    view = self._store.view()
                    self._finish_list(view, findings.list_of_swarm(view), findings.list_of_services())
                self._looked.set()
                self._looked = asyncio.Event()
                await _rest(throttle, rests_until)

    async def wait_for_look(self) -> None:
        """Until the loop has made its next list."""
        await self._looked.wait()

    def complete(self, service_id: str, found: Sequence[Problem]) -> list[Problem]:
        """Returns a service's problems without judging any other service.

        Args:
            found: what `check_service` finds now. The list adds start times, causes, and the problems of other rules.
        """
        # One that the list does not have yet has just begun.
        problems = dict(merge_by_key(StartTimes().add_start_times(found, self._store.clock.now_ns())))
        for listed in self._by_object.get(service_id, ()):
            if (fresh := problems.get(listed.key)) is not None:
                problems[listed.key] = replace(listed, what=fresh.what, why=fresh.why)
            elif listed.key not in self._of_service_rules:
                problems[listed.key] = listed
        return list(problems.values())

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
        view, now = self._store.view(), self._store.clock.now_ns()
        of_services = [problem for service in view.all(Service) for problem in check_service(view, service, now)]
        self._finish_list(view, find_stored_problems(view), of_services)
        return self.latest

    def _finish_list(self, view: View, stored: Sequence[Problem], of_services: Sequence[Problem]) -> None:
        now = self._store.clock.now_ns()
        found = [*find_observed_problems(view, self._collect_observations(), now), *stored, *of_services]
        self.start_times.follow_clock(now, self._monotonic_ns())
        problems = group_by_cause(view, self.start_times.add_start_times(found, now), now)
        problems = self.start_times.backdate(problems, partial(self._find_first_failure, view, now), now)
        self.latest = with_deployments(view, problems, self._find_silent_nodes(view))
        self.start_times.record_problems(self.latest, now)
        self._of_service_rules = {problem.key for problem in of_services}
        self._by_object = {}
        for problem in with_consequence_entries(self.latest):
            self._by_object.setdefault(problem.id, []).append(replace(problem, consequences=[]))

    def _find_silent_nodes(self, view: View) -> set[str]:
        """Raft and the probes between nodes notice a dead host before its heartbeats are overdue."""
        addresses = {address for usage in self._recent_usages().values() for address in usage.unreachable}
        return {node.id for node in view.all(Node) if underlay_address_of(node) in addresses} | self._node_health.silent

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


async def _rest(throttle: Throttle, until: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout_at(until):
            await throttle.rest()
    await asyncio.sleep(0)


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
