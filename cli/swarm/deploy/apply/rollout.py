"""Creates and updates the services of a stack, each once its dependencies are ready, and follows their tasks."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from api.client.client import Client, Unreachable
from api.errors import Conflict, Internal, InvalidArgument, NotFound, OutOfSequence, ShoalError, Unavailable
from api.rules import accesscontrol
from api.rules.taskerrors import INSUFFICIENT_RESOURCES, WAITING_FOR_MEMBERS
from api.types.labels import CANARY, SCHEDULE
from api.types.mountsharing import has_writable_data
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest, ServiceReport
from api.types.swarm import MONITOR_NS, ServiceSpec
from api.types.swarm_views import Iteration, ServiceCreated, ServiceView, TaskView
from base.clock import NS
from cli import output
from cli.output import make_printable
from cli.progress import Progress as Display
from cli.swarm.common.logins import auth_header
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import apply_once, call_with_retries
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.apply.excuses import (
    Baseline,
    describe_missing,
    find_excused_slots,
    has_unplaced_replica,
    needs_restart,
    take_baseline,
)
from cli.swarm.deploy.apply.explain import explain_task
from cli.swarm.deploy.apply.handover import removed_writer, unfinished_giver, wait_for_givers, wait_for_removed_writers
from cli.swarm.deploy.apply.progress import (
    Phase,
    Progress,
    describe_task_reason,
    extra_watch_s,
    find_starting,
    is_same_template,
    judge,
)
from cli.swarm.deploy.apply.readback import changes_by_others, describe_deviations, with_changes_since
from cli.swarm.deploy.model import IMAGE_ID, StackService, mounts_of
from cli.swarm.deploy.plan.changes import Changes
from cli.swarm.deploy.plan.replacement import is_periodic_or_job
from cli.swarm.deploy.swarm import Json, services_of, to_deployed

POLL_S: Final = 0.1
POLL_MAX_S: Final = 1.0
BESIDE_OLD_TASK: Final = (
    "an update reserves resources for the new task beside the old one. If they do not fit, set "
    "deploy.update_config.order: stop-first"
)
WITHOUT_MAJORITY: Final = "repair the other members. If the cluster is broken anyway, pass --ignore-majority"
UNSCHEDULABLE_S: Final = 20.0
ROLLBACK_S: Final = 120.0
FIRST_START_S: Final = 60.0
"""A new service may exit for this long after the deployment's other new services have started. Many programs exit until
their database accepts connections, and a database without a health check counts as running before it does."""
UNCHANGED_S: Final = 20.0
"""How long to wait for a task of an unchanged service that happens to be starting."""
TRIES: Final = 5
CONTINUES: Final = ", and continues in the background"


class _Watch(msgspec.Struct):
    """A service that has been submitted."""

    id: str
    template: Json
    iteration: Iteration | None
    old: frozenset[str]
    sent: bool
    monitor_s: float
    planned: ServiceSpec = ServiceSpec()
    """As the managers store it."""
    progress: Progress = Progress(Phase.WORKING, "")
    since: float = 0.0
    """When the phase or the running tasks last changed."""
    finished: bool = False
    baseline: Baseline = Baseline()
    is_awaited: bool = True
    """False for a service that the deployment leaves as it is. It holds nothing back, and cannot fail."""
    completes_update: bool = False
    """An earlier deployment's update was still under way, so its result is that of this deployment."""
    submitted_at: float = 0.0
    starting: list[TaskView] = []
    """Its tasks of the deployed version that have a container, and do not run yet."""
    warning: str = ""
    extra_watch_s: int = 0

    @property
    def is_writing_at_start(self) -> bool:
        """Whether a task may be migrating or recovering its data. One that listens on another port than its route
        names has finished its start."""
        may_be_working = any(not (task.status.port_check and task.status.listens) for task in self.starting)
        return self.is_awaited and may_be_working and has_writable_data(mounts_of(self.planned))


class _Update(msgspec.Struct):
    spec: ServiceSpec
    planned: ServiceSpec
    """`spec` as the managers store it."""
    before: ServiceView
    headers: dict[str, str]
    built: bool
    may_be_stored: bool = False
    """A request has had no clear result."""


class _ChangedSincePlan(InvalidArgument):
    """Its message is the whole report."""


class Rollout:
    def __init__(
        self,
        client: Client,
        changes: Changes,
        display: Display,
        confirm: Callable[[], None],
        *,
        send_logins: bool,
        ignore_majority: bool = False,
    ) -> None:
        """`confirm` is called before each change, and raises an error to prevent it."""
        self._client, self._changes, self._display, self._send_logins = client, changes, display, send_logins
        self._confirm = confirm
        self._ignore_majority = ignore_majority
        self._waiting = list(changes.stack.services)
        self._watches: dict[str, _Watch] = {}
        self._width = max((len(service.spec.name) for service in self._waiting), default=0)
        self._timeout_s = 0.0
        self._watch_s = 0.0

    @property
    def warnings(self) -> list[str]:
        """After the rollout: about the replicas that it has not waited for."""
        return [watch.warning for watch in self._watches.values() if watch.warning]

    def run(self, timeout_s: float, *, detach: bool, atomic: bool = False) -> None:
        """With `detach` it does not wait for new tasks, and only the label `shoal.after` orders their starts. `atomic`:
        a failure will be followed by a restoration. Raises as `_wait_for_services`."""
        self._timeout_s = timeout_s
        try:
            if not detach:
                self._wait_for_services(timeout_s, atomic=atomic)
            for service in list(self._waiting):
                unsent = {other.spec.name for other in self._waiting}
                if unsent.isdisjoint(service.after) and not self._earlier_writer(service):
                    self._submit(service)
                    self._waiting.remove(service)
            while self._waiting:
                givers = self._changes.givers.get(self._waiting[0].spec.name, {})
                wait_for_givers(self._client, self._changes.stack.name, givers, timeout_s)
                wait_for_removed_writers(self._client, self._data_for(self._waiting[0]), timeout_s)
                self._submit(self._waiting[0])
                del self._waiting[0]
        except Unreachable as error:
            advice = "Updates that have started continue without it. Run the command again through another manager"
            raise Unavailable("\n".join([error.message, advice, *self._describe_skipped()])) from None

    def _data_for(self, service: StackService) -> set[str]:
        """A removed service may still write to it. A service without such data waits for no removal."""
        return self._changes.taken_over.get(service.spec.name, set())

    def _earlier_writer(self, service: StackService) -> str:
        """What must end before the service gets its data; empty if nothing."""
        givers = self._changes.givers.get(service.spec.name, {})
        giver = unfinished_giver(self._client, self._changes.stack.name, givers)
        return giver or removed_writer(self._client, self._data_for(service))

    def _wait_for_services(self, timeout_s: float, *, atomic: bool) -> None:
        """Raises InvalidArgument with a report on each service that failed or was not ready in time."""
        poll = Poll(timeout_s)
        while True:
            self._advance()
            active = [watch for watch in self._watches.values() if not watch.finished]
            poll.extend(max((watch.extra_watch_s for watch in active), default=0))
            self._show_live(active)
            failed = self._services_in_phase(Phase.FAILED)
            # The restoration would stop a task in the middle of its migration.
            is_migrating = atomic and not poll.expired and bool(self._find_writing_at_start())
            if failed and not self._services_in_phase(Phase.ROLLING_BACK) and not is_migrating:
                raise self._failure_error(failed, "failed")
            if not active and not self._waiting and self._is_deployed():
                return
            if poll.expired and self._roll_back_closed():
                poll = Poll(max(timeout_s, ROLLBACK_S))
            if poll.expired:
                if not failed:
                    for service in self._waiting:  # a writer that has not ended is the better explanation
                        wait_for_removed_writers(self._client, self._data_for(service), 0)
                late = [name for name, watch in self._watches.items() if not watch.finished]
                raise self._failure_error([*failed, *late], f"is not ready after {timeout_s:g} s{CONTINUES}")
            poll.pause(min(max(POLL_S, poll.elapsed_s / 50), POLL_MAX_S))

    def _show_live(self, active: list[_Watch]) -> None:
        """Explains the wait after all tasks run."""
        line = ""
        is_live = not self._waiting and len(self._services_in_phase(Phase.READY, Phase.DONE)) == len(self._watches)
        watched = [watch.monitor_s + watch.extra_watch_s for watch in active if watch.progress.fresh]
        if is_live and watched:
            self._watch_s = max(self._watch_s, *watched)
            line = f"the new version is live; watching it for about {max(self._watch_s, 1):.0f} s"
        self._display.show(line)

    def _roll_back_closed(self) -> bool:
        """At the time limit. The managers cannot tell a program that never opens its port from a slow one, and its
        update would wait for ever. A task that may be working on its data is left running. Returns whether a rollback
        has begun."""
        has_begun = False
        for name in self._services_in_phase(Phase.WORKING):
            watch = self._watches[name]
            config = watch.planned.update_config
            if config is None or config.failure_action != "rollback" or watch.is_writing_at_start:
                continue
            is_closed = any(task.status.port_check or task.status.listens is False for task in watch.starting)
            if is_closed and watch.sent and watch.is_awaited and name in self._changes.current:
                self._confirm()
                call_with_retries(partial(self._roll_back, watch))
                has_begun = True
        return has_begun

    def _find_writing_at_start(self) -> list[str]:
        return [name for name in self._services_in_phase(Phase.WORKING) if self._watches[name].is_writing_at_start]

    def _roll_back(self, watch: _Watch) -> None:
        view = self._fetch_service(watch.id)
        if not _is_rolled_back(view) and is_same_template(view.spec["TaskTemplate"], watch.template):
            with contextlib.suppress(OutOfSequence):  # the next time limit tries again
                path = f"/services/{watch.id}/update"
                self._client.request("POST", path, view.spec, version=view.version.index, rollback="previous")

    def _is_deployed(self) -> bool:
        """Reads everything back: a service that was ready early may have failed, or been changed, since. Raises
        InvalidArgument if a stored spec is not the planned one."""
        for name, watch in self._watches.items():
            call_with_retries(partial(self._observe, name, watch))
        if not all(watch.finished and watch.progress.phase is Phase.DONE for watch in self._watches.values()):
            return False
        for watch in self._watches.values():
            view = call_with_retries(partial(self._fetch_service, watch.id))
            # The restart of a service that was already broken may fail, and the managers then undo it.
            is_failed_restart = not watch.is_awaited and watch.sent and _is_rolled_back(view)
            if not is_failed_restart and self._find_deviations(view, watch.planned):
                raise self._overwritten_error(view, watch.planned)
        return True

    def _services_in_phase(self, *phases: Phase) -> list[str]:
        return [name for name, watch in self._watches.items() if watch.progress.phase in phases]

    def _advance(self) -> None:
        for name, watch in self._watches.items():
            if not watch.finished:
                call_with_retries(partial(self._observe, name, watch))
        for service in list(self._waiting):
            if self._services_in_phase(Phase.FAILED, Phase.ROLLING_BACK):
                return
            unchanged = [name for name, watch in self._watches.items() if not watch.is_awaited]
            ready = {*self._services_in_phase(Phase.READY, Phase.DONE), *unchanged}
            if set(service.after) <= ready and not self._awaits_writer(service):
                self._watches[service.spec.name] = watch = self._submit(service)
                self._waiting.remove(service)
                call_with_retries(partial(self._observe, service.spec.name, watch))

    def _awaits_writer(self, service: StackService) -> bool:
        writer = self._earlier_writer(service)
        if writer:
            name = service.spec.name
            self._display.show(f"{name:<{self._width}}  waiting for {writer} to end", name, done=False)
        return bool(writer)

    def _submit(self, service: StackService) -> _Watch:
        spec = self._changes.spec(service)
        headers = auth_header(spec.task_template.container_spec.image) if self._send_logins else {}
        current = self._changes.current.get(spec.name)
        old: frozenset[str] = frozenset()
        sent = is_awaited = True
        baseline = Baseline()
        if current is None:
            identifier = apply_once(
                partial(self._create, spec, headers, built=service.build), partial(self._find, spec.name)
            )
            planned = call_with_retries(partial(self._as_stored, identifier, spec, built=service.build))
            self._changes.submitted[spec.name] = planned
        else:
            identifier, planned = current.id, current.spec
            report, tasks = call_with_retries(partial(self._read, identifier))
            old = frozenset(task.id for task in tasks)
            before = call_with_retries(partial(self._fetch_service, identifier))
            awaits_members = self._ignore_majority or not self._changes.changed
            baseline = take_baseline(
                report, replaces_tasks=spec.name in self._changes.replaced, awaits_members=awaits_members
            )
            if baseline.keeps_tasks:
                stuck = needs_restart(report, tasks, changes_others=bool(self._changes.changed))
            else:
                stuck = _is_stuck(before, report, tasks)
            # A deployment that changes nothing is run in order to complete an earlier one, or to restart a service.
            is_retry = not self._changes.changed and (stuck or has_unplaced_replica(report, tasks))
            is_awaited = not baseline.keeps_tasks or spec.mode != current.spec.mode or is_retry
            if is_retry or (stuck and is_awaited):
                baseline = Baseline(exists=True)
            if stuck and not spec.mode.is_job:
                task = spec.task_template
                spec = replace(spec, task_template=replace(task, force_update=task.force_update + 1))
            sent = spec.name in self._changes.changed or stuck or (bool(headers) and not spec.mode.is_job)
            if sent:
                planned = call_with_retries(partial(self._as_stored, identifier, spec, built=service.build))
                self._update(_Update(spec, planned, before, headers, service.build))
        view = call_with_retries(partial(self._fetch_service, identifier))
        if service.build and sent:
            _check_build(view)
        # A rollback that changes only labels or the count must not promote a canary that was waiting before it.
        has_new_template = current is None or not is_same_template(
            view.spec["TaskTemplate"], before.spec["TaskTemplate"]
        )
        if not self._changes.stack.is_from_file and CANARY in spec.labels and has_new_template:
            with contextlib.suppress(Conflict):  # no canary waits
                call_with_retries(partial(self._client.request, "POST", f"/services/{identifier}/promote"))
        monitor = (spec.update_config and spec.update_config.monitor) or MONITOR_NS
        if self._find_deviations(view, planned) and not _is_rolled_back(view):
            raise self._overwritten_error(view, planned)
        watch = _Watch(identifier, view.spec["TaskTemplate"], _job_iteration_of(view), old, sent, monitor / NS, planned)
        watch.completes_update = current is not None and current.update_state == "updating"
        return replace(watch, baseline=baseline, is_awaited=is_awaited, submitted_at=time.monotonic())

    def _as_stored(self, identifier: str, spec: ServiceSpec, *, built: bool) -> ServiceSpec:
        """The spec in the form in which the managers store it. Raises InvalidArgument if they would refuse it."""
        body = msgspec.to_builtins(spec)
        change = PlannedChange(verb="update", kind="services", ref=identifier, body=body, local_image=built)
        (result,) = self._client.post("/swarm/plan", list[PlannedResult], PlanRequest(changes=[change]))
        if result.after is not None:
            return result.after
        raise InvalidArgument(f"cannot update service {spec.name}: {result.error}")

    def _find_deviations(self, view: ServiceView, planned: ServiceSpec) -> list[str]:
        current = self._changes.current.get(planned.name)
        return describe_deviations(to_deployed(view).spec, planned, current.spec if current is not None else None)

    def _overwritten_error(self, view: ServiceView, planned: ServiceSpec) -> InvalidArgument:
        lines = [
            f"the deployment of {self._changes.stack.name} failed",
            f"{planned.name}: failed, another command has changed it. Deploy again",
            *self._find_deviations(view, planned),
        ]
        return InvalidArgument("\n".join(map(make_printable, [*lines, *self._describe_skipped()])))

    def _fetch_service(self, identifier: str) -> ServiceView:
        return self._client.get(f"/services/{identifier}", ServiceView)

    def _create(self, spec: ServiceSpec, headers: dict[str, str], *, built: bool) -> str:
        self._confirm()
        return self._client.post("/services/create", ServiceCreated, spec, headers, localImage=built).id

    def _find(self, name: str) -> str | None:
        deployed = services_of(self._client, self._changes.stack.name).get(name)
        return deployed.id if deployed is not None else None

    def _update(self, update: _Update) -> None:
        """Sends it until it is stored. A response can be lost, and the swarm's loops and other commands also write to
        a service, and so change its version."""
        for tries in itertools.count(1):
            try:
                call_with_retries(partial(self._send, update))
                return
            except (NotFound, Unavailable, _ChangedSincePlan):
                raise
            except ShoalError as error:
                if tries == TRIES or not isinstance(error, OutOfSequence):
                    raise InvalidArgument(f"cannot update service {update.spec.name}: {error.message}") from None

    def _send(self, update: _Update) -> None:
        """Everything is decided from one read, whose version the request names."""
        view = self._fetch_service(update.before.id)
        if update.may_be_stored and self._is_stored(update, view):
            return
        name, stored = update.spec.name, to_deployed(view)
        planned_from = self._changes.current[name]
        # The update replaces the whole spec, so it would undo changes that the plan has not shown.
        if changes := changes_by_others(stored, planned_from, self._changes.submitted.get(name)):
            raise self._changed_since_plan(name, changes)
        spec = with_changes_since(update.spec, planned_from.spec, stored.spec)
        self._confirm()
        self._changes.submitted[name] = update.planned
        path, version = f"/services/{view.id}/update", view.version.index
        try:
            self._client.request("POST", path, spec, update.headers, version=version, localImage=update.built)
        except (Unavailable, Internal):
            update.may_be_stored = True
            raise
        except ShoalError:
            if not update.may_be_stored:
                del self._changes.submitted[name]
            raise

    def _changed_since_plan(self, name: str, changes: list[str]) -> _ChangedSincePlan:
        stack = self._changes.stack
        advice = "Deploy again to replace this change. To keep it, first add it to the Compose file"
        if stack.is_rollback:
            advice = "Roll back again to replace this change. To keep it, add it to the Compose file and deploy again"
        if stack.is_patch:
            advice = "Run the command again"
        lines = [
            f"the deployment of {stack.name} failed",
            f"{name}: failed, another command has changed it since the plan",
            *changes,
            advice,
        ]
        return _ChangedSincePlan("\n".join(map(make_printable, [*lines, *self._describe_skipped()])))

    def _is_stored(self, update: _Update, view: ServiceView) -> bool:
        """A second update would run a job again, and replace the spec that a rollback returns to."""
        before, planned = update.before, update.planned
        if _is_rolled_back(view) and not _is_rolled_back(before):
            return True
        if self._find_deviations(view, planned):
            return False
        if planned.mode.is_job and SCHEDULE not in planned.labels:
            return _job_iteration_of(view) != _job_iteration_of(before)
        # The count may be all that the update changes. A login, which no spec shows, is sent again.
        was, now = self._changes.current[planned.name].spec.mode, to_deployed(view).spec.mode
        is_counted = now != was or now == planned.mode
        return is_counted and to_deployed(view).spec != to_deployed(before).spec

    def _read(self, identifier: str) -> tuple[ServiceReport, list[TaskView]]:
        (report,) = self._client.get("/swarm/status", list[ServiceReport], service=identifier)
        return report, tasks_of(self._client, identifier)

    def _judge_service(self, name: str, watch: _Watch) -> Progress:
        report, all_tasks = self._read(watch.id)
        tasks = _tasks_of_iteration(all_tasks, watch.iteration)
        excused = find_excused_slots(watch.baseline, report, tasks) if watch.is_awaited else {}
        watch.warning = describe_missing(name, report, excused) if excused or not watch.is_awaited else ""
        watch.extra_watch_s = max(watch.extra_watch_s, extra_watch_s(report))
        watch.starting = find_starting(tasks, watch.template)
        is_patient = self._may_await_database(watch)
        sent = watch.sent or watch.completes_update
        return judge(report, tasks, watch.template, watch.old, sent=sent, excused=excused, is_patient=is_patient)

    def _may_await_database(self, watch: _Watch) -> bool:
        """Whether a new service may be exiting only because another new one has not finished its start."""
        others = [other for other in self._watches.values() if other is not watch and _is_new_server(other)]
        if not _is_new_server(watch) or not others:
            return False
        if any(other.starting for other in others):
            return True
        check = watch.planned.task_template.container_spec.healthcheck
        allowed_s = max(FIRST_START_S, check.start_period / NS if check is not None else 0)
        # Services that both keep exiting must not excuse each other, so only a lasting start counts.
        began_at = max([watch.submitted_at, *(other.since for other in others if other.finished)])
        return time.monotonic() - began_at < allowed_s

    def _observe(self, name: str, watch: _Watch) -> None:
        if watch.is_awaited:
            self._observe_awaited(name, watch)
        else:
            self._observe_unchanged(name, watch)
        line = f"{name:<{self._width}}  {watch.progress.text}{'' if watch.sent else ' (unchanged)'}"
        is_slow = any(task.status.err for task in watch.starting)
        if is_slow and watch.is_awaited and watch.progress.phase is Phase.WORKING:
            line += f" (waiting up to {self._timeout_s:g} s)"
        self._display.show(line, name, done=watch.finished and watch.progress.phase is Phase.DONE)

    def _observe_unchanged(self, name: str, watch: _Watch) -> None:
        progress = self._judge_service(name, watch)
        if progress.phase is Phase.DONE:
            self._changes.ready.add(name)
            self._changes.steady.add(name)
        is_in_trouble = progress.task is not None and bool(progress.task.status.err)
        is_starting = progress.phase in (Phase.WORKING, Phase.READY) and not is_in_trouble
        allowed_s = min(UNCHANGED_S, self._timeout_s / 2)
        watch.finished = not is_starting or time.monotonic() - watch.submitted_at > allowed_s
        watch.progress = Progress(Phase.DONE if watch.finished else Phase.WORKING, progress.text)

    def _observe_awaited(self, name: str, watch: _Watch) -> None:
        before, progress, now = watch.progress, self._judge_service(name, watch), time.monotonic()
        stuck = progress.phase is Phase.UNSCHEDULABLE
        if progress.fresh != before.fresh or stuck != (before.phase is Phase.UNSCHEDULABLE):
            watch.since = now
        if stuck and now - watch.since > UNSCHEDULABLE_S + watch.extra_watch_s:
            progress = replace(progress, phase=Phase.FAILED, text="failed, no node fits")
        if progress.phase in (Phase.WORKING, Phase.UNSCHEDULABLE) and self._is_superseded(watch):
            progress = Progress(Phase.FAILED, "failed, another command has changed it")
        watch.progress = progress
        monitored = not progress.fresh or now - watch.since >= watch.monitor_s
        watch.finished = progress.phase is Phase.FAILED or (progress.phase is Phase.DONE and monitored)
        if progress.phase is Phase.DONE:
            self._changes.ready.add(name)
        else:
            self._changes.ready.discard(name)
        if progress.fresh:
            self._changes.serving.add(name)
        else:
            self._changes.serving.discard(name)
        if progress.phase is Phase.DONE and watch.finished:
            self._changes.steady.add(name)
        else:
            self._changes.steady.discard(name)

    def _is_superseded(self, watch: _Watch) -> bool:
        view = self._fetch_service(watch.id)
        changed = (
            not is_same_template(view.spec["TaskTemplate"], watch.template)
            or _job_iteration_of(view) != watch.iteration
        )
        return changed and not _is_rolled_back(view)

    def _failure_error(self, names: list[str], what: str) -> InvalidArgument:
        lines = [f"the deployment of {self._changes.stack.name} {what}"]
        for name in names:
            progress = self._watches[name].progress
            lines.append(f"{name}: {progress.text}")
            if WAITING_FOR_MEMBERS in progress.text:
                lines.append(f"  {WITHOUT_MAJORITY}")
            lines += [f"  {line}" for line in self._protection_after_failure(name)]
            if progress.task is not None:
                lines += [f"  {line}" for line in explain_task(self._client, progress.task)]
                if INSUFFICIENT_RESOURCES in describe_task_reason(progress.task) and self._runs_beside_old_task(name):
                    lines.append(f"  {BESIDE_OLD_TASK}")
        self._changes.left_starting.update(self._find_writing_at_start())
        for name in sorted(self._changes.left_starting & self._changes.current.keys()):
            lines.append(
                f"{name}: is left running, because it may be changing its data. To stop it and return to the last "
                f"version, run {output.program} rollback {self._changes.stack.name}"
            )
        return InvalidArgument("\n".join(map(make_printable, [*lines, *self._describe_skipped()])))

    def _runs_beside_old_task(self, name: str) -> bool:
        config = self._watches[name].planned.update_config
        return name in self._changes.current and config is not None and config.order == "start-first"

    def _protection_after_failure(self, name: str) -> list[str]:
        """Managers of earlier releases roll passwords and protections back too."""
        watch, before = self._watches[name], self._changes.current.get(name)
        if before is None or next(accesscontrol.find_losses(watch.planned.labels, before.spec.labels), None) is None:
            return []
        try:
            stored = to_deployed(self._fetch_service(watch.id)).spec
        except ShoalError:
            return []
        if next(accesscontrol.find_losses(watch.planned.labels, stored.labels), None) is None:
            return ["its routes keep the new passwords and protection"]
        return accesscontrol.describe_rollback_losses(watch.planned, stored)

    def _describe_skipped(self) -> list[str]:
        names = [service.spec.name for service in self._waiting if service.spec.name in self._changes.changed]
        return [f"not deployed: {', '.join(names)}"] if names else []


def _is_stuck(view: ServiceView, report: ServiceReport, tasks: list[TaskView]) -> bool:
    """Whether the swarm has given up on the service, so that deploying the same spec should try again."""
    paused = to_deployed(view).update_state in ("paused", "rollback_paused")
    phase = judge(
        report, _tasks_of_iteration(tasks, _job_iteration_of(view)), view.spec["TaskTemplate"], (), sent=False
    ).phase
    return phase is Phase.FAILED or (paused and phase is not Phase.DONE)


def _tasks_of_iteration(tasks: list[TaskView], iteration: Iteration | None) -> list[TaskView]:
    return [task for task in tasks if (task.job_iteration or None) == iteration]


def _is_new_server(watch: _Watch) -> bool:
    return not watch.baseline.exists and not is_periodic_or_job(watch.planned)


def _is_rolled_back(view: ServiceView) -> bool:
    return to_deployed(view).update_state.startswith("rollback")


def _job_iteration_of(view: ServiceView) -> Iteration | None:
    return view.job_status.job_iteration if view.job_status else None


def _check_build(view: ServiceView) -> None:
    """Reads back which build the manager has pinned."""
    planned = view.spec["TaskTemplate"]["ContainerSpec"].get("Labels", {}).get(IMAGE_ID)
    if planned and view.pinned_image and (pinned := view.pinned_image.id) != planned:
        raise InvalidArgument(
            f"{view.spec['Name']} got the image {pinned} instead of {planned}, because another build has taken its "
            "name. Deploy again"
        )
