"""Judges lost records and unknown containers. Pure."""

from collections.abc import Iterator

from api.server.routers.recovery import Losses, Rebuilt
from cli.host.doctor.findings import Finding, ok, warning


def diagnose(losses: Losses) -> Iterator[Finding]:
    """No finding for an engine without any loss."""
    for rebuilt in losses.rebuilt:
        yield from _report_rebuilt_database(rebuilt)
    if losses.unknown:
        running = sum(container.running for container in losses.unknown)
        yield warning(
            "records",
            f"{len(losses.unknown)} containers have no record ({running} running), and were not touched",
            "list them with sudo shoal recover, and remove them with sudo shoal recover --remove ID",
        )


def _report_rebuilt_database(rebuilt: Rebuilt) -> Iterator[Finding]:
    what = f"{rebuilt.file} was {rebuilt.reason} at {rebuilt.at}, and was rebuilt with {rebuilt.found} records"
    if not rebuilt.whole:
        yield warning(
            "records",
            f"{what}; something may be missing, so nothing unknown is removed",
            "check for missing containers, images and volumes, then run sudo shoal recover --remove-all",
        )
    elif rebuilt.kept:
        yield ok("records", f"{what}; nothing is missing, and you can delete the old file: {rebuilt.kept}")
