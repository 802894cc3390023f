"""`shoal status [SERVICE]`: the state of service labels, which the docker CLI hides."""

import argparse
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final

from api.client.client import Client
from api.client.responses import decode
from api.errors import ShoalError
from api.rules.wording.commits import describe_mixtures, format_commits
from api.types.httpproxy import WAIT_S, CertificateReport, NamedRouteReport, RouteReport
from api.types.overview import FAULT, Problem, ProblemEntry, flatten_problems
from api.types.servicestatus import HomeReport, ServiceReport, WaitReport
from api.types.site import SiteReport
from cli import output
from cli.output import format_time, make_printable
from cli.parser import SERVICE, STACK, Parser
from cli.swarm.common import project
from cli.swarm.common.connection import connect
from cli.swarm.common.services import services_of_stack
from cli.swarm.site.backup import describe_last_backup, warn_about

NOTE_MAX: Final = 90
"""Characters of a reason in the table; the details of a service have all of it."""
_MOVABLE: Final = ("NOTE", "URL", "NEXT RUN", "CANARY", "HOME NODES", "SCALING", "ROLLOUT", "COMMIT")
_LEAVES: Final = {"drain": "drain", "constraint": "constraint", "rebalance": "rebalancing", "node-down": "node down"}


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "status",
        "Show rollouts, canaries, schedules, home nodes, autoscaling and waiting tasks.",
        ["", "shop", "shop_web --json"],
    )
    parser.add_argument(
        "name",
        nargs="?",
        metavar=f"{STACK}|{SERVICE}",
        help="a stack for a table of its services, or a service for its details (default on a terminal: the stack "
        "of this directory's Compose file; otherwise, and with --json, all services)",
    )
    parser.add_argument(
        "-a", "--all", action="store_true", help="all services and all problems, also in a project's directory"
    )
    parser.add_argument("--json", action="store_true", help="print JSON, with one object per service")
    parser.add_target()
    args = parser.parse(words)
    with connect(args, changes=False) as client:
        name = _chosen_name(client, args)
        stack = {service.id for service in services_of_stack(client, name)} if name is not None else set()
        if not args.json:  # first, because the next request fails for a stack whose deployment has left no service
            _print_problems(_read_problems(client), name, stack)
        content = client.request("GET", "/swarm/status", service=None if stack else name)
        if not args.json and (stack or name is None):
            _note_protection(client)
    reports = decode(content, list[ServiceReport])
    if stack:
        if args.name is None and len(reports) > len(stack):
            output.note(f"this is the stack {name}. shoal status --all also shows the other services")
        reports = [report for report in reports if report.id in stack]
    if args.json:
        return output.as_json(reports if stack else content)
    if stack or name is None:
        output.warn(*describe_mixtures(reports).values())
    return format_table(reports) if stack or name is None else format_details(reports[0])


def _chosen_name(client: Client, args: argparse.Namespace) -> str | None:
    """None for all services."""
    if args.name is not None:
        return project.full_name(client, args.name)
    # A script or a monitor expects all services, in whichever directory it runs. It would miss a note about the rest.
    if args.all or args.json or not sys.stdout.isatty():
        return None
    return project.current_deployed_stack(client) or None


def _read_problems(client: Client) -> list[Problem]:
    try:
        return client.get("/swarm/troubles", list[Problem])
    except ShoalError:  # the rest of the status matters most during an outage
        return []


def _print_problems(problems: Sequence[Problem], name: str | None, stack: Collection[str]) -> None:
    """The table has room for one short reason, and no row for a node or a deployment. `name`: None for all services.
    `stack`: the IDs of its services, if it is a stack."""
    others = 0
    # A consequence is listed with its cause, and once more as an entry of its own.
    for problem in (problem for problem in problems if not problem.cause):
        check, _, subject = problem.key.partition("/")
        is_own = check.startswith("deployment") and subject == name
        if name is None or is_own or any(entry.id in stack for entry in flatten_problems([problem])):
            report = output.report_fault if problem.severity == FAULT else output.warn
            first, *rest = describe_problem(problem)
            report(first)
            for line in rest:
                output.note(line)
        elif problem.severity == FAULT:
            others += 1
    if others and stack:
        faults = "1 other fault" if others == 1 else f"{others} other faults"
        output.warn(f"the swarm has {faults}: see shoal status --all")


def describe_problem(problem: Problem) -> list[str]:
    """As in an alert: the effects stand below their cause, whose hint is the one to follow."""
    if not problem.consequences:
        return [_format_entry(problem) + (f". Hint: {problem.hint}" if problem.hint else "")]
    effects = [f"  - {_format_entry(entry)}" for entry in problem.consequences]
    return [_format_entry(problem), *effects, *([f"  Hint: {problem.hint}"] if problem.hint else [])]


def _format_entry(problem: ProblemEntry) -> str:
    return f"{problem.what}: {problem.why}" if problem.why else problem.what


def _note_protection(client: Client) -> None:
    """On standard error, because programs read the table."""
    try:
        report = client.get("/swarm/site", SiteReport)
    except ShoalError:  # the rest of the status matters most during an outage
        return
    if last := describe_last_backup(report, time.time_ns()):
        output.note(last)
    warn_about(report)


# --- all services -----------------------------------------------------------------------------------------------------


def format_table(reports: Sequence[ServiceReport]) -> str:
    """A row for each service. Columns that no service uses are left out."""
    if not reports:
        return "the swarm has no services"
    columns = [[title, *(make_printable(cell(report)) for report in reports)] for title, cell in COLUMNS]
    columns = [column for column in columns if any(column[1:])]
    return output.format_narrow_table(list(zip(*columns, strict=True)), _MOVABLE)


def _canary_cell(report: ServiceReport) -> str:
    canary = report.canary
    if canary is None:
        return ""
    return f"{canary.running_tasks}/{canary.count}, not promoted" if canary.waiting else "none waits"


def _homes_cell(report: ServiceReport) -> str:
    homes = report.volumes.homes if report.volumes is not None and report.volumes.policy else []
    nodes = Counter(home.node for home in homes)
    return ",".join(nodes) if len(nodes) <= 3 else f"{len(nodes)} nodes"


def _url_cell(report: ServiceReport) -> str:
    first, *others = report.http.urls if report.http is not None else [""]
    return f"{first} (+{len(others)})" if others else first


def _note_cell(report: ServiceReport) -> str:
    # There is room for one reason. Data that was left behind comes first: the crashes that caused the move hide it.
    reasons = [problem.what for problem in report.problems if problem.key.startswith("volume-left/")]
    if report.volumes is not None and report.volumes.policy in ("stay", "move"):  # no other node takes such a task
        down = [home.node for home in report.volumes.homes if home.node_state == "down" and not home.scaled_away]
        reasons += [f"its data is on {node}, which is down" for node in down]
    for entry in report.leaving:
        says_cause = entry.cause == "node-down"
        reasons.append(entry.reason if says_cause else f"{_LEAVES.get(entry.cause, entry.cause)}: {entry.reason}")
    reasons += [entry.reason for entry in report.waiting]
    reasons += [problem.what for problem in report.problems]
    text = reasons[0] if reasons else ""
    return text if len(text) <= NOTE_MAX else text[: NOTE_MAX - 3] + "..."


def _tasks_cell(report: ServiceReport) -> str:
    if report.stopped_at:
        return "stopping" if report.running_tasks else "stopped"
    if report.completed_tasks and not report.running_tasks:
        return f"{report.completed_tasks}/{max(report.desired_tasks, report.completed_tasks)} completed"
    return f"{report.running_tasks}/{report.desired_tasks}"


COLUMNS: Final[Sequence[tuple[str, Callable[[ServiceReport], str]]]] = (
    ("NAME", lambda report: report.name),
    ("MODE", lambda report: report.mode),
    ("TASKS", _tasks_cell),
    ("COMMIT", lambda report: format_commits(report.commits)),
    ("ROLLOUT", lambda report: report.rollout.state if report.rollout else ""),
    ("CANARY", _canary_cell),
    ("NEXT RUN", lambda report: format_time(report.schedule.next_run) or "none" if report.schedule else ""),
    ("HOME NODES", _homes_cell),
    ("SCALING", lambda report: f"{report.scaling.min}-{report.scaling.max}" if report.scaling else ""),
    ("URL", _url_cell),
    ("NOTE", _note_cell),
)


# --- one service ------------------------------------------------------------------------------------------------------


def format_details(report: ServiceReport) -> str:
    width = max(len(title) for title, _ in SECTIONS) + 2
    return "\n".join(
        (f"{title}:" if position == 0 else "").ljust(width) + make_printable(line)
        for title, lines in SECTIONS
        for position, line in enumerate(lines(report))
    )


def _format_service(report: ServiceReport) -> Iterator[str]:
    yield f"{report.name} ({report.mode}), {report.running_tasks} of {report.desired_tasks} tasks running"
    if report.stopped_at:
        yield f"stopped since {format_time(report.stopped_at)}; shoal start {report.name} resumes it"


def _format_rollout(report: ServiceReport) -> Iterator[str]:
    if (rollout := report.rollout) is not None:
        yield f"{rollout.state}, started {format_time(rollout.started_at)}; up-to-date tasks: {rollout.updated_tasks}"
        yield rollout.message
        if rollout.last_failure:
            yield f"last failure: {rollout.last_failure}"


def _format_canary(report: ServiceReport) -> Iterator[str]:
    if (canary := report.canary) is None:
        return
    if not canary.waiting:
        yield f"none waits; the next update of {canary.image} stops after {canary.count} of the tasks"
        return
    yield f"{canary.image} is waiting for promotion; {canary.running_tasks} of {canary.count} canary tasks running"
    yield f"promoted: {canary.promoted_image}"
    yield f"next: shoal promote {report.name}, or docker service rollback {report.name}"


def _format_schedule(report: ServiceReport) -> Iterator[str]:
    if (schedule := report.schedule) is None:
        return
    yield schedule.times + (f" ({schedule.zone}), overlap: {schedule.overlap}" if schedule.zone else "")
    yield (
        f"the swarm starts no runs: {schedule.note}" if schedule.note else f"next run: {format_time(schedule.next_run)}"
    )
    if (run := schedule.last_run) is not None:
        how = " by the schedule" if run.scheduled_at else ""
        end = f"finished {format_time(run.finished_at)}" if run.finished_at else "not finished"
        tasks = f"{run.completed_tasks} completed, {run.failed_tasks} failed"
        yield f"last run: started{how} {format_time(run.started_at)}, {end}; {tasks}"
    if schedule.queued:
        yield f"queued: {format_time(schedule.queued)}"
    if schedule.last_skipped:
        yield f"last skipped: {format_time(schedule.last_skipped)}"


def _format_scaling(report: ServiceReport) -> Iterator[str]:
    if (scaling := report.scaling) is None:
        return
    targets = ", ".join(f"{name} {percent}%" for name, percent in scaling.targets.items())
    paused = "; paused during an update or a stop, and at 0 replicas" if scaling.paused else ""
    yield f"{scaling.min} to {scaling.max} tasks at {targets}{paused}"
    if scaling.last_change:
        yield f"last change: {format_time(scaling.last_change)}, {scaling.last_reason}"


def route_lines(route: RouteReport | None) -> Iterator[str]:
    if route is not None:
        yield _format_route(route)
        yield from (f"route {named.name}: {_format_route(named)}" for named in route.named_routes)
        for certificate in route.certificates:
            yield (
                f"certificate of {certificate.host} ({certificate.tls or route.tls}): "
                f"{_format_certificate(certificate)}"
            )
        yield f"{route.requests} requests, {route.errors} with status 5xx"
        if route.unavailable:
            effect = f"wait up to {WAIT_S} s for a task" if route.holds_requests else "get a 503"
            yield f"requests {effect}: {route.unavailable}"


def _format_route(route: RouteReport | NamedRouteReport) -> str:
    return f"{', '.join(route.urls)} -> port {route.port}" + (f" ({', '.join(route.options)})" if route.options else "")


def _format_certificate(certificate: CertificateReport) -> str:
    states = {"valid": "valid until ", "expired": "expired ", "missing": "none yet"}
    parts = [states.get(certificate.state, "") + format_time(certificate.not_after)]
    if certificate.error:
        parts.append(certificate.error)
    if next_time := certificate.retry_at or certificate.renews_at:
        parts.append(f"{'next attempt' if certificate.retry_at else 'renewal'} {format_time(next_time)}")
    return "; ".join(parts)


def _format_homes(report: ServiceReport) -> Iterator[str]:
    if (volumes := report.volumes) is not None:
        yield f"shoal.volumes={volumes.policy}" if volumes.policy else "not enforced without the label shoal.volumes"
        yield from map(_format_home, volumes.homes)


def _format_home(home: HomeReport) -> str:
    notes = []
    if home.node_state not in ("", "ready"):
        notes.append(home.node_state)
    if home.scaled_away:
        notes.append("scaled away")
    return f"slot {home.slot}: {home.node}" + (f" ({', '.join(notes)})" if notes else "")


def _format_task(task: WaitReport) -> str:
    return " on ".join(filter(None, (f"slot {task.slot}" if task.slot or not task.node else "task", task.node)))


def _format_waiting(report: ServiceReport) -> Iterator[str]:
    for task in report.waiting:
        yield f"{_format_task(task)}, since {format_time(task.since)}: {task.reason}" + (
            f". Hint: {task.hint}" if task.hint else ""
        )


def _format_leaving(report: ServiceReport) -> Iterator[str]:
    for task in report.leaving:
        deadline = f"; stops by {format_time(task.deadline)}" if task.deadline else ""
        yield f"{_format_task(task)} ({_LEAVES.get(task.cause, task.cause)}): {task.reason}{deadline}"


def _format_problems(report: ServiceReport) -> Iterator[str]:
    for problem in report.problems:
        yield problem.what + (f". Hint: {problem.hint}" if problem.hint else "")


SECTIONS: Final[Sequence[tuple[str, Callable[[ServiceReport], Iterator[str]]]]] = (
    ("Service", _format_service),
    ("Commit", lambda report: (format_commits([commit]) for commit in report.commits)),
    ("Rollout", _format_rollout),
    ("Canary", _format_canary),
    ("Schedule", _format_schedule),
    ("Scaling", _format_scaling),
    ("HTTP", lambda report: route_lines(report.http)),
    ("Home nodes", _format_homes),
    ("Waiting", _format_waiting),
    ("Leaving", _format_leaving),
    ("Problems", _format_problems),
)
"""A section without lines is left out."""
