"""Rebuilds what the client of an abandoned deployment had in its memory."""

from collections.abc import Callable, Collection
from functools import partial

from msgspec.structs import replace

from api.client.client import Client
from api.errors import Conflict
from api.rules.rollout.excuses import take_baseline
from api.types.progress import ProgressRequest
from api.types.stacks import RevisionView, StackHistory
from api.types.swarm import ServiceSpec
from api.types.swarm_views import ServiceView
from api.types.takeover import Takeover
from base.clock import parse_time
from cli.swarm.common.connection import service_path
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.apply.submit import Submitter, Watch
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.model import StackService, written_sources_by_path
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan.changes import Comparison
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.replacement import Succession
from cli.swarm.deploy.plan.revert import has_same_tasks
from cli.swarm.deploy.plan.specstack import build_stack
from cli.swarm.deploy.progress import job_iteration_of, read_state
from cli.swarm.deploy.swarm import Deployed, services_of
from cli.swarm.deploy.takeover.extent import find_extent


class AbandonedDeployment:
    """One reading of the swarm. The constructor raises Conflict if another deployment has begun."""

    def __init__(self, client: Client, order: Takeover) -> None:
        self._client = client
        self._order = order
        self._history = history_of(client, order.stack)
        if not self._history.revisions or self._history.revisions[-1].number != order.revision:
            raise Conflict(f"another deployment of {order.stack} has begun")
        self.revision = self._history.revisions[-1]
        self._services = call_with_retries(partial(services_of, client, order.stack))
        # The two lists are from different moments.
        self._present = {spec.name: spec for spec in self._history.present if spec.name in self._services}
        self._planned = {spec.name: spec for spec in self.revision.services}
        self._before = {spec.name: spec for spec in order.pending.before}
        self._rolled_back = {name for name, service in self._services.items() if self._is_rolled_back(service)}
        self.extent = find_extent(order.pending, self._planned, self._present, self._rolled_back)

    def _is_rolled_back(self, service: Deployed) -> bool:
        if not service.update_state.startswith("rollback"):
            return False
        update = call_with_retries(partial(read_state, self._client, service.id))[0].rollout
        if update is None or not update.is_automatic_rollback:
            return False
        return parse_time(update.started_at) >= self._order.pending.since

    def history_before(self) -> StackHistory:
        """As the client had read it. Without a lock and revisions, no spec comes from what a client has written."""
        returning = set(self._order.pending.changed) - self.extent.changed_by_others
        specs = [spec for name, spec in self._present.items() if name not in returning]
        specs += [spec for name, spec in self._before.items() if name in returning]
        pending = self._order.pending
        return StackHistory(present=specs, promoted=pending.promoted, before_interruption=pending.before)

    def to_rollout(self, confirm: Callable[[], None], options: Options, names: Collection[str] = ()) -> Rollout:
        """Returns the rollout as far as it has come. It sends nothing, and follows the services with these names."""
        plan = self._rebuild_plan()
        rollout = Rollout(self._client, Submitter(self._client, plan, confirm, options))
        rollout.waiting, rollout.removed = [], set(self.extent.removed)
        rollout.watches = {name: self._watch(name, plan) for name in sorted(names) if name in self._present}
        for name in self.extent.sent & self._present.keys():
            spec, planned = self._services[name].spec, self._planned_or_present(name).mode
            # With the planned count, a restoration sees whether the service was scaled since.
            has_count = planned.replicated is not None and planned.replicated.replicas is not None
            rollout.submitted[name] = replace(spec, mode=planned) if has_count else spec
        return rollout

    def _rebuild_plan(self) -> Plan:
        extent, specs = self.extent, list(self._present.values())
        current = {name: self._services[name] for name in self._present}
        for name in extent.sent | extent.removed:
            if name in self._before:
                current[name] = Deployed(current[name].id if name in current else "", 0, self._before[name])
            else:
                current.pop(name, None)
        stack = replace(
            build_stack(self._order.stack, specs, specs), is_patch=bool(self.revision.origin.changed_values)
        )
        taken_over = {}
        for removed, names in extent.successors.items():
            given_up = set(written_sources_by_path(self._before[removed]).values())
            for name in names:
                taken_over[name] = given_up & set(written_sources_by_path(self._planned[name]).values())
        draft = Plan(
            stack=stack,
            current=current,
            removed_first=sorted(extent.removed),
            taken_over=taken_over,
            changed=frozenset(extent.sent | (extent.unsent & self._planned.keys())),
            replaced=frozenset(filter(self._has_other_tasks, extent.sent)),
        )
        return Comparison(self._client, draft).draft

    def _planned_or_present(self, name: str) -> ServiceSpec:
        return self._planned.get(name) or self._present[name]

    def _has_other_tasks(self, name: str) -> bool:
        old, new = self._before.get(name), self._planned_or_present(name)
        if old is None or not has_same_tasks(old, new):
            return True
        return (
            old.task_template.force_update != new.task_template.force_update or old.endpoint_spec != new.endpoint_spec
        )

    def list_successions(self) -> dict[str, Succession]:
        return {
            removed: Succession("", [StackService(spec=self._planned[name], after=[]) for name in names])
            for removed, names in self.extent.successors.items()
        }

    def list_restored(self) -> set[str]:
        """Returns the services that have their earlier tasks. A restoration adapts the labels, as for new passwords."""
        earlier = self._order.pending.restorable
        return {
            spec.name
            for spec in earlier
            if spec.name in self._present and has_same_tasks(spec, self._present[spec.name])
        }

    def list_repeated(self) -> list[RevisionView]:
        """Returns the deployment before this one, if that is live but broken and this one only checks it again."""
        earlier = [] if self._order.pending.changed else self._history.revisions[-2:-1]
        return [revision for revision in earlier if revision.is_live_but_broken]

    def list_updating(self) -> set[str]:
        return {name for name in self._present if self._services[name].update_state == "updating"}

    def _watch(self, name: str, plan: Plan) -> Watch:
        service, since = self._services[name], self._order.pending.since
        view = call_with_retries(lambda: self._client.get(service_path(service.id), ServiceView))
        report, tasks = call_with_retries(partial(read_state, self._client, service.id))
        sent, is_new = name in self.extent.sent, name not in plan.current
        baseline = take_baseline(report, replaces_tasks=name in plan.replaced, awaits_members=False)
        baseline = replace(baseline, exists=not is_new, missing_slots=self._order.pending.missing_slots.get(name, []))
        is_scaled = not is_new and plan.current[name].spec.mode != service.spec.mode
        is_awaited = not baseline.keeps_tasks or is_scaled
        new_tasks = [task for task in tasks if parse_time(task.created_at) >= since]
        # After a rollback, only the tasks still show the version that has failed.
        is_rolled_back = sent and name in self._rolled_back and bool(new_tasks)
        change = ProgressRequest(
            template=new_tasks[0].spec if is_rolled_back else view.spec["TaskTemplate"],
            iteration=job_iteration_of(view),
            old_tasks=[task.id for task in tasks if task not in new_tasks],
            sent=sent or service.update_state == "updating",
            baseline=baseline if is_awaited else None,
        )
        return Watch(
            id=service.id,
            change=change,
            planned=service.spec,
            sent=sent,
            has_listened=name in self._order.pending.listening,
            is_awaited=is_awaited,
        )
