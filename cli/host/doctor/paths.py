"""Findings about file systems that do not respond. Pure."""

from collections.abc import Iterator, Sequence

from api.types.system import StalledPath
from cli.host.doctor.findings import Finding, fault
from daemon.features.hostchecks import rules


def diagnose(stalled: Sequence[StalledPath]) -> Iterator[Finding]:
    return (fault("mounts", finding.what, finding.hint) for finding in rules.report_stalled_mounts(stalled))
