"""`shoal stop` and `shoal start`. The managers store that a service is stopped, and these commands keep the order."""

import argparse
import contextlib
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.client.client import Client
from api.errors import Cancelled, Conflict, InvalidArgument, NotFound, Unavailable
from api.rules.rollout.templates import is_same_template
from api.rules.stacks import confirmedplan
from api.types.labels import STACK_LABEL
from api.types.progress import Phase, Progress, ProgressRequest
from api.types.servicestatus import ServiceReport
from api.types.site import SiteReport, StopBackup
from api.types.stacks import ONE_OFF_LABEL, TIMEOUT_S
from api.types.swarm_views import ServiceView
from cli import consent, output
from cli.parser import SERVICE, STACK, Parser
from cli.progress import Progress as Display
from cli.progress import show_elapsed_time
from cli.swarm.common import project
from cli.swarm.common.connection import connect, service_path
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.services import services_named, tasks_of
from cli.swarm.deploy.apply.handover import ACTIVE, nodes_that_report
from cli.swarm.deploy.lock import hold_lock
from cli.swarm.deploy.progress import is_rolled_back, job_iteration_of, read_progress
from cli.swarm.stacks.order import group_for_start, map_dependencies
from cli.swarm.stacks.waiting import Change, monitor_s_of, wait_for_changes
lazy from cli.swarm.deploy import command as deploy

_WANTED: Final = ("ready", "running")
_PAUSED: Final = ("paused", "rollback_paused")


class _Selection(NamedTuple):
    names: list[str]
    """The stacks and services that the user has named."""
    chosen: dict[str, ServiceView]
    others: dict[str, ServiceView]
    dependencies: dict[str, set[str]]

    @property
    def groups(self) -> list[list[str]]:
        return group_for_start(self.dependencies, self.chosen)


def stop(words: Sequence[str]) -> str:
    parser = Parser(
        "stop",
        "Stop a stack or services until shoal start, in the reverse order of their dependencies. Scheduled runs and "
        "autoscaling are suspended. Counts, data and history stay. It waits for a last backup of the data.",
        ["", "shop-staging --yes", "web worker"],
    )
    consent.add_flags(parser)
    args = _parse(parser, words)
    with connect(args, changes=not args.dry_run) as client:
        return _stop_and_back_up(client, args)


def _stop_and_back_up(client: Client, args: argparse.Namespace) -> str:
    with _select(client, args, dry_run=args.dry_run) as selection:
        names = " ".join(selection.names)
        running = sorted(name for name, service in selection.chosen.items() if not service.stopped_at)
        if (confirmed := os.environ.get(confirmedplan.VARIABLE)) is not None:
            confirmedplan.require(confirmed, running, names)
        if running:
            reports = client.get("/swarm/status", list[ServiceReport])
            if not consent.confirm(_describe_stop(selection, {report.name: report for report in reports}), args):
                return consent.DRY_RUN
        elif args.dry_run:
            return f"{names}: already stopped"
        with _explain_interruption(f"shoal stop {names} stops the rest, and shoal start {names} undoes it"):
            _stop_all(client, selection, args.timeout)
    lines = [f"stopped {', '.join(selection.chosen)}"]
    if marker := os.environ.get(confirmedplan.BEGUN_VARIABLE):
        Path(marker).touch()
    # Without the locks, so that another command can start the services meanwhile.
    with _explain_interruption(f"the services stay stopped, and their backup goes on. shoal stop {names} waits for it"):
        lines += _await_backups(client, selection, args.timeout)
    return consent.conclude("\n".join(lines), f"To resume, run shoal start {names}")


def start(words: Sequence[str]) -> str:
    parser = Parser(
        "start",
        "Start a stopped stack or stopped services, in the order of their dependencies, and wait for them.",
        ["", "shop-staging", "db"],
    )
    args = _parse(parser, words)
    with connect(args, changes=True) as client, _select(client, args, dry_run=False) as selection:
        return _start_selection(client, selection, args.timeout)


def start_with_file(words: Sequence[str]) -> str:
    """For the web UI: gives a stopped stack a Compose file and starts it, so that its former version does not run
    first. `words`: those of `shoal deploy`. It succeeds only if the stack runs."""

    def start_stack(client: Client, stack: str, timeout_s: int) -> str:
        return _start_selection(client, _read_selection(client, [stack]), timeout_s)

    return deploy.main(words, start_stack)


def _start_selection(client: Client, selection: _Selection, timeout_s: int) -> str:
    for name in selection.chosen:
        for other in sorted(selection.dependencies[name] & selection.others.keys()):
            if selection.others[other].stopped_at:
                output.warn(f"{name} depends on {other}, which stays stopped")
    with _explain_interruption(f"shoal start {' '.join(selection.names)} starts the rest"):
        _start_all(client, selection, timeout_s)
    if started := [name for name, service in selection.chosen.items() if service.stopped_at]:
        return f"started {', '.join(started)}"
    return f"{' '.join(selection.names)} was not stopped, and is running"


def _parse(parser: Parser, words: Sequence[str]) -> argparse.Namespace:
    parser.add_argument(
        "names", nargs="*", metavar=f"{STACK}|{SERVICE}", help="default: the stack of this directory's Compose file"
    )
    parser.add_argument(
        "--timeout", type=int, default=TIMEOUT_S, metavar="SECONDS", help=f"for each wait (default {TIMEOUT_S})"
    )
    parser.add_target()
    return parser.parse(words)


@contextlib.contextmanager
def _select(client: Client, args: argparse.Namespace, *, dry_run: bool) -> Iterator[_Selection]:
    """Holds the locks of the services' stacks. A deployment would take the stop for a failure of its version."""
    names = [project.full_name(client, name) for name in args.names or [None]]
    stacks = {_labels_of(service).get(STACK_LABEL, "") for service in _find_services(client, names)} - {""}
    with contextlib.ExitStack() as locks:
        for stack in sorted(stacks):
            locks.enter_context(hold_lock(client, stack, timeout_s=args.timeout, dry_run=dry_run))
        # Again, because the command that had a lock may have added a service.
        yield _read_selection(client, names)


def _read_selection(client: Client, names: list[str]) -> _Selection:
    ids = {service.id for service in _find_services(client, names)}
    everything = call_with_retries(lambda: client.get("/services", list[ServiceView]))
    everything.sort(key=lambda service: service.spec["Name"])
    chosen = {service.spec["Name"]: service for service in everything if service.id in ids}
    if not chosen:
        raise NotFound(f"{', '.join(names)} has no services but those of shoal run")
    others = {service.spec["Name"]: service for service in everything if service.id not in ids}
    return _Selection(names, chosen, others, map_dependencies(everything))


def _find_services(client: Client, names: Sequence[str]) -> list[ServiceView]:
    """A command of `shoal run` is no part of its stack, and must not run a second time at the start."""
    services = [service for name in names for service in call_with_retries(partial(services_named, client, name))]
    return [service for service in services if ONE_OFF_LABEL not in _labels_of(service)]


def _labels_of(service: ServiceView) -> dict[str, str]:
    return service.spec.get("Labels") or {}


@contextlib.contextmanager
def _explain_interruption(advice: str) -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt:
        raise Cancelled(f"interrupted: {advice}") from None


# --- stop -------------------------------------------------------------------------------------------------------------


def _describe_stop(selection: _Selection, reports: Mapping[str, ServiceReport]) -> Iterator[str]:
    for group in reversed(selection.groups):
        for name in group:
            if name in reports and not reports[name].stopped_at:
                yield f"stop {name}: {', '.join(_list_effects(reports[name]))}"
    stacks = {_labels_of(service).get(STACK_LABEL) for service in selection.chosen.values()} - {None}
    for name, service in selection.others.items():
        needed = sorted(selection.dependencies[name] & selection.chosen.keys())
        is_one_off = ONE_OFF_LABEL in _labels_of(service) and _labels_of(service).get(STACK_LABEL) in stacks
        if is_one_off and name in reports and reports[name].running_tasks:
            yield f"leave {name} running, which is a command of shoal run"
        elif needed and not service.stopped_at:
            yield f"leave {name} running, although it depends on {', '.join(needed)}"


def _list_effects(report: ServiceReport) -> Iterator[str]:
    count = report.running_tasks
    yield f"{count} running {'task ends' if count == 1 else 'tasks end'}" if count else "no task is running"
    if report.schedule is not None:
        yield "its schedule is suspended"
    if report.http is not None:
        yield from (f"{url} responds with 503" for url in report.http.urls)
    if report.rollout is not None and report.rollout.state in _PAUSED:
        yield "and since its update is paused, all tasks get the spec that has failed when they start again"


def _stop_all(client: Client, selection: _Selection, timeout_s: int) -> None:
    """A service that is slow to end does not keep the others running. Raises Conflict for it afterwards."""
    late, width = [], max(map(len, selection.chosen))
    with Display(sys.stdout) as display:
        for group in reversed(selection.groups):
            changes = {}
            for name in group:
                service_id = selection.chosen[name].id
                call_with_retries(partial(client.request, "POST", f"{service_path(service_id)}/stop"))
                changes[name] = Change(partial(_read_stop, client, service_id))
            outcome = wait_for_changes(changes, Poll(timeout_s), display, width)
            late += [*outcome.failed, *outcome.late]
    if late:
        raise Conflict(
            "\n".join(["the services stay stopped, but not all their tasks are known to have ended:", *late])
        )


def _await_backups(client: Client, selection: _Selection, timeout_s: int) -> list[str]:
    """Returns a line for each snapshot. Raises Unavailable, because the user may give the hosts up next."""

    def read() -> list[StopBackup]:
        report = call_with_retries(lambda: client.get("/swarm/site", SiteReport))
        if report.stop_backups is None:
            output.note("data with backups now gets one more. Keep its hosts running until shoal volume ls shows that")
        return [backup for backup in report.stop_backups or () if selection.chosen.keys() & backup.stopped]

    backups, poll = read(), Poll(timeout_s)
    # By service, because another member of a replicated service may take the backup over.
    expected = {name for backup in backups for name in selection.chosen.keys() & backup.stopped}
    if any(backup.pending for backup in backups):
        with show_elapsed_time("backing up the data"):
            while any(backup.pending for backup in backups) and not poll.expired:
                poll.pause()
                backups = read()
    cancelled = expected.difference(*(backup.stopped for backup in backups))
    reasons = dict.fromkeys(cancelled, "another command has cancelled it")
    for backup in backups:
        if backup.pending or backup.error:
            reasons[backup.slot] = backup.error or f"it has not ended after {timeout_s} s, and goes on"
    if reasons:
        lines = [f"{slot}: {output.make_printable(reason)}" for slot, reason in sorted(reasons.items())]
        hint = "Keep their hosts until shoal volume ls shows a snapshot. shoal volume backup SERVICE tries again"
        raise Unavailable("\n".join(["the services were stopped, but their last writes have no backup:", *lines, hint]))
    return [f"made snapshot {backup.snapshot} of {backup.slot}" for backup in backups if backup.snapshot]


def _read_stop(client: Client, service_id: str) -> Progress:
    if not client.get(service_path(service_id), ServiceView).stopped_at:
        return Progress(phase=Phase.FAILED, text="another command has started it since")
    tasks = tasks_of(client, service_id)
    active = [task for task in tasks if task.status.state in ACTIVE]
    reporting = nodes_that_report(client) if active else set()
    # A task without a node can still get one, until the leader has given it up.
    is_pending = any(task.status.state in ("new", "pending") and task.desired_state in _WANTED for task in tasks)
    if is_pending or any(task.node_id in reporting for task in active):
        return Progress(phase=Phase.WORKING, text="stopping")
    if active:
        return Progress(phase=Phase.FAILED, text="a task on a node that is down may run until that node returns")
    return Progress(phase=Phase.DONE, text="stopped")


# --- start ------------------------------------------------------------------------------------------------------------


def _start_all(client: Client, selection: _Selection, timeout_s: int) -> None:
    """A service that fails does not keep those after it stopped: the fault of a cache would become that of the site.
    Raises InvalidArgument for it afterwards."""
    changes: dict[str, Change] = {}
    width = max(map(len, selection.chosen))
    with Display(sys.stdout) as display:
        for group in selection.groups:
            started = {name: _start_service(client, selection.chosen[name]) for name in group}
            changes |= started
            # The next group does not wait for the monitoring period, so all groups pay for it once, below.
            ready = {name: Change(partial(_read_readiness, change)) for name, change in started.items()}
            is_late = bool(wait_for_changes(ready, Poll(timeout_s), display, width).late)
            timeout_s = 0 if is_late else timeout_s
        outcome = wait_for_changes(changes, Poll(timeout_s), display, width)
    if reasons := [*outcome.failed, *outcome.late]:
        raise InvalidArgument("\n".join(["no service is stopped any more, but these do not run:", *reasons]))


def _start_service(client: Client, service: ServiceView) -> Change:
    tasks = call_with_retries(partial(tasks_of, client, service.id))
    # Earlier failures do not count, except for a slot's last task: if it gets no successor, there is none to wait for.
    newest = {task.slot or task.node_id: task for task in tasks}.values()
    old_tasks = {task.id for task in tasks} - {task.id for task in newest if task.status.state == "failed"}
    request = ProgressRequest(
        template=service.spec["TaskTemplate"], old_tasks=sorted(old_tasks), iteration=job_iteration_of(service)
    )
    call_with_retries(partial(client.request, "POST", f"{service_path(service.id)}/start"))
    return Change(partial(_read_start, client, service.id, request), monitor_s_of(service.spec))


def _read_start(client: Client, service_id: str, request: ProgressRequest) -> Progress:
    progress = read_progress(client, service_id, request)
    view = client.get(service_path(service_id), ServiceView)
    if view.stopped_at:
        return Progress(phase=Phase.FAILED, text="another command has stopped it since")
    if is_rolled_back(view) and not is_same_template(view.spec["TaskTemplate"], request.template):
        text = "the version that was deployed during the stop has failed, and is rolled back"
        return Progress(phase=Phase.FAILED, text=text, task=progress.task)
    return progress


def _read_readiness(change: Change) -> Progress:
    """The tasks of a new version run before its update has completed."""
    progress = change.read()
    return replace(progress, phase=Phase.DONE) if progress.phase is Phase.READY else progress
