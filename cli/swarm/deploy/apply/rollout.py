"""Makes the changes of a plan, each service once its dependencies are ready, and reads how far the services are."""

import contextlib
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from api.client.client import Client
from api.errors import NotFound
from api.rules.rollout.state import Seen
from api.rules.rollout.templates import is_same_template
from api.types.progress import Phase
from api.types.swarm_views import ServiceView
from cli.swarm.common.failover import has_other_managers
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.apply.handover import removed_writer, unfinished_giver, wait_for_givers, wait_for_removed_writers
from cli.swarm.deploy.apply.prepare import prepare, release_ports
from cli.swarm.deploy.apply.submit import State, Submitter, Watch
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.progress import is_rolled_back, job_iteration_of, read_progress

SILENCE_S: Final = 15.0
"""A host that is off closes no connection. This is longer than a manager waits for a leader, and short enough to renew
the lock through another manager."""


class Rollout:
    """It decides nothing. Its methods raise the managers' errors."""

    def __init__(self, client: Client, submitter: Submitter) -> None:
        self._client, self._submitter = client, submitter
        self._has_other_managers = has_other_managers(client.target)
        self.submitted = submitter.submitted
        self.waiting = list(self.plan.stack.services)
        self.watches: dict[str, Watch] = {}
        self.seen: dict[str, Seen] = {}
        self.writers: dict[str, str] = {}
        """For a waiting service, what must end before it gets its data."""
        self.removed: set[str] = set()
        self._views: dict[str, ServiceView] = {}

    @property
    def plan(self) -> Plan:
        return self._submitter.plan

    @property
    def may_switch_managers(self) -> bool:
        """Only the first manager has the builds of the services that are not sent yet."""
        return self._has_other_managers and all(self._is_unplanned(service.spec.name) for service in self.waiting)

    def begin(self) -> None:
        """Everything but the creation and update of services. Removals come last, just before their successors."""
        prepare(self._client, self._submitter)
        self.remove(self.plan.removed_first)

    def send_ready(self, ready: Collection[str]) -> bool:
        """`ready`: the services whose dependents may start. Returns whether any service was taken up."""
        count = len(self.waiting)
        states: dict[str, State] = {}
        # A giver that waits keeps its tasks, so its dependents can start.
        keeping = {move.giver for move in self.plan.moves if move.giver_waits} - self.plan.replaced
        for service in list(self.waiting):
            name = service.spec.name
            is_due = all(other in ready or other in keeping or self._stays(other) for other in service.after)
            if not is_due or self._awaits_taker(name, ready) or self._awaits_writer(service):
                continue
            if name not in states:
                states = self.read_next_states(self.waiting.index(service))
            self._submit(service, states.pop(name, None))
            if self.watches[name].sent:
                states = {}
        return len(self.waiting) < count

    def read_next_states(self, start: int = 0) -> dict[str, State]:
        """In one round trip, of the waiting services from `start` to the first one that the plan sends."""
        names = []
        for service in self.waiting[start:]:
            names.append(service.spec.name)
            if not self._is_unplanned(service.spec.name):
                break
        return self._submitter.read_states([name for name in names if name in self.plan.current])

    def send_all(self, timeout_s: float) -> None:
        """For `--detach`. It waits only for earlier writers of data, and the label `shoal.after` orders the starts."""
        for service in list(self.waiting):
            unsent = {other.spec.name for other in self.waiting}
            if unsent.isdisjoint(service.after) and not self._awaits_writer(service):
                self._submit(service)
        for service in list(self.waiting):
            name = service.spec.name
            wait_for_givers(self._client, self.plan.stack.name, self.plan.givers.get(name, {}), timeout_s)
            wait_for_removed_writers(self._client, self.plan.taken_over.get(name, ()), timeout_s)
            self._submit(service)

    def _submit(self, service: StackService, state: State | None = None) -> None:
        for move in self.plan.moves:
            if move.taker == service.spec.name and move.ports and move.giver not in self.watches:
                release_ports(self._client, self._submitter, move.giver)
        self.watches[service.spec.name] = self._submitter.submit(service, state)
        self.waiting.remove(service)

    def _awaits_taker(self, name: str, ready: Collection[str]) -> bool:
        """A route stays until its taker can serve it. A port is gone once that has been sent."""
        return any(
            not (move.taker in ready or self._stays(move.taker)) if move.priorities else move.taker not in self.watches
            for move in self.plan.moves
            if move.giver == name and move.giver_waits
        )

    def _stays(self, name: str) -> bool:
        return name in self.watches and not self.watches[name].is_awaited

    def _is_unplanned(self, name: str) -> bool:
        return not self._submitter.is_planned(name)

    def _awaits_writer(self, service: StackService) -> bool:
        name = service.spec.name
        giver = unfinished_giver(self._client, self.plan.stack.name, self.plan.givers.get(name, {}))
        self.writers[name] = giver or removed_writer(self._client, self.plan.taken_over.get(name, ()))
        return bool(self.writers[name])

    def observe(self, names: Sequence[str], is_patient: Callable[[str], bool], *, with_specs: bool = False) -> None:
        """In one round trip. `with_specs`: also reads what `complete` checks."""
        progress_reads, view_reads = {}, {}
        for name in names:
            watch = self.watches[name]
            change = replace(watch.change, is_patient=is_patient(name))
            progress_reads[name] = partial(read_progress, self._client, watch.id, change)
            view_reads[name] = partial(self._client.get, f"/services/{watch.id}", ServiceView)
        expected = [view_reads[name] for name in names if with_specs or self._is_under_way(name)]
        timeout_s = SILENCE_S if self.may_switch_managers else self._client.timeout_s
        with self._client.timeout(timeout_s), self._client.read_ahead([*progress_reads.values(), *expected]):
            for name, read in progress_reads.items():
                watch, progress = self.watches[name], call_with_retries(read)
                self.seen[name] = Seen(progress=progress, is_awaited=watch.is_awaited, has_listened=watch.has_listened)
            for name, read_view in view_reads.items():
                if with_specs or self._is_under_way(name):
                    self._views[name] = view = call_with_retries(read_view)
                    is_superseded = self._is_under_way(name) and _is_superseded(view, self.watches[name])
                    self.seen[name] = replace(self.seen[name], is_superseded=is_superseded)

    def _is_under_way(self, name: str) -> bool:
        phase = self.seen[name].progress.phase if name in self.seen else Phase.WORKING
        return self.watches[name].is_awaited and phase in (Phase.WORKING, Phase.UNSCHEDULABLE)

    def complete(self) -> None:
        """Raises InvalidArgument if a stored spec is not the planned one."""
        for name, view in self._views.items():
            watch = self.watches[name]
            # The restart of a service that was already broken may fail, and the managers then undo it.
            is_failed_restart = not watch.is_awaited and watch.sent and is_rolled_back(view)
            if not is_failed_restart:
                self._submitter.require_planned(view, watch.planned)
        self.remove(self.plan.removed_last)

    def remove(self, names: Collection[str]) -> None:
        if names:
            self._submitter.confirm()
        for name in list(names):
            with contextlib.suppress(NotFound):
                call_with_retries(partial(self._client.request, "DELETE", f"/services/{self.plan.current[name].id}"))
            self.removed.add(name)

    def list_warnings(self) -> list[str]:
        """About the replicas that the deployment has not waited for."""
        excused = {
            name: seen.progress for name, seen in self.seen.items() if seen.progress.excused or not seen.is_awaited
        }
        return [f"{name}: {progress.missing}" for name, progress in excused.items() if progress.missing]

    def list_new_tasks(self) -> set[str]:
        """Returns the IDs of the running tasks that it has started."""
        return {run.partition(".")[0] for seen in self.seen.values() for run in seen.progress.fresh}

    def list_unsent(self) -> list[str]:
        return sorted(self.plan.changed - self.submitted.keys())


def _is_superseded(view: ServiceView, watch: Watch) -> bool:
    has_other_template = not is_same_template(view.spec["TaskTemplate"], watch.change.template)
    return (has_other_template or job_iteration_of(view) != watch.change.iteration) and not is_rolled_back(view)
