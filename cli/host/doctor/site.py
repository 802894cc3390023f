"""Judges the protection of the whole site. Pure."""

from collections.abc import Iterator

from api.rules.wording import protection
from api.types.site import SiteReport
from cli.host.doctor.findings import Finding, ok, warning
from cli.swarm.site.backup import describe_last_backup


def diagnose(report: SiteReport, now: int) -> Iterator[Finding]:
    if last := describe_last_backup(report, now):
        yield ok("backup", last)
    for what, hint, _ in protection.find_warnings(report):
        yield warning("backup", what, hint)
