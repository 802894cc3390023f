"""Judges lost records and unknown containers. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from api.server.routers.recovery import Losses, Rebuilt
from cli.host.doctor.findings import Finding, ok, warning


def judge(losses: Losses) -> Iterator[Finding]:
    """No finding for an engine without any loss."""
    for each in losses.rebuilt:
        yield from _report_rebuilt_database(each)
    if losses.unknown:
        running = sum(each.running for each in losses.unknown)
        yield warning(
            "records",
            f"{len(losses.unknown)} containers have no record ({running} running), and were not touched",
            "list them with shoal recover, and remove them with shoal recover --remove ID",
        )


def _report_rebuilt_database(each: Rebuilt) -> Iterator[Finding]:
    what = f"{each.file} was {each.reason} at {each.at}, and was rebuilt with {each.found} records"
    if not each.whole:
        yield warning(
            "records",
            f"{what}; something may be missing, so nothing unknown is removed",
            "check for missing containers, images and volumes, then run shoal recover --remove-all",
        )
    elif each.kept:
        yield ok("records", f"{what}; nothing is missing, and you can delete the old file: {each.kept}")
