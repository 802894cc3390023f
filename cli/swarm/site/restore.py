"""`shoal site restore` and `shoal site take-over`."""

import argparse
import time
from collections.abc import Iterator, Sequence
from typing import Final

from api.client.client import Client
from api.errors import Conflict, InvalidArgument
from api.types.servicestatus import ServiceReport
from api.types.site import DECLARED_DISPOSABLE, NO_BACKUP, PRESENT, RESTORE, DataPlan, SiteRestoreBody, SiteRestoreView
from api.types.swarm_views import ServiceView, TaskView
from cli import output
from cli.consent import DRY_RUN, conclude, confirm
from cli.progress import show_elapsed_time
from cli.swarm.common import firewalls
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.times import format_age
from cli.swarm.site.backup import report_of
from cli.swarm.site.files import content_of

POLL_S: Final = 0.3
STEADY_S: Final = 5.0
"""The same tasks must run for this long, as in an update."""
_DECLARE: Final = (
    "declare this swarm to be the site. If the other swarm runs, it stops its schedules and backups within 5 minutes, "
    "but keeps serving"
)
_TAKEN_OVER: Final = (
    "this swarm is now the site: it makes backups, sends alerts, renews certificates and runs schedules"
)
_REHEARSAL: Final = (
    "this swarm is a rehearsal: it writes to no repository, sends no alerts, orders no certificates and runs no "
    "schedules until you run shoal site take-over. Until then, or until you deploy them here, its services have no "
    "outbound traffic, and can write only to restored data"
)


def restore(client: Client, args: argparse.Namespace) -> str:
    if not (args.rehearsal or args.take_over or args.dry_run):
        raise InvalidArgument("pass --take-over if the old swarm is gone, or --rehearsal if it may still run")
    body = SiteRestoreBody(
        repository=args.repository,
        credentials=content_of(args.credentials, "--credentials"),
        key=content_of(args.key_file, "--key-file"),
        snapshot=args.snapshot,
        nodes=_parse_node_pairs(args.node),
        allow_empty_volumes=args.allow_empty_volumes,
        takes_over=args.take_over,
        dry_run=True,
    )
    with show_elapsed_time("reading the repository"), client.timeout(None):
        plan = client.post("/swarm/site/restore", SiteRestoreView, body)
    if not confirm(list(_plan_lines(plan, args, time.time_ns())), args):
        return DRY_RUN
    body.snapshot = plan.snapshot.id  # the one that the user has confirmed, even if there is a newer one by now
    body.dry_run = False
    try:
        with show_elapsed_time("restoring the state, the builds and the volumes"), client.timeout(None):
            result = client.post("/swarm/site/restore", SiteRestoreView, body)
        for row in result.data:
            if row.snapshot and row.state == PRESENT:
                output.print_line(f"restored {row.name} on {row.node}")
        if args.take_over:
            with client.timeout(None):
                client.request("POST", "/swarm/site/take-over")
        is_rehearsal = report_of(client).rehearsal
        names = [name for name in result.starting if not (is_rehearsal and name in result.suspended)]
        with show_elapsed_time("starting the services"):
            failures = result.blocked | _await_services(client, names, args.timeout)
    except KeyboardInterrupt:
        output.warn("interrupted: run the same command again to finish the restore")
        raise
    output.print_message(_REHEARSAL if is_rehearsal else _TAKEN_OVER)
    for line in firewalls.describe(firewalls.read(client)):  # the backup has no rules of the old hosts' firewalls
        output.print_message(line)
    if failures:
        lines = [f"{name}: {reason}" for name, reason in sorted(failures.items())]
        raise Conflict("\n  ".join(["these services do not run. Remove the causes, and repeat the command:", *lines]))
    restored = f"the site is restored from snapshot {result.snapshot.id}"
    services = call_with_retries(lambda: client.get("/services", list[ServiceView]))
    if stopped := sorted(service.spec["Name"] for service in services if service.stopped_at):
        return f"{restored}. These services are stopped, as they were: {', '.join(stopped)}. shoal start resumes them"
    return f"{restored}, and its services run"


def take_over(client: Client, args: argparse.Namespace) -> str:
    report = report_of(client)
    replaces_other = report.rehearsal or report.replaced_by
    if replaces_other:
        steps = [_DECLARE, "write backups to the site's repositories, send alerts, and order certificates"]
        if report.rehearsal:
            steps.append("restart the services that are still isolated, to give them outbound traffic")
        if report.replaced_by:
            steps.append(f"keep this swarm's data, without what swarm {report.replaced_by} has written")
        confirm(steps, args)
    if args.dry_run:
        return DRY_RUN
    with client.timeout(None):
        client.request("POST", "/swarm/site/take-over", force=int(args.force))
    if not replaces_other:
        return _TAKEN_OVER
    return conclude(_TAKEN_OVER, "To return to the other swarm, run site take-over for that one")


def _parse_node_pairs(pairs: Sequence[str]) -> dict[str, str]:
    nodes = {}
    for pair in pairs:
        old, _, new = pair.partition("=")
        if not old or not new or old in nodes:
            raise InvalidArgument(f"invalid --node {pair!r}: use OLD=NEW, once for each old node")
        nodes[old] = new
    return nodes


def _plan_lines(plan: SiteRestoreView, args: argparse.Namespace, now: int) -> Iterator[str]:
    snapshot = plan.snapshot
    taken = f"{format_age(snapshot.time, now)} old ({output.format_time(snapshot.time)})"
    yield f"restore the state from snapshot {snapshot.id}, {taken}"
    yield f"services: {', '.join(plan.services) or 'none'}"
    yield f"builds from the same snapshot: {plan.builds}. Other images come from their registries"
    for node in plan.nodes:
        yield f"retire node {node.old}: {node.new} takes its place and its labels"
    for row in plan.data:
        yield _data_line(row, now, allow_empty=args.allow_empty_volumes)
    yield from (f"note: {note}" for note in plan.notes)
    yield from (f"{name} will not start: {reason}" for name, reason in sorted(plan.blocked.items()))
    if args.take_over:
        yield _DECLARE
    elif args.rehearsal:
        yield from (f"{name} will not start: {reason}" for name, reason in sorted(plan.suspended.items()))
        for row in plan.data:
            if row.state == PRESENT and row.name.startswith("/"):
                yield f"note: {row.name} is read-only for this copy, unless this restore has filled it"
        yield "keep this swarm a rehearsal"


def _data_line(row: DataPlan, now: int, *, allow_empty: bool) -> str:
    kind = "directory" if row.name.startswith("/") else "volume"
    name = f"{kind} {row.name} of {', '.join(row.services)}"
    if row.state == RESTORE:
        return f"restore {name} on {row.node} from snapshot {row.snapshot}, {format_age(row.time, now)} old"
    if row.state == PRESENT:
        return f"use {name} as it is on {row.node}"
    if row.state == DECLARED_DISPOSABLE or (row.state == NO_BACKUP and allow_empty):
        return f"start without the files of {name} on {row.node}"
    return f"cannot restore {name}: {row.message or 'it has no backup'}"


def _await_services(client: Client, names: Sequence[str], timeout_s: float) -> dict[str, str]:
    """By name, why a service does not run. One that keeps failing is not awaited until the time limit."""
    poll, steady_since = Poll(timeout_s, POLL_S), 0.0
    known: set[str] = set()
    while True:
        reports = call_with_retries(lambda: client.get("/swarm/status", list[ServiceReport]))
        awaited = [report for report in reports if report.name in names]
        late = [report for report in awaited if report.running_tasks < report.desired_tasks or _keeps_failing(report)]
        # A database without a health check may start, and then exit because of the restored data.
        running = _running_tasks(client, {report.id for report in awaited if not _keeps_failing(report)})
        if running != known:
            known, steady_since = running, poll.elapsed_s
        is_steady = poll.elapsed_s - steady_since >= STEADY_S
        if (is_steady and all(map(_keeps_failing, late))) or poll.expired:
            return {report.name: _explain_service(report) for report in late}
        poll.pause()


def _running_tasks(client: Client, service_ids: set[str]) -> set[str]:
    tasks = call_with_retries(lambda: client.get("/tasks", list[TaskView], filters={"desired-state": ["running"]}))
    return {task.id for task in tasks if task.service_id in service_ids and task.status.state == "running"}


def _keeps_failing(report: ServiceReport) -> bool:
    return any(problem.key.startswith("crash-loop/") for problem in report.problems)


def _explain_service(report: ServiceReport) -> str:
    reasons = [f"{problem.what}: {problem.why}" for problem in report.problems if problem.key.startswith("crash-loop/")]
    reasons += [task.reason for task in report.waiting]
    reason = reasons[0] if reasons else "its tasks have not started"
    return f"{reason}. See shoal status {report.name}"
