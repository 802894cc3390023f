"""Creates and updates the services of a stack, each once its dependencies are ready, and follows their tasks."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from api.client.client import Client, Unreachable
from api.errors import InvalidArgument, NotFound, OutOfSequence, ShoalError, Unavailable
from api.rules import accesscontrol
from api.rules.httplabels import is_on_ingress
from api.rules.rollout.templates import is_same_template
from api.rules.waits import has_code
from api.types import waits
from api.types.progress import Phase, Progress
from api.types.swarm_views import ServiceView
from cli.output import make_printable
from cli.progress import Progress as Display
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.apply.explain import WAY_OUT_S, describe_way_out, explain_task
from cli.swarm.deploy.apply.handover import removed_writer, unfinished_giver, wait_for_givers, wait_for_removed_writers
from cli.swarm.deploy.apply.livecheck import LiveCheck
from cli.swarm.deploy.apply.progress import describe_task_reason, is_changing_data, read_progress
from cli.swarm.deploy.apply.submit import State, Submitter
from cli.swarm.deploy.apply.verdict import start_period_s
from cli.swarm.deploy.apply.watch import FIRST_START_S, Watch, is_rolled_back, job_iteration_of
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.plan.changes import Changes
from cli.swarm.deploy.swarm import to_deployed

POLL_S: Final = 0.1
POLL_MAX_S: Final = 1.0
BESIDE_OLD_TASK: Final = (
    "an update reserves resources for the new task beside the old one. If they do not fit, set "
    "deploy.update_config.order: stop-first"
)
WITHOUT_MAJORITY: Final = "repair the other members. If the cluster is broken anyway, pass --ignore-majority"
HAS_ENDED: Final = 'exited with 0, and is restarted. If it should run only once, set restart: "no"'
UNSCHEDULABLE_S: Final = 20.0
ROLLBACK_S: Final = 120.0
UNCHANGED_S: Final = 20.0
"""How long to wait for a task of an unchanged service that happens to be starting."""
CONTINUES: Final = ", and continues in the background"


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
        live: LiveCheck | None = None,
    ) -> None:
        """`confirm` is called before each change, and raises an error to prevent it. A restoration has no `live`."""
        self._live = live
        self._client, self._changes, self._display = client, changes, display
        self._confirm = confirm
        self._submitter = Submitter(
            client, changes, confirm, self._describe_skipped, send_logins=send_logins, ignore_majority=ignore_majority
        )
        self._waiting = list(changes.stack.services)
        self._watches: dict[str, Watch] = {}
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
                    self._submitter.submit(service)
                    self._waiting.remove(service)
            while self._waiting:
                givers = self._changes.givers.get(self._waiting[0].spec.name, {})
                wait_for_givers(self._client, self._changes.stack.name, givers, timeout_s)
                wait_for_removed_writers(self._client, self._data_for(self._waiting[0]), timeout_s)
                self._submitter.submit(self._waiting[0])
                del self._waiting[0]
        except Unreachable as error:
            self._waiting = [service for service in self._waiting if service.spec.name not in self._changes.submitted]
            advice = "Updates that have started continue without it. Run the command again through another manager"
            raise Unavailable("\n".join([error.message, advice, *self._describe_skipped()])) from error

    def follow(self, watches: Mapping[str, Watch], timeout_s: float, *, atomic: bool) -> None:
        """As `run`, for services that another client has sent. It sends none."""
        self._timeout_s = timeout_s
        self._waiting = []
        self._watches = dict(watches)
        self._wait_for_services(timeout_s, atomic=atomic)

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
            if failed and not self._services_in_phase(Phase.ROLLING_BACK):
                # The restoration would stop a task in the middle of its migration.
                is_migrating = atomic and not poll.expired and bool(self._find_writing_at_start())
                if not is_migrating:
                    raise self._failure_error(failed, "failed")
            if not active and not self._waiting and self._is_deployed():
                if self._live is not None:
                    self._live.watch_workers(self._watches, self._display)
                return
            if self._live is not None and not self._services_in_phase(Phase.FAILED, Phase.ROLLING_BACK):
                self._live.observe(self._watches, self._display, is_all_sent=not self._waiting)
            if poll.expired and self._roll_back_closed():
                poll = Poll(max(timeout_s, ROLLBACK_S))
            if poll.expired:
                if not failed:
                    for service in self._waiting:  # a writer that has not ended is the better explanation
                        wait_for_removed_writers(self._client, self._data_for(service), 0)
                late = [name for name, watch in self._watches.items() if not watch.finished]
                raise self._failure_error([*failed, *late], f"is not ready after {timeout_s:g} s{CONTINUES}")
            poll.pause(min(max(POLL_S, poll.elapsed_s / 50), POLL_MAX_S))

    def _show_live(self, active: list[Watch]) -> None:
        """Explains the wait after all tasks run."""
        line = ""
        is_live = not self._waiting and len(self._services_in_phase(Phase.READY, Phase.DONE)) == len(self._watches)
        watched = [watch.monitor_s + watch.extra_watch_s for watch in active if watch.progress.fresh]
        if is_live and watched:
            self._watch_s = max(self._watch_s, *watched)
            version = "earlier" if self._changes.stack.is_rollback else "new"
            line = f"the {version} version is live; watching it for about {max(self._watch_s, 1):.0f} s"
        self._display.show(line)

    def _roll_back_closed(self) -> bool:
        """At the time limit. The managers cannot tell a program that never opens its port from a slow one, and its
        update would wait for ever. A task that may be working on its data is left running. Returns whether a rollback
        has begun."""
        has_begun = False
        for name in self._services_in_phase(Phase.WORKING):
            watch = self._watches[name]
            config = watch.planned.update_config
            if config is None or config.failure_action != "rollback" or self._is_writing_at_start(watch):
                continue
            is_closed = any(task.status.port_check or task.status.listens is False for task in watch.progress.starting)
            if is_closed and watch.sent and watch.is_awaited and name in self._changes.current:
                self._confirm()
                call_with_retries(partial(self._roll_back, watch))
                has_begun = True
        return has_begun

    def _find_writing_at_start(self) -> list[str]:
        return [
            name for name in self._services_in_phase(Phase.WORKING) if self._is_writing_at_start(self._watches[name])
        ]

    def _is_writing_at_start(self, watch: Watch) -> bool:
        """Whether a task may be migrating or recovering its data. One that listens on another port than its route
        names has finished its start, unless its data still changes."""
        if not watch.is_starting_on_data:
            return False
        return not watch.listens_elsewhere or is_changing_data(self._client, watch.id)

    def _fetch_service(self, identifier: str) -> ServiceView:
        return self._client.get(f"/services/{identifier}", ServiceView)

    def _roll_back(self, watch: Watch) -> None:
        view = self._fetch_service(watch.id)
        if not is_rolled_back(view) and is_same_template(view.spec["TaskTemplate"], watch.change.template):
            with contextlib.suppress(OutOfSequence):  # the next time limit tries again
                path = f"/services/{watch.id}/update"
                self._client.request("POST", path, view.spec, version=view.version.index, rollback="previous")

    def _is_deployed(self) -> bool:
        """Reads everything back: a service that was ready early may have failed, or been changed, since. Raises
        InvalidArgument if a stored spec is not the planned one."""
        watches = self._watches.values()
        observe = partial(self._observe_all, list(self._watches))
        view_reads = [partial(self._fetch_service, watch.id) for watch in watches]
        with self._client.read_ahead([observe, *view_reads]):
            observe()
            if not all(watch.finished and watch.progress.phase is Phase.DONE for watch in watches):
                return False
            views = [call_with_retries(read) for read in view_reads]
        for watch, view in zip(watches, views, strict=True):
            # The restart of a service that was already broken may fail, and the managers then undo it.
            is_failed_restart = not watch.is_awaited and watch.sent and is_rolled_back(view)
            if not is_failed_restart:
                self._submitter.require_planned(view, watch.planned)
        return True

    def _services_in_phase(self, *phases: Phase) -> list[str]:
        return [name for name, watch in self._watches.items() if watch.progress.phase in phases]

    def _advance(self) -> None:
        self._observe_all([name for name, watch in self._watches.items() if not watch.finished])
        states: dict[str, State] = {}
        # Nothing waits for a service that stays as it is, so several of them share their round trips.
        unobserved: list[str] = []
        for service in list(self._waiting):
            name = service.spec.name
            if self._services_in_phase(Phase.FAILED, Phase.ROLLING_BACK):
                break
            unchanged = [other for other, watch in self._watches.items() if not watch.is_awaited]
            ready = {*self._services_in_phase(Phase.READY, Phase.DONE), *unchanged}
            if not set(service.after) <= ready or self._awaits_writer(service):
                continue
            if self._submitter.is_planned(name):
                self._observe_all(unobserved)
                states, unobserved = {}, []
            elif name not in states:
                following = (other.spec.name for other in self._waiting[self._waiting.index(service) :])
                states = self._submitter.read_states(list(takewhile(self._is_unplanned, following)))
            try:
                self._watches[name] = watch = self._submitter.submit(service, states.pop(name, None))
            except (InvalidArgument, NotFound):
                with contextlib.suppress(ShoalError):  # the restoration has to know which services are ready
                    self._observe_all(unobserved)
                raise
            self._waiting.remove(service)
            unobserved.append(name)
            if watch.sent or watch.is_awaited:
                self._observe_all(unobserved)
                unobserved = []
            if watch.sent:
                states = {}
        self._observe_all(unobserved)

    def _is_unplanned(self, name: str) -> bool:
        return not self._submitter.is_planned(name)

    def _observe_all(self, names: Sequence[str]) -> None:
        """In one round trip."""
        watches = [self._watches[name] for name in names]
        reads: list[Callable[[], object]] = [partial(self._read_progress, watch) for watch in watches]
        reads += [partial(self._is_superseded, watch) for watch in watches if watch.is_under_way]
        with self._client.read_ahead(reads):
            for name, watch in zip(names, watches, strict=True):
                call_with_retries(partial(self._observe, name, watch))

    def _awaits_writer(self, service: StackService) -> bool:
        writer = self._earlier_writer(service)
        if writer:
            name = service.spec.name
            self._display.show(f"{name:<{self._width}}  waiting for {writer} to end", name, done=False)
        return bool(writer)

    def _read_progress(self, watch: Watch) -> Progress:
        progress = read_progress(
            self._client, watch.id, replace(watch.change, is_patient=self._may_await_database(watch))
        )
        watch.extra_watch_s = max(watch.extra_watch_s, progress.extra_watch_s)
        return progress

    def _may_await_database(self, watch: Watch) -> bool:
        """Whether a new service may be exiting only because another new one has not finished its start."""
        others = [other for other in self._watches.values() if other is not watch and other.is_new_server]
        if not watch.is_new_server or not others:
            return False
        if any(other.progress.starting for other in others):
            return True
        allowed_s = max(FIRST_START_S, start_period_s(watch.planned))
        # Services that both keep exiting must not excuse each other, so only a lasting start counts.
        began_at = max([watch.submitted_at, *(other.since for other in others if other.finished)])
        return time.monotonic() - began_at < allowed_s

    def _observe(self, name: str, watch: Watch) -> None:
        if watch.is_awaited:
            self._observe_awaited(name, watch)
        else:
            self._observe_unchanged(name, watch)
        line = f"{name:<{self._width}}  {watch.progress.text}{'' if watch.sent else ' (unchanged)'}"
        is_slow = any(task.status.err for task in watch.progress.starting)
        if is_slow and watch.is_awaited and watch.progress.phase is Phase.WORKING:
            line += f" (waiting up to {self._timeout_s:g} s)"
        self._display.show(line, name, done=watch.finished and watch.progress.phase is Phase.DONE)
        advice = f"{name:<{self._width}}  {describe_way_out(self._changes.stack.name)}"
        self._display.show(advice if is_slow and self._may_be_abandoned(watch) else "", f"{name} is slow", done=True)
        task = watch.progress.task
        if watch.progress.phase is Phase.ROLLING_BACK and task is not None:  # the rollback may take minutes
            self._display.show(f"{name:<{self._width}}  {describe_task_reason(task)}", f"{name} has failed")
        # Only a report: a server may exit with 0 too, for example until its database accepts connections.
        if watch.restarts_by_default and task is not None and task.status.state == "complete":
            self._display.show(f"warning: {name}: {HAS_ENDED}", f"{name} has ended", done=True)

    def _may_be_abandoned(self, watch: Watch) -> bool:
        """Whether the user has waited for long, and has an earlier version to return to."""
        is_update = self._live is not None and not self._changes.stack.is_rollback and watch.sent and not watch.is_new
        return is_update and watch.is_under_way and time.monotonic() - watch.submitted_at > WAY_OUT_S

    def _observe_unchanged(self, name: str, watch: Watch) -> None:
        progress = self._read_progress(watch)
        if progress.phase is Phase.DONE:
            self._changes.ready.add(name)
            self._changes.steady.add(name)
        is_in_trouble = progress.task is not None and bool(progress.task.status.err)
        is_starting = progress.phase in (Phase.WORKING, Phase.READY) and not is_in_trouble
        allowed_s = min(UNCHANGED_S, self._timeout_s / 2)
        watch.finished = not is_starting or time.monotonic() - watch.submitted_at > allowed_s
        watch.progress = replace(progress, phase=Phase.DONE if watch.finished else Phase.WORKING, task=None, fresh=[])

    def _observe_awaited(self, name: str, watch: Watch) -> None:
        before, progress, now = watch.progress, self._read_progress(watch), time.monotonic()
        stuck = progress.phase is Phase.UNSCHEDULABLE
        if progress.fresh != before.fresh or stuck != (before.phase is Phase.UNSCHEDULABLE):
            watch.since = now
        if _list_started(progress) - _list_started(before):
            watch.started_at = now
        if stuck and now - watch.since > UNSCHEDULABLE_S + watch.extra_watch_s:
            progress = replace(progress, phase=Phase.FAILED, text="failed, no node fits")
        if progress.phase in (Phase.WORKING, Phase.UNSCHEDULABLE) and self._is_superseded(watch):
            progress = Progress(phase=Phase.FAILED, text="failed, another command has changed it")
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

    def _is_superseded(self, watch: Watch) -> bool:
        view = self._fetch_service(watch.id)
        changed = (
            not is_same_template(view.spec["TaskTemplate"], watch.change.template)
            or job_iteration_of(view) != watch.change.iteration
        )
        return changed and not is_rolled_back(view)

    def _failure_error(self, names: list[str], what: str) -> InvalidArgument:
        lines = [f"the deployment of {self._changes.stack.name} {what}"]
        for name in names:
            progress = self._watches[name].progress
            lines.append(f"{name}: {progress.text}")
            if has_code(progress.wait, waits.MEMBERS):
                lines.append(f"  {WITHOUT_MAJORITY}")
            lines += [f"  {line}" for line in self._protection_after_failure(name)]
            lines += [f"  {line}" for line in self._explain_wait_for_health(name)]
            if progress.task is not None:
                lines += [f"  {line}" for line in explain_task(self._client, progress.task)]
                lacks_resources = progress.wait is not None and progress.wait.awaited == waits.RESOURCES
                if lacks_resources and self._runs_beside_old_task(name):
                    lines.append(f"  {BESIDE_OLD_TASK}")
        self._changes.left_starting.update(self._find_writing_at_start())
        for name in sorted(self._changes.left_starting & self._changes.current.keys()):
            lines.append(
                f"{name}: is left running, because it may be changing its data. To stop it and return to the last "
                f"version, run shoal rollback {self._changes.stack.name}"
            )
        return InvalidArgument("\n".join(map(make_printable, [*lines, *self._describe_skipped()])))

    def _explain_wait_for_health(self, name: str) -> list[str]:
        """Under Compose a container gets connections, and its dependents start, before its health check passes."""
        watch = self._watches[name]
        if not any(not task.status.port_check and task.status.listens is not False for task in watch.progress.starting):
            return []
        lines = []
        if is_on_ingress(watch.planned):
            lines.append(
                "it gets no connections until it is healthy, so its health check cannot pass if it needs its published "
                "port or URL"
            )
        if dependents := [service.spec.name for service in self._waiting if name in service.after]:
            lines.append(
                f"{', '.join(dependents)} waits until it is healthy. If its health check needs that service, remove "
                "that depends_on"
            )
        return lines

    def _runs_beside_old_task(self, name: str) -> bool:
        config = self._watches[name].planned.update_config
        return name in self._changes.current and config is not None and config.order == "start-first"

    def _protection_after_failure(self, name: str) -> list[str]:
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


def _list_started(progress: Progress) -> set[str]:
    return {*progress.fresh, *(task.id for task in progress.starting)}
