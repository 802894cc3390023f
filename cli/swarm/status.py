"""`shoald status [SERVICE]` and `shoald promote SERVICE`: the state of service labels, which the docker CLI hides."""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Final
from urllib.parse import quote

import msgspec

from api.client.apiclient import request, socket_of
from api.errors import InvalidArgument
from api.types.httpproxy import CertificateReport, RouteReport
from api.types.servicestatus import HomeReport, ServiceReport, WaitReport
from api.wire.hosts import DEFAULT_HOST

NOTE_MAX: Final = 100
"""Characters of a reason in the table; the details of a service have all of it."""
_LEAVES: Final = {"drain": "drain", "constraint": "constraint", "rebalance": "rebalancing", "node-down": "node down"}


def main(words: Sequence[str]) -> str:
    """Returns the text for the user. Raises as `apiclient.request`."""
    parser = argparse.ArgumentParser(
        prog="shoald status",
        description="Show rollouts, canaries, schedules, home nodes, autoscaling and waiting tasks. Run it on a "
        "manager.",
    )
    parser.add_argument("service", nargs="?", help="name or ID; without it, a table of all services")
    parser.add_argument("--json", action="store_true", help="print JSON, with one object per service")
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of a manager's daemon")
    given = parser.parse_args(list(words))
    query = "" if given.service is None else f"?service={_quoted(given.service)}"
    content = request(socket_of(given.host), "GET", f"/swarm/status{query}")
    if given.json:
        return msgspec.json.format(content, indent=2).decode().rstrip()
    reports = msgspec.json.decode(content, type=list[ServiceReport])
    return table(reports) if given.service is None else details(reports[0])


def promote(words: Sequence[str]) -> str:
    """Returns the text for the user. Raises as `apiclient.request`."""
    parser = argparse.ArgumentParser(
        prog="shoald promote", description="Update all tasks of a service to the spec of its canary."
    )
    parser.add_argument("service", help="name or ID")
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of a manager's daemon")
    given = parser.parse_args(list(words))
    request(socket_of(given.host), "POST", f"/services/{_quoted(given.service)}/promote")
    return f"{given.service} is promoted; shoald status {given.service} shows the rollout"


def _quoted(service: str) -> str:
    if not service:
        raise InvalidArgument("the service's name is empty: docker service ls lists the names")
    return quote(service, safe="", errors="replace")


# --- all services -----------------------------------------------------------------------------------------------------


def table(reports: Sequence[ServiceReport]) -> str:
    """A row for each service. Columns that no service uses are left out."""
    if not reports:
        return "the swarm has no services"
    columns = [[title, *(printable(cell(report)) for report in reports)] for title, cell in COLUMNS]
    columns = [column for column in columns if any(column[1:])]
    padded = [[(cell or "-").ljust(max(map(len, column))) for cell in column] for column in columns]
    return "\n".join("  ".join(row).rstrip() for row in zip(*padded, strict=True))


def _canary_cell(report: ServiceReport) -> str:
    canary = report.canary
    if canary is None:
        return ""
    return f"{canary.running_tasks}/{canary.count}, not promoted" if canary.waiting else "promoted"


def _homes_cell(report: ServiceReport) -> str:
    homes = report.volumes.homes if report.volumes is not None and report.volumes.policy else []
    nodes = Counter(home.node for home in homes)
    return ",".join(nodes) if len(nodes) <= 3 else f"{len(nodes)} nodes"


def _url_cell(report: ServiceReport) -> str:
    first, *others = report.http.urls if report.http is not None else [""]
    return f"{first} (+{len(others)})" if others else first


def _note_cell(report: ServiceReport) -> str:
    reasons = [f"{_LEAVES.get(each.cause, each.cause)}: {each.reason}" for each in report.leaving]
    reasons += [each.reason for each in report.waiting] + [each.what for each in report.problems]
    text = reasons[0] if reasons else ""
    return text if len(text) <= NOTE_MAX else text[: NOTE_MAX - 3] + "..."


COLUMNS: Final[Sequence[tuple[str, Callable[[ServiceReport], str]]]] = (
    ("NAME", lambda report: report.name),
    ("MODE", lambda report: report.mode),
    ("TASKS", lambda report: f"{report.running_tasks}/{report.desired_tasks}"),
    ("ROLLOUT", lambda report: report.rollout.state if report.rollout else ""),
    ("CANARY", _canary_cell),
    ("NEXT RUN", lambda report: _time(report.schedule.next_run) or "none" if report.schedule else ""),
    ("HOME NODES", _homes_cell),
    ("SCALING", lambda report: f"{report.scaling.min}-{report.scaling.max}" if report.scaling else ""),
    ("URL", _url_cell),
    ("NOTE", _note_cell),
)


# --- one service ------------------------------------------------------------------------------------------------------


def details(report: ServiceReport) -> str:
    width = max(len(title) for title, _ in SECTIONS) + 2
    return "\n".join(
        (f"{title}:" if position == 0 else "").ljust(width) + printable(line)
        for title, lines in SECTIONS
        for position, line in enumerate(lines(report))
    )


def _service(report: ServiceReport) -> Iterator[str]:
    yield f"{report.name} ({report.mode}), {report.running_tasks} of {report.desired_tasks} tasks running"


def _rollout(report: ServiceReport) -> Iterator[str]:
    if (rollout := report.rollout) is not None:
        yield f"{rollout.state}, started {_time(rollout.started_at)}; up-to-date tasks: {rollout.updated_tasks}"
        yield rollout.message
        if rollout.last_failure:
            yield f"last failure: {rollout.last_failure}"


def _canary(report: ServiceReport) -> Iterator[str]:
    if (canary := report.canary) is None:
        return
    if not canary.waiting:
        yield f"{canary.image} is promoted; the next update stops after {canary.count} of the tasks"
        return
    yield f"{canary.image} is waiting for promotion; {canary.running_tasks} of {canary.count} canary tasks running"
    yield f"promoted: {canary.promoted_image}"
    yield f"next: shoald promote {report.name}, or docker service rollback {report.name}"


def _schedule(report: ServiceReport) -> Iterator[str]:
    if (schedule := report.schedule) is None:
        return
    yield schedule.times + (f" ({schedule.zone}), overlap: {schedule.overlap}" if schedule.zone else "")
    yield f"the swarm starts no runs: {schedule.note}" if schedule.note else f"next run: {_time(schedule.next_run)}"
    if (run := schedule.last_run) is not None:
        how = " by the schedule" if run.scheduled_at else ""
        end = f"finished {_time(run.finished_at)}" if run.finished_at else "not finished"
        tasks = f"{run.completed_tasks} completed, {run.failed_tasks} failed"
        yield f"last run: started{how} {_time(run.started_at)}, {end}; {tasks}"
    if schedule.queued:
        yield f"queued: {_time(schedule.queued)}"
    if schedule.last_skipped:
        yield f"last skipped: {_time(schedule.last_skipped)}"


def _scaling(report: ServiceReport) -> Iterator[str]:
    if (scaling := report.scaling) is None:
        return
    targets = ", ".join(f"{name} {percent}%" for name, percent in scaling.targets.items())
    paused = "; paused during an update and at 0 replicas" if scaling.paused else ""
    yield f"{scaling.min} to {scaling.max} tasks at {targets}{paused}"
    if scaling.last_change:
        yield f"last change: {_time(scaling.last_change)}, {scaling.last_reason}"


def route_lines(route: RouteReport | None) -> Iterator[str]:
    if route is not None:
        yield f"{', '.join(route.urls)} -> port {route.port}"
        yield from (f"certificate of {each.host} ({route.tls}): {_certificate(each)}" for each in route.certificates)
        yield f"{route.requests} requests, {route.errors} with status 5xx"
        if route.unavailable:
            yield f"requests get a 503: {route.unavailable}"


def _certificate(certificate: CertificateReport) -> str:
    states = {"valid": "valid until ", "expired": "expired ", "missing": "none yet"}
    parts = [states.get(certificate.state, "") + _time(certificate.not_after)]
    if certificate.error:
        parts.append(certificate.error)
    if next_time := certificate.retry_at or certificate.renews_at:
        parts.append(f"{'next attempt' if certificate.retry_at else 'renewal'} {_time(next_time)}")
    return "; ".join(parts)


def _homes(report: ServiceReport) -> Iterator[str]:
    if (volumes := report.volumes) is not None:
        yield f"shoal.volumes={volumes.policy}" if volumes.policy else "not enforced without the label shoal.volumes"
        yield from map(_home, volumes.homes)


def _home(home: HomeReport) -> str:
    notes = [note for note in (home.node_state, "scaled away" * home.scaled_away) if note not in ("", "ready")]
    return f"slot {home.slot}: {home.node}" + (f" ({', '.join(notes)})" if notes else "")


def _task(each: WaitReport) -> str:
    return " on ".join(filter(None, (f"slot {each.slot}" if each.slot or not each.node else "task", each.node)))


def _waiting(report: ServiceReport) -> Iterator[str]:
    for each in report.waiting:
        yield f"{_task(each)}, since {_time(each.since)}: {each.reason}" + (f". Hint: {each.hint}" if each.hint else "")


def _leaving(report: ServiceReport) -> Iterator[str]:
    for each in report.leaving:
        deadline = f"; stops by {_time(each.deadline)}" if each.deadline else ""
        yield f"{_task(each)} ({_LEAVES.get(each.cause, each.cause)}): {each.reason}{deadline}"


def _problems(report: ServiceReport) -> Iterator[str]:
    for each in report.problems:
        yield each.what + (f". Hint: {each.hint}" if each.hint else "")


SECTIONS: Final[Sequence[tuple[str, Callable[[ServiceReport], Iterator[str]]]]] = (
    ("Service", _service),
    ("Rollout", _rollout),
    ("Canary", _canary),
    ("Schedule", _schedule),
    ("Scaling", _scaling),
    ("HTTP", lambda report: route_lines(report.http)),
    ("Home nodes", _homes),
    ("Waiting", _waiting),
    ("Leaving", _leaving),
    ("Problems", _problems),
)
"""A section without lines is left out."""


def _time(text: str) -> str:
    return f"{text[:10]} {text[11:19]} UTC" if text else ""


def printable(text: str) -> str:
    """Labels and error messages are users' text, and must not control the terminal."""
    return "".join(char if char.isprintable() else " " for char in text)
