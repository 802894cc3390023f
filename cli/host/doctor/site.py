"""Judges the protection of the whole site. Pure."""

from collections.abc import Iterator

from api.types.site import SiteReport
from cli.host.doctor.findings import Finding, ok, warning
from cli.swarm.site import protection


def diagnose(report: SiteReport, now: int) -> Iterator[Finding]:
    if last := protection.last_backup(report, now):
        yield ok("backup", last)
    for what, hint in protection.find_warnings(report):
        yield warning("backup", what, hint)
