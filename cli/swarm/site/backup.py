"""`shoal site` with `status`, `set`, `off`, `backup`, `snapshots` and `forget`."""

import argparse
import time
from typing import Final

from api.client.client import Client
from api.errors import Cancelled, InvalidArgument, Unavailable, Upstream
from api.rules.wording import protection
from api.types.site import (
    BUILD_HINT,
    CHECK_HINT,
    CHECK_WEEKS,
    DATA_HINT,
    SET_UP_HINT,
    SiteForgetBody,
    SiteForgetView,
    SiteReport,
    SiteSettingsBody,
    SiteSnapshotView,
    SiteSource,
)
from cli import consent, output
from cli.consent import conclude, confirm
from cli.progress import show_elapsed_time
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.times import format_age
from cli.swarm.site.files import content_of, create_key, refuse_backed_up_key

POLL_S: Final = 0.3


def report_of(client: Client) -> SiteReport:
    return call_with_retries(lambda: client.get("/swarm/site", SiteReport))


def describe_last_backup(report: SiteReport, now: int) -> str:
    """Empty if there is none."""
    return f"the last backup of the site is {format_age(report.time, now)} old" if report.time else ""


def warn_about(report: SiteReport) -> None:
    output.warn(*(f"{what}. Hint: {hint}" for what, hint, _ in protection.find_warnings(report)))


def show_status(client: Client, args: argparse.Namespace) -> str:
    report, now = report_of(client), time.time_ns()
    if args.json:
        return output.as_json(report)
    warn_about(report)
    if not report.repository:
        return "the site has no backup; shoal site set turns it on"
    checked = f"{format_age(report.checked, now)} ago" if report.checked else "none"
    rows = [
        ("Repository:", report.repository),
        ("Last backup:", f"{report.snapshot}, {format_age(report.time, now)} old" if report.time else "none"),
        ("Last check:", f"{checked}; the checks read the whole repository in {CHECK_WEEKS} weeks"),
    ]
    if report.removed_services:
        counts = ", ".join(f"{name} ({count})" for name, count in report.removed_services.items())
        rows.append(("Removed services:", f"the snapshots of {counts} stay; shoal volume backups NAME lists them"))
    if failure := _describe_failure(report):
        rows.append(("Problem:", failure))
    if not report.missing_data:
        return output.format_table(rows)
    missing = [(row.name, ", ".join(row.services), ", ".join(row.paths), row.state) for row in report.missing_data]
    missing_table = output.format_table([("NOT RESTORED", "SERVICE", "PATH", "REASON"), *missing])
    return f"{output.format_table(rows)}\n\n{missing_table}"


def configure(client: Client, args: argparse.Namespace) -> str:
    body = SiteSettingsBody(
        repository=args.repository,
        credentials=content_of(args.credentials, "--credentials"),
        keep=args.keep,
        new_repository=args.new_repository,
    )
    report = report_of(client)
    if not report.repository and not (args.repository and args.credentials and args.key_file):
        raise InvalidArgument("the first setup needs --repository, --credentials and --key-file")
    if args.key_file is not None:
        refuse_backed_up_key(args.key_file, report.directories)
        if not args.key_file.exists():
            create_key(args.key_file)
            output.note(f"a new key is in {args.key_file}")
        body.key = content_of(args.key_file, "--key-file")
        _confirm_key(args)
    with show_elapsed_time("opening the repository"), client.timeout(None):
        client.request("POST", "/swarm/site", body)
    return _await_backup(client, args.timeout)


def _confirm_key(args: argparse.Namespace) -> None:
    output.note(
        f"Keep copies of {args.key_file} and of the credentials outside the swarm, for example in a password manager. "
        "Shoal never shows them again, and without them nobody can restore the site."
    )
    consent.require(args, outcome="the swarm was not changed", question="Have you stored both?")


def turn_off(client: Client, args: argparse.Namespace) -> str:
    report = report_of(client)
    steps = ["send no alert about data without a backup"]
    if report.repository:
        steps.insert(0, "stop backing up the site's state, and all data without a backup label")
    if (not report.is_declined or args.dry_run) and not confirm(steps, args):
        return consent.DRY_RUN
    client.request("DELETE", "/swarm/site")
    if not report.repository:
        return conclude("the site has no backup, and sends no alert about that", f"To undo that, {SET_UP_HINT}")
    result = "the site is no longer backed up; the repository keeps its snapshots"
    return conclude(result, "To turn the backup on again, run shoal site set with the same repository and key")


def back_up(client: Client, args: argparse.Namespace) -> str:
    client.request("POST", "/swarm/site/backup", check=args.check)
    return _await_backup(client, args.timeout)


def _await_backup(client: Client, timeout_s: float) -> str:
    """The managers end a run whose node has gone, and a new leader repeats an unfinished one."""
    poll, lock = Poll(timeout_s, POLL_S), ""
    with show_elapsed_time("backing up the site"):
        while (report := report_of(client)).pending or (report.pending_data and not report.error):
            if report.waiting not in ("", lock):
                output.note(output.make_printable(f"the backup waits: {report.waiting}"))
            lock = report.waiting
            if poll.expired:
                reason = f"It waits: {lock}" if lock else "It may wait for backups in shoal volume ls"
                if not report.pending:
                    reason = f"The data of {', '.join(report.pending_data)} is left"
                raise Unavailable(
                    f"the backup has not ended after {timeout_s:g} s, and continues in the background. {reason}. "
                    f"shoal site shows its result"
                )
            poll.pause()
    if not report.repository:
        raise Cancelled("the backup was turned off meanwhile")
    if failure := _describe_failure(report):
        raise Upstream(failure)
    if names := sorted(report.earlier_data):  # whoever gives up a host now would lose the writes since their snapshots
        commands = "; ".join(f"shoal volume backup {name}" for name in names)
        raise Upstream(f"the data of {', '.join(names)} was not backed up now. To do that, run: {commands}")
    warn_about(report)
    return output.make_printable(f"made snapshot {report.snapshot} of the site in {report.repository}")


def _describe_failure(report: SiteReport) -> str:
    if report.replaced_by:
        return f"swarm {report.replaced_by} has taken the site over, so this one makes no backups"
    if report.error:
        return f"the last backup failed: {report.error}"
    if report.check_error:
        return f"the last check could not read the backup: {report.check_error}. Hint: {CHECK_HINT}"
    if report.missing_builds:
        reason = f": {report.build_error}. Hint: {BUILD_HINT}" if report.build_error else ", which no node has"
        return f"snapshot {report.snapshot} lacks the build of {', '.join(report.missing_builds)}{reason}"
    if report.data_error:
        return f"the backup lacks the data of {report.data_error}. Hint: {DATA_HINT}"
    return ""


def list_snapshots(client: Client, args: argparse.Namespace) -> str:
    source = SiteSource(
        repository=args.repository,
        credentials=content_of(args.credentials, "--credentials"),
        key=content_of(args.key_file, "--key-file"),
    )
    with client.timeout(None):
        snapshots = client.post("/swarm/site/snapshots", list[SiteSnapshotView], source)
    if args.json:
        return output.as_json(snapshots)
    rows = [("SNAPSHOT", "TIME", "SWARM", "TERM", "RESTORED FROM", "SERVICES")]
    for snapshot in snapshots:
        services = "" if snapshot.services is None else str(snapshot.services)
        moment = output.format_time(snapshot.time)
        name = f"{snapshot.id} (failed)" if snapshot.failed else snapshot.id
        rows.append((name, moment, snapshot.swarm, str(snapshot.term), snapshot.restored_from, services))
    return output.format_table(rows)


def forget(client: Client, args: argparse.Namespace) -> str:
    with show_elapsed_time("reading the repository"), client.timeout(None):
        plan = client.post("/swarm/site/forget", SiteForgetView, SiteForgetBody(swarm=args.swarm, dry_run=True))
    step = f"remove for good the snapshots of swarm {args.swarm}: {plan.states} of the state, {plan.volumes} of volumes"
    kept = [f"keep snapshot {snapshot}, which has {', '.join(names)}" for snapshot, names in plan.kept.items()]
    if not confirm(map(output.make_printable, [step, *kept]), args):
        return "dry run: nothing was changed"
    with show_elapsed_time("removing the snapshots"), client.timeout(None):
        removed = client.post("/swarm/site/forget", SiteForgetView, SiteForgetBody(swarm=args.swarm))
    if removed.kept:
        output.note(
            "the kept snapshots may be the only backups of their data. If you do not need it, run with the site's "
            f"repository and credentials: restic forget --prune {output.make_printable(' '.join(removed.kept))}"
        )
    return conclude(f"removed {removed.states + removed.volumes} snapshots", "There is no way back")
