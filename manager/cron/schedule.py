"""Cron schedules of services: their labels, and the times that they name. Pure."""

import contextlib
import zoneinfo
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime, tzinfo
from functools import lru_cache
from typing import Final

import msgspec
from cronsim import CronSim, CronSimError

from api.errors import InvalidArgument
from api.types.labels import SCHEDULE
from api.types.objects import Service
from api.types.swarm import ServiceSpec
from base.clock import NS, parse_duration

ZONE: Final = "shoal.schedule.zone"
TIMEZONE: Final = "shoal.schedule.timezone"
"""The same as `ZONE`."""
OVERLAP: Final = "shoal.schedule.overlap"
"""What happens when the last run is not over: `skip` (default), `queue` or `replace`."""
MISSED: Final = "shoal.schedule.missed"
"""What happens to a run that no leader could begin in time: `run` (default: once, late) or `skip`."""
_CHOICES: Final = {OVERLAP: ("skip", "queue", "replace"), MISSED: ("run", "skip")}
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
"""That program may run somewhere, and begins runs itself. So a run by its labels waits, and does not start
if the service was forced meanwhile."""
_PROGRAM: Final = "swarm-cronjob"
_ZONE_CHARACTERS_MAX: Final = 100
_EVERY: Final = "@every "


class CronSchedule(msgspec.Struct, frozen=True):
    times: str
    zone: tzinfo = UTC
    overlap: str = "skip"
    missed: str = "run"
    replicas: int | None = None
    """Tasks of a run; None: as many as the service has replicas, and at least one."""
    delay: int = 0
    """Runs begin so many ns after their time."""
    interval: int = 0
    """For `@every`: the times are the multiples of this, ns."""

    def next(self, after: int) -> int:
        """The first time after this one, ns."""
        if self.interval:
            return self.latest(after) + self.interval
        return _find_next_time(self.times, self.zone, after // NS)

    def latest(self, until: int) -> int:
        """The last time that is not after this one, ns."""
        if self.interval:
            return until - until % self.interval
        time = next(t for t in _iter_times(self.times, self.zone, until // NS + 1, reverse=True) if t <= until)
        while (following := self.next(time)) <= until:  # going back skips fixed times around a change of clocks
            time = following
        return time

    def wake_at(self, now: int) -> int:
        """When to look for a due run again, ns."""
        return self.next(now - self.delay) + self.delay


@lru_cache(maxsize=4096)
def _find_next_time(times: str, zone: tzinfo, after_s: int) -> int:
    """Cached, because each search parses the expression, and the rules for problems repeat the same few."""
    following = _iter_times(times, zone, after_s)
    # In an hour that repeats, a fixed time of its first pass can follow a local time of its second.
    return next(time for time in following if time > after_s * NS)


def _iter_times(times: str, zone: tzinfo, start_s: int, *, reverse: bool = False) -> Iterator[int]:
    """Yields the times from about `start_s` on, ns.

    cronsim lets a fixed time occur exactly once on the day of a clock change, but only for five fields. So it gets
    those, and the seconds are added to each of its minutes.
    """
    seconds = sorted(CronSim(times, datetime.fromtimestamp(start_s, UTC)).seconds, reverse=reverse)
    first_minute_s = start_s if reverse else start_s - seconds[-1]
    for minute in CronSim(" ".join(times.split()[-5:]), datetime.fromtimestamp(first_minute_s, zone), reverse=reverse):
        for second in seconds:
            yield (int(minute.timestamp()) + second) * NS


def cron_schedule(labels: Mapping[str, str]) -> CronSchedule | None:
    """None for a service without a cron schedule. Raises InvalidArgument naming the label."""
    if SCHEDULE in labels:
        words = {name: _parse_choice(name, labels.get(name, "")) for name in _CHOICES}
        table = parse(SCHEDULE, labels[SCHEDULE], *zone_of(labels, ZONE, TIMEZONE))
        return msgspec.structs.replace(table, overlap=words[OVERLAP], missed=words[MISSED])
    return _parse_cronjob_labels(labels) if is_labelled(labels) else None


def parse(name: str, text: str, zone_name: str, zone: str) -> CronSchedule:
    """A cron expression or `@every 1h` in another label. Raises InvalidArgument naming the label."""
    if is_interval(text):
        return CronSchedule(text, interval=_parse_interval(name, text.strip()))
    where = _parse_zone(zone_name, zone)
    return CronSchedule(_parse_times(name, text, where), where)


def is_interval(text: str) -> bool:
    return text.strip().startswith(_EVERY)


def zone_of(labels: Mapping[str, str], name: str, alias: str) -> tuple[str, str]:
    """The name and value of a time zone label with two spellings. `name` wins."""
    return (name, labels[name]) if name in labels else (alias, labels.get(alias, ""))


def is_labelled(labels: Mapping[str, str]) -> bool:
    """Whether the labels ask for a schedule, valid or not."""
    return SCHEDULE in labels or labels.get(f"{CRONJOB}enable", "").lower() in ("true", "t", "1")


def _parse_cronjob_labels(labels: Mapping[str, str]) -> CronSchedule:
    name, zone = f"{CRONJOB}schedule", ""
    text = labels.get(name, "").strip()
    if text.startswith(("CRON_TZ=", "TZ=")):
        zone, _, text = text.partition("=")[2].partition(" ")
        text = text.strip()
    skips = labels.get(f"{CRONJOB}skip-running", "").lower() == "true"
    replicas = labels.get(f"{CRONJOB}replicas", "1")
    interval = _parse_interval(name, text) if text.startswith(_EVERY) else 0
    return CronSchedule(
        text if interval else _parse_times(name, text.replace("?", "*"), _parse_zone(name, zone)),
        _parse_zone(name, zone),
        overlap="skip" if skips else "replace",
        replicas=int(replicas) if replicas.isascii() and replicas.isdigit() and len(replicas) < 7 else 1,
        delay=_COURTESY_NS,
        interval=interval,
    )


def _parse_interval(name: str, text: str) -> int:
    """In whole seconds, and at least one, as in swarm-cronjob."""
    try:
        interval = parse_duration(text.removeprefix(_EVERY).strip())
    except ValueError, OverflowError:
        interval = 0
    if not 0 < interval < 1 << 60:
        raise InvalidArgument(f"label {name}: {text!r} is not a valid interval. Example: '@every 1h30m'")
    return max(interval // NS, 1) * NS


def _parse_choice(name: str, text: str) -> str:
    if text and text not in _CHOICES[name]:
        raise InvalidArgument(f"label {name}: {text!r} is not one of {', '.join(_CHOICES[name])}")
    return text or _CHOICES[name][0]


@lru_cache(maxsize=4096)
def _parse_times(name: str, text: str, zone: tzinfo) -> str:
    times = _NAMED.get(text.strip().lower(), text)
    try:
        next(CronSim(times, datetime(2000, 1, 1, tzinfo=UTC)))
    except (CronSimError, StopIteration) as error:
        why = f"{error}. " if str(error) else ""
        raise InvalidArgument(
            f"label {name}: {text!r} is not a valid cron schedule. {why}Expected minute, hour, day, month and "
            "weekday: '0 3 * * *'"
        ) from None
    # The rules of most zones have not changed since then. A time may exist in UTC and always be skipped in the zone.
    if next(CronSim(times, datetime(2025, 1, 1, tzinfo=zone)), None) is None:
        raise InvalidArgument(f"label {name}: {text!r} never occurs in {zone}, which skips that hour for summer time")
    return times


def _parse_zone(name: str, text: str) -> tzinfo:
    if not text:
        return UTC
    # zoneinfo looks for an unknown name among Python's packages, and recurses for each of its parts.
    if len(text) <= _ZONE_CHARACTERS_MAX:
        with contextlib.suppress(zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
            return zoneinfo.ZoneInfo(text)
    raise InvalidArgument(f"label {name}: {text!r} is not a time zone known to this manager. Example: Europe/Berlin")


def check_cron_schedule(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a wrong label, and for a service whose runs would never end."""
    if SCHEDULE not in spec.labels:
        stray = next((name for name in (ZONE, *_CHOICES) if name in spec.labels), None)
        if stray is not None:
            raise InvalidArgument(f"label {stray} needs {SCHEDULE}")
        return
    cron_schedule(spec.labels)
    if spec.mode.global_ is not None:
        raise InvalidArgument(
            f"label {SCHEDULE}: scheduled tasks must exit: make the service a job (--mode global-job)"
        )
    if not runs_end(spec):
        raise InvalidArgument(
            f"label {SCHEDULE}: scheduled tasks must exit: make the service a job (--mode replicated-job), or give it "
            "--restart-condition none"
        )


def runs_end(spec: ServiceSpec) -> bool:
    """Whether a task that completes is not started again."""
    policy = spec.task_template.restart_policy
    return spec.mode.is_job or (policy is not None and policy.condition in ("none", "on-failure"))


def schedule_or_none(labels: Mapping[str, str]) -> CronSchedule | None:
    """As `cron_schedule`; None also for a schedule that this manager cannot read (see `error_of`)."""
    try:
        return cron_schedule(labels)
    except InvalidArgument:
        return None


def error_of(labels: Mapping[str, str]) -> str:
    """Why the schedule starts no runs; empty if it does, or without one. Labels of swarm-cronjob are never refused, and
    another manager may have accepted a time zone that this one lacks."""
    try:
        cron_schedule(labels)
    except InvalidArgument as error:
        return error.message
    return ""


def is_cronjob_image(image: str) -> bool:
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0] == _PROGRAM


def cronjob_service(services: Iterable[Service]) -> Service | None:
    """A service that runs swarm-cronjob itself. Its labels are then left to it: it may use another time zone."""
    for service in services:
        spec = service.spec
        if is_cronjob_image(spec.task_template.container_spec.image) and (
            spec.mode.replicated is None or spec.mode.replicated.replicas != 0
        ):
            return service
    return None
