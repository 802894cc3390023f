"""`shoal volume`: list the swarm's volumes, move them, back them up, restore them, and fail over to a standby copy."""

import argparse
import contextlib
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from api.client.client import Client
from api.errors import Internal, InvalidArgument, NotFound, ShoalError, Unavailable
from api.types.volumeviews import (
    BackupBody,
    BackupView,
    Restored,
    RestorePlan,
    SnapshotView,
    SwarmVolumes,
    TransferBody,
    TransferView,
)
from cli import consent, output
from cli.output import make_printable
from cli.parser import NODE, SERVICE, Parser
from cli.progress import Progress, show_elapsed_time
from cli.swarm import volumetext as text
from cli.swarm.common import project
from cli.swarm.common.connection import connect
from cli.swarm.common.polling import Poll
from cli.swarm.common.services import service_named
from cli.swarm.oneoff import copies
from cli.swarm.stacks import remove
from cli.swarm.volumestart import lacks_build, onward_move, start_failure

PATIENCE_S: Final = 60.0
"""How long a command that waits goes on without a response, as during a leader election."""
CREDENTIALS_MAX: Final = 500 << 10
CANCELLING_S: Final = 2.0
"""A manager may begin a transfer for so long after the client has hung up."""


def main(words: Sequence[str]) -> str:
    args = _build_parser().parse(words)
    run: Callable[[Client, argparse.Namespace], str] = args.run
    try:
        with connect(
            args, changes=run not in (_list_volumes, _list_backups) and not getattr(args, "dry_run", False)
        ) as client:
            if getattr(args, "service", ""):
                args.service = project.full_name(client, args.service)
            # With a repository, the name may be that of a backup without a service.
            if getattr(args, "name", "") and not args.repository:
                args.name = project.full_name(client, args.name)
            return run(client, args)
    except KeyboardInterrupt:
        raise Unavailable("interrupted; shoal volume ls shows what continues in the background") from None


def _build_parser() -> Parser:
    parser = Parser(
        "volume",
        "List, move, back up, restore and remove local volumes. On a manager this covers the whole swarm.",
        ["ls", "backup shop_db", "restore shop_db --replace"],
    )
    commands = parser.add_subparsers(metavar="COMMAND", required=True)

    def command(name: str, run: Callable[[Client, argparse.Namespace], str], purpose: str, *examples: str) -> Parser:
        description = f"{purpose[0].upper()}{purpose[1:]}."
        subparser = commands.add_parser(name, help=purpose, description=description, examples=examples)
        subparser.add_target()
        subparser.set_defaults(run=run)
        return subparser

    ls = command(
        "ls", _list_volumes, "list volumes with node, size, service, last backup and standby age", "", "shop_db"
    )
    ls.add_argument("service", nargs="?", default="", metavar=SERVICE, help="only the volumes of this service")
    ls.add_argument("--json", action="store_true", help="print JSON")
    rm = command("rm", remove.remove_volumes, "remove volumes that no service uses, on any node", "shop_data --node w2")
    rm.add_argument("names", nargs="+", metavar="VOLUME", help="as listed by volume ls")
    rm.add_argument("--node", default="", metavar=NODE, help="only the copy on this node (default: all copies)")
    move = command("move", _move_volumes, "move a service's volumes to another node, with its task", "shop_db w2")
    failover = command(
        "failover", _run_failover, "start a service from its standby copy", "shop_db --dry-run", "shop_db"
    )
    adopt = command("adopt", _adopt_volumes, "make the volumes on a node the data of a service", "shop_db w2")
    for verb in (move, failover, adopt):
        verb.add_argument("service", metavar=SERVICE, help="name or ID")
    move.add_argument("--dry-run", action="store_true", help="only show what would happen")
    move.add_argument("node", nargs="?", default="", metavar=NODE, help="the target; by default the best node")
    adopt.add_argument("node", metavar=NODE, help="the node that has the data")
    adopt.add_argument(
        "--copy",
        action="append",
        metavar="[VOLUME=]COPY",
        help="use a volume with another name, such as data.old-TIME; can be repeated",
    )
    failover.add_argument("--force", action="store_true", help="also if the node with the current copy is up")
    backup = command("backup", _run_backup, "make a backup now", "shop_db")
    backups = command("backups", _list_backups, "list the backups in a repository", "shop_db")
    restore = command(
        "restore",
        _restore_volumes,
        "restore a backup into new volumes",
        "shop_db --to db-copy",
        "shop_db --snapshot 4f2a9c1e --replace",
    )
    for verb in (backup, backups, restore):
        optional = {"nargs": "?", "default": ""} if verb is backups else {}
        verb.add_argument("name", metavar=SERVICE, help="a service, or any name for a backup without one", **optional)  # type: ignore[arg-type]
        verb.add_argument(
            "--repository", default="", help="a restic repository, instead of the service's or the site's"
        )
        verb.add_argument("--secret", default="", help="the swarm secret with the repository's credentials")
        verb.add_argument("--credentials", metavar="FILE", help="a file with the repository's credentials")
        verb.add_argument(
            "--node", default="", metavar=NODE, help="the node to use; by default the node with the service's volumes"
        )
        verb.set_defaults(
            volume=[], keep="", snapshot="", to="", replace=False, new_repository=False, allow_empty_volumes=False
        )
    for verb in (backup, restore):
        verb.add_argument("--volume", action="append", help="only this volume; can be repeated")
    backup.add_argument("--keep", default="", help="with --repository: a retention rule such as daily=7,weekly=4")
    backup.add_argument(
        "--new-repository", action="store_true", help="accept that the repository is missing, or is another one"
    )
    backups.add_argument("--json", action="store_true", help="print JSON")
    restore.add_argument("--snapshot", default="", metavar="ID", help="by default the newest of the present data")
    restore.add_argument("--to", default="", metavar="VOLUME", help="the name of the new volume")
    restore.add_argument(
        "--replace", action="store_true", help="use the original names, and set existing volumes aside"
    )
    for verb in (move, failover, adopt, backup, backups, restore):
        verb.add_argument("--slot", type=int, default=0, help="the replica, for a service with several")
    for recovery in (failover, adopt, restore):
        recovery.add_argument(
            "--allow-empty-volumes",
            action="store_true",
            help="also if the node lacks a directory of the service, or the standby copy a volume",
        )
    for asking in (rm, failover, adopt, restore):
        consent.add_flags(asking)
    for verb in (move, failover, backup):
        verb.add_argument("-d", "--detach", action="store_true", help="do not wait for completion")
    return parser


def _post[T](client: Client, path: str, kind: type[T], body: object) -> T:
    with client.timeout(None):
        return client.post(f"/swarm/volumes{path}", kind, body)


def _poll_resource[T](client: Client, path: str, kind: type[T], **query: object) -> T:
    """A new leader may not know a transfer yet."""
    poll = Poll(PATIENCE_S)
    while True:
        poll.pause()
        try:
            return client.get(f"/swarm/volumes{path}", kind, None, **query)
        except Internal, NotFound, Unavailable:
            if poll.expired:
                raise


def _list_volumes(client: Client, args: argparse.Namespace) -> str:
    listing = client.get("/swarm/volumes", SwarmVolumes, size=1, service=args.service)
    if args.json:
        return output.as_json(listing)
    output.warn(*listing.warnings)
    return text.volume_table(listing.volumes, time.time_ns())


def _move_volumes(client: Client, args: argparse.Namespace) -> str:
    body = TransferBody(service=args.service, slot=args.slot, node=args.node, dry_run=args.dry_run)
    started = _post(client, "/move", TransferView, body)
    what = f"{', '.join(started.volumes)} from {started.source} to {started.target}"
    if args.dry_run or args.detach:
        return f"would move {what}" if args.dry_run else f"moving {what}; shoal volume ls shows the progress"
    _follow_transfer(client, started)
    if failure := start_failure(client, args.service, started):
        raise Unavailable(f"moved {what}, but {failure}")
    result = f"moved {what}. The old copy is kept on {started.source} as {', '.join(started.old_copies)}"
    return _with_onward_move(client, args.service, started, result)


def _run_failover(client: Client, args: argparse.Namespace) -> str:
    body = TransferBody(
        service=args.service, slot=args.slot, force=args.force, allow_empty_volumes=args.allow_empty_volumes
    )

    def plan() -> list[str]:
        planned = _post(client, "/failover", TransferView, replace(body, dry_run=True))
        return [f"{args.service} would start on {planned.target}. {text.describe_loss(planned, time.time_ns())}"]

    if args.dry_run:
        return plan()[0]
    consent.plan_and_confirm(plan, args)
    started = _post(client, "/failover", TransferView, body)
    loss = text.describe_loss(started, time.time_ns())
    if args.detach:
        return consent.conclude(f"{args.service} starts on {started.target}. {loss}", started.way_back)
    output.print_message(loss)
    with _reporting_interruption(started, args.service, f"the standby copy on {started.target}"):
        _follow_transfer(client, started)
        if failure := start_failure(client, args.service, started):
            done = f"the standby copy on {started.target} is now the current copy"
            raise Unavailable(f"{done}, but {failure}\n{started.way_back}")
        onward = onward_move(client, args.service, started)
    old_copy_note = f"{started.source} keeps its data as {', '.join(started.old_copies)} until you remove it"
    if started.source_has_left:
        old_copy_note = "The node that had the data has left the swarm, and its copy is not used if it joins again"
    result = f"{args.service} starts on {started.target}. {old_copy_note}"
    if onward:
        result = f"the standby copy on {started.target} became the current copy. {old_copy_note}\n{onward}"
    return consent.conclude(result, started.way_back)


def _adopt_volumes(client: Client, args: argparse.Namespace) -> str:
    body = TransferBody(
        service=args.service,
        slot=args.slot,
        node=args.node,
        copies=args.copy or [],
        allow_empty_volumes=args.allow_empty_volumes,
    )

    def data_of(transfer: TransferView) -> str:
        return f"{', '.join(args.copy or transfer.volumes)} on {transfer.target}"

    def plan() -> list[str]:
        planned = _post(client, "/adopt", TransferView, replace(body, dry_run=True))
        output.warn(planned.warning)
        return [f"{args.service} would use {data_of(planned)}. {text.any_data_is_kept()}"]

    if args.dry_run:
        return plan()[0]
    consent.plan_and_confirm(plan, args)
    started = _post(client, "/adopt", TransferView, body)
    output.warn(started.warning)
    with _reporting_interruption(started, args.service, data_of(started)):
        _follow_transfer(client, started)
        _require_start(client, args.service, started, f"adopted {', '.join(started.volumes)} on {started.target}")
        result = f"{args.service} uses {data_of(started)}. {text.any_data_is_kept()}"
        return consent.conclude(_with_onward_move(client, args.service, started, result), started.way_back)


@contextlib.contextmanager
def _reporting_interruption(transfer: TransferView, service: str, data: str) -> Iterator[None]:
    """Once the leader has a transfer, Ctrl-C only ends the wait for it."""
    try:
        yield
    except KeyboardInterrupt:
        raise Unavailable(text.describe_interruption(transfer, service, data)) from None


def _with_onward_move(client: Client, service: str, transfer: TransferView, result: str) -> str:
    onward = onward_move(client, service, transfer)
    return f"{result}\n{onward}" if onward else result


def _require_start(client: Client, service: str, transfer: TransferView, done: str) -> None:
    """`done`: what has happened to the data in any case."""
    failure = start_failure(client, service, transfer)
    # After the loss of all hosts, the data comes back first, and the deployment that builds the image follows.
    if failure and not lacks_build(client, service):
        raise Unavailable(f"{done}, but {failure}. {text.any_data_is_kept()}\n{transfer.way_back}")
    output.warn(failure)


def _follow_transfer(client: Client, transfer: TransferView) -> None:
    with Progress(sys.stderr) as progress:
        while transfer.state != "done":
            if transfer.state == "failed":
                raise Unavailable(
                    f"the {transfer.kind} to {transfer.target} failed: {make_printable(transfer.message)}"
                )
            progress.show(text.transfer(transfer))
            transfer = _poll_resource(client, f"/transfers/{transfer.id}", TransferView)
        progress.show("")


def _backup_body(args: argparse.Namespace) -> BackupBody:
    credentials = b""
    if args.credentials is not None:
        try:
            with Path(args.credentials).open("rb") as file:
                credentials = file.read(CREDENTIALS_MAX)
        except OSError as error:
            raise InvalidArgument(f"failed to read {args.credentials}: {error.strerror}") from None
    return BackupBody(
        name=args.name,
        slot=args.slot,
        node=args.node,
        repository=args.repository,
        secret=args.secret,
        credentials=credentials,
        volumes=args.volume or [],
        keep=args.keep,
        snapshot=args.snapshot,
        target=args.to,
        replace=args.replace,
        new_repository=args.new_repository,
        allow_empty_volumes=args.allow_empty_volumes,
    )


def _run_backup(client: Client, args: argparse.Namespace) -> str:
    follows_labels = not args.volume and not args.repository
    before: dict[str, BackupView] = {}
    if follows_labels and args.name and not args.detach:
        before = _backups_by_slot(client.get("/swarm/volumes", SwarmVolumes, service=args.name))
    with show_elapsed_time(f"backing up {args.name}"):
        snapshots = _post(client, "/backup", list[SnapshotView], _backup_body(args))
    if snapshots:
        output.warn(snapshots[0].warning)
        return f"made snapshot {snapshots[0].id} of {', '.join(snapshots[0].volumes)}"
    if args.detach:
        return "the backup has started; shoal volume ls shows the progress"
    backups = _own_runs(client, args, before)
    if errors := [f"the backup of {slot} failed: {backup.error}" for slot, backup in backups.items() if backup.error]:
        raise Unavailable(make_printable("; ".join(errors)))
    if not backups or any(
        run.snapshot in ("", before.get(slot, BackupView()).snapshot) for slot, run in backups.items()
    ):
        raise Unavailable(
            f"the backup of {args.name} ended without a snapshot, because the service has changed or has no data "
            "that a backup can have; shoal site lists such data"
        )
    output.warn(*(backup.warning for backup in backups.values()))
    return "\n".join(
        f"made snapshot {backup.snapshot} of {slot}; it was frozen for {backup.freeze_seconds:.2f} s"
        + (make_printable(f". It lacks shared data: {backup.shared}") if backup.shared else "")
        for slot, backup in backups.items()
    )


def _own_runs(client: Client, args: argparse.Namespace, before: Mapping[str, BackupView]) -> dict[str, BackupView]:
    """Waits for the runs that this command has started, and returns them by slot. Other slots and other services may
    use the same volumes, and their status is of other runs."""
    service = service_named(client, args.name).spec["Name"]
    started: set[str] = set()
    with Progress(sys.stderr) as progress:
        while True:
            backups = _backups_by_slot(_poll_resource(client, "", SwarmVolumes, service=args.name))
            if not started:
                own = [slot for slot in backups if slot.rpartition(".")[0] == service]
                own = [slot for slot in own if not args.slot or slot == f"{service}.{args.slot}"]
                started = {slot for slot in own if _is_new_run(backups[slot], before.get(slot))}
            runs = {slot: backups.get(slot, BackupView()) for slot in sorted(started)}
            progress.show("; ".join(f"{slot}: {text.running_backup(run)}" for slot, run in runs.items() if run.running))
            if not any(run.running for run in runs.values()):
                return runs


def _is_new_run(now: BackupView, before: BackupView | None) -> bool:
    return before is None or now.running or now.started != before.started


def _backups_by_slot(listing: SwarmVolumes) -> dict[str, BackupView]:
    backups: dict[str, BackupView] = {}
    for row in listing.volumes:
        for slot, backup in (row.backups or {}).items():
            # A backup may have left out one of the slot's volumes. That has an error if it is data.
            if slot not in backups or backup.error or (backup.snapshot and not backups[slot].error):
                backups[slot] = backup
    return backups


def _list_backups(client: Client, args: argparse.Namespace) -> str:
    snapshots = _post(client, "/snapshots", list[SnapshotView], _backup_body(args))
    return output.as_json(snapshots) if args.json else text.snapshot_table(snapshots)


def _restore_volumes(client: Client, args: argparse.Namespace) -> str:
    body = _backup_body(args)
    if (args.replace or args.dry_run) and not consent.plan_and_confirm(lambda: _plan_restore(client, body), args):
        return consent.DRY_RUN
    try:
        with show_elapsed_time(f"restoring {args.name}"):
            restored = _post(client, "/restore", Restored, body)
    except KeyboardInterrupt:
        raise Unavailable(_describe_interrupted_download(client, body)) from None
    output.warn(restored.snapshot.warning, "" if body.snapshot else text.describe_passed_over(restored.newer))
    line = f"restored {text.describe_snapshot(restored.snapshot)} on {restored.node} as {', '.join(restored.volumes)}"
    if not args.replace:
        if not restored.service:
            return line
        output.print_message(line)
        output.note(f"To look at the files, run: {copies.format_command(restored.service, restored.volumes)}")
        return ""
    kept = text.any_data_is_kept()
    if restored.set_aside:
        kept = f"The replaced data is kept as {', '.join(restored.set_aside)}"
    if (transfer := restored.transfer) is None:
        return consent.conclude(f"{line}. {kept}", text.way_back_without_service(restored.set_aside))
    if restored.set_aside:  # only directories, because the transfer sets the volumes aside
        kept += ", and shoal volume ls lists the replaced volumes"
    with _reporting_interruption(transfer, args.name, text.describe_snapshot(restored.snapshot)):
        output.warn(transfer.warning)
        _follow_transfer(client, transfer)
        _require_start(client, args.name, transfer, line)
        result = _with_onward_move(client, args.name, transfer, f"{line}. {kept}")
    return consent.conclude(result, transfer.way_back)


def _plan_restore(client: Client, body: BackupBody) -> list[str]:
    """Also binds the request to the plan, so that a backup during the question does not change what is restored."""
    with show_elapsed_time("reading the repository"):
        plan = _post(client, "/restore-plan", RestorePlan, body)
    body.snapshot, body.node = plan.snapshot.id, plan.node_id
    output.warn(plan.snapshot.warning, plan.warning)
    return text.restore_plan(body.name, plan, time.time_ns())


def _describe_interrupted_download(client: Client, body: BackupBody) -> str:
    """Hanging up cancels the download. But it may just have ended, so only the manager knows what is live."""
    if not body.replace:
        return "interrupted. No data was replaced; shoal volume ls lists a new volume if it was complete"
    poll = Poll(CANCELLING_S)
    with contextlib.suppress(ShoalError), client.timeout(CANCELLING_S * 5):  # as for a backup without a service
        while not poll.expired:
            for row in client.get("/swarm/volumes", SwarmVolumes, service=body.name).volumes:
                if row.transfer is not None and row.transfer.kind == "restore":
                    return text.describe_interruption(row.transfer, body.name, "the restored data")
            poll.pause()
        return (
            f"interrupted, and the restore is cancelled: {body.name} keeps the data that it has. "
            f"shoal timeline {body.name} lists the restores that have finished"
        )
    return (
        "interrupted. That cancels the restore, unless its download was complete. "
        "In that case, shoal volume ls lists the replaced data as VOLUME.old-TIME"
    )
