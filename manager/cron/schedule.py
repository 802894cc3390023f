"""Cron schedules of services: when each is due. Pure.

A run begins with a change of the service's `ForceUpdate`, so `docker service update --force` begins a run at any time.
The last change of a service counts as its last run: a cron schedule holds from the moment at which it was set.
"""

from __future__ import annotations

import zoneinfo
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

import msgspec
from cronsim import CronSim, CronSimError

from api.errors import InvalidArgument
from api.types.objects import Service, Task, TaskState
from api.types.swarm import ReplicatedService, ServiceSpec
from base.clock import NS

SCHEDULE: Final = "shoal.schedule"
"""Times as in a crontab: `0 3 * * *`, or `@daily`."""
ZONE: Final = "shoal.schedule.zone"
OVERLAP: Final = "shoal.schedule.overlap"
"""What happens when the last run is not over: `skip` (default), `queue` or `replace`."""
MISSED: Final = "shoal.schedule.missed"
"""What happens to a run that no leader could begin in time: `run` (default: once, late) or `skip`."""
_CHOICES: Final = {OVERLAP: ("skip", "queue", "replace"), MISSED: ("run", "skip")}
_LATE_NS: Final = 60 * NS
_NAMED: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
CRONJOB: Final = "swarm.cronjob."
"""Labels of the program swarm-cronjob, which are understood as well."""
_COURTESY_NS: Final = 10 * NS
"""That program may run somewhere, and begins runs itself. So a run by its labels waits: a service that has changed
meanwhile is not due any more."""


class CronSchedule(msgspec.Struct, frozen=True):
    times: str
    zone: tzinfo = UTC
    overlap: str = "skip"
    missed: str = "run"
    replicas: int = 1
    """Tasks of a run; a job has a number of its own."""
    delay: int = 0
    """Runs begin so many ns after their time."""

    def next(self, after: int) -> int:
        """The first time after this one, ns."""
        return _ns(next(CronSim(self.times, self._moment(after))))

    def latest(self, until: int) -> int:
        """The last time that is not after this one, ns."""
        return _ns(next(CronSim(self.times, self._moment(until) + timedelta(seconds=1), reverse=True)))

    def wake_at(self, now: int) -> int:
        """When to look for a due run again, ns."""
        return self.next(now - self.delay) + self.delay

    def _moment(self, time_ns: int) -> datetime:
        return datetime.fromtimestamp(time_ns // NS, self.zone)


def _ns(moment: datetime) -> int:
    return int(moment.timestamp()) * NS


def cron_schedule(labels: Mapping[str, str]) -> CronSchedule | None:
    """None for a service without a cron schedule. Raises InvalidArgument naming the label."""
    if SCHEDULE in labels:
        words = {name: _choice(name, labels.get(name, "")) for name in _CHOICES}
        times, zone = _times(SCHEDULE, labels[SCHEDULE]), _zone(labels.get(ZONE, ""))
        return CronSchedule(times, zone, words[OVERLAP], words[MISSED])
    if labels.get(f"{CRONJOB}enable", "").lower() != "true":
        return None
    skips = labels.get(f"{CRONJOB}skip-running", "").lower() == "true"
    replicas = labels.get(f"{CRONJOB}replicas", "1")
    times = _times(f"{CRONJOB}schedule", labels.get(f"{CRONJOB}schedule", ""))
    count = int(replicas) if replicas.isascii() and replicas.isdigit() else 1
    return CronSchedule(times, overlap="skip" if skips else "replace", replicas=count, delay=_COURTESY_NS)


def _choice(name: str, text: str) -> str:
    if text and text not in _CHOICES[name]:
        raise InvalidArgument(f"label {name}: {text!r} is none of {', '.join(_CHOICES[name])}")
    return text or _CHOICES[name][0]


def _times(name: str, text: str) -> str:
    times = _NAMED.get(text.strip().lower(), text)
    try:
        next(CronSim(times, datetime(2000, 1, 1, tzinfo=UTC)))
    except (CronSimError, StopIteration) as error:
        why = f"{error}. " if str(error) else ""
        raise InvalidArgument(
            f"label {name}: {text!r} names no time. {why}It has minute, hour, day, month, day of the week: '0 3 * * *'"
        ) from None
    return times


def _zone(text: str) -> tzinfo:
    if not text:
        return UTC
    try:
        return zoneinfo.ZoneInfo(text)
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        raise InvalidArgument(
            f"label {ZONE}: {text!r} is no time zone of this machine, such as Europe/Berlin (package tzdata)"
        ) from None


def check_cron_schedule(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a wrong label, and for a service whose runs would never end."""
    if SCHEDULE not in spec.labels:
        stray = next((name for name in (ZONE, *_CHOICES) if name in spec.labels), None)
        if stray is not None:
            raise InvalidArgument(f"label {stray} needs {SCHEDULE}")
        return
    cron_schedule(spec.labels)
    policy = spec.task_template.restart_policy
    ends = spec.mode.replicated is not None and policy is not None and policy.condition in ("none", "on-failure")
    if not spec.mode.is_job and not ends:
        raise InvalidArgument(
            f"label {SCHEDULE}: runs have to end: make the service a job (--mode replicated-job), or give it "
            "--restart-condition none"
        )


def of_labels(labels: Mapping[str, str]) -> CronSchedule | None:
    """As `timetable`; None also for a wrong label, which an older release let pass."""
    try:
        return cron_schedule(labels)
    except InvalidArgument:
        return None


def next_run(service: Service, now: int) -> int | None:
    """ns; None without a cron schedule."""
    table = of_labels(service.spec.labels)
    return table.next(max(now, service.meta.updated_at)) if table is not None else None


def is_due(table: CronSchedule, service: Service, tasks: Sequence[Task], now: int) -> bool:
    """Whether a run is to begin now."""
    due = table.latest(now - table.delay)
    if due <= service.meta.updated_at or (table.missed == "skip" and now - due > _LATE_NS):
        return False
    if table.overlap == "skip":
        return not any(_ran_at(task, due) for task in tasks)
    return table.overlap == "replace" or not any(map(_lives, tasks))


def _lives(task: Task) -> bool:
    return not task.status.state.terminal and task.desired_state <= TaskState.RUNNING


def _ran_at(task: Task, moment: int) -> bool:
    if task.meta.created_at >= moment:
        return False
    return _lives(task) or (task.status.state.terminal and task.status.timestamp > moment)


def run(table: CronSchedule, spec: ServiceSpec) -> ServiceSpec:
    """The spec that begins a run."""
    template = spec.task_template
    mode = spec.mode
    if mode.replicated is not None:
        mode = msgspec.structs.replace(mode, replicated=ReplicatedService(replicas=table.replicas))
    template = msgspec.structs.replace(template, force_update=template.force_update + 1)
    return msgspec.structs.replace(spec, mode=mode, task_template=template)
