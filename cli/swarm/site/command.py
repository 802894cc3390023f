"""The command line of `shoal site`."""

import argparse
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from api.client.client import Client
from api.errors import InvalidArgument
from api.types.site import DEFAULT_KEEP, KEEP_ALL
from cli import consent
from cli.parser import Parser
from cli.swarm.common.connection import connect
from cli.swarm.site import backup, restore

TIMEOUT_S: Final = 600
BACKUP_TIMEOUT_S: Final = 3600
"""A first backup uploads every build, after the backups of volumes that are running."""
_SOURCE: Final = "--repository s3:s3.example.com/my-bucket --credentials backup.env"

Run = Callable[[Client, argparse.Namespace], str]


def _build_parser() -> Parser:
    parser = Parser("site", "Back up the whole site to one repository, and restore it on new hosts.", ["", "backup"])
    parser.add_target()
    parser.set_defaults(run=backup.show_status, json=False)
    commands = parser.add_subparsers(metavar="COMMAND")

    def command(name: str, run: Run, purpose: str, *examples: str) -> Parser:
        description = f"{purpose[0].upper()}{purpose[1:]}."
        subparser: Parser = commands.add_parser(name, help=purpose, description=description, examples=examples)
        subparser.set_defaults(run=run)
        subparser.add_target(nested=True)
        return subparser

    status = command("status", backup.show_status, "show the last backup, and the data that has none (default)", "")
    setting = command(
        "set",
        backup.configure,
        "turn the backup on or change its settings, and make a backup",
        f"{_SOURCE} --key-file site.key",
        "--credentials new.env",
    )
    _add_source(setting, required=False)
    setting.add_argument("--key-file", type=Path, metavar="FILE", help="the key of the state; created if it is missing")
    retention = (
        f"the snapshots to keep of the state and of data without a label, or {KEEP_ALL} (default {DEFAULT_KEEP})"
    )
    setting.add_argument("--keep", default="", metavar="RULES", help=retention)
    setting.add_argument("--new-repository", action="store_true", help="accept another repository at the same location")
    setting.add_argument("-y", "--yes", action="store_true", help="confirm that you have stored the key")
    consent.add_flags(command("off", backup.turn_off, "stop backing up the site", ""))
    backing_up = command(
        "backup",
        backup.back_up,
        "back up the state, the builds, and data without a snapshot of the last day",
        "",
        "--check",
    )
    backing_up.add_argument("--check", action="store_true", help="also read the whole repository, and remove old ones")
    for awaiting in (setting, backing_up):
        limit = f"how long to wait for the backup (default {BACKUP_TIMEOUT_S})"
        awaiting.add_argument("--timeout", type=int, default=BACKUP_TIMEOUT_S, metavar="SECONDS", help=limit)
    listing = command("snapshots", backup.list_snapshots, "list the site backups in a repository", "", _SOURCE)
    _add_source(listing, required=False)
    listing.add_argument("--key-file", type=Path, metavar="FILE", help="list only the backups that this key opens")
    forgetting = command("forget", backup.forget, "remove the snapshots of a swarm that is no longer the site", "SWARM")
    forgetting.add_argument("swarm", metavar="SWARM", help="its ID, from shoal site snapshots")
    for printing in (status, listing):
        printing.add_argument("--json", action="store_true", help="print JSON")
    restoring = command(
        "restore",
        restore.restore,
        "restore the state, the builds and the volumes into a new swarm",
        f"{_SOURCE} --key-file site.key --take-over",
    )
    _add_restore(restoring)
    taking_over = command("take-over", restore.take_over, "declare a rehearsal or a replaced swarm to be the site", "")
    taking_over.add_argument("--force", action="store_true", help="also if the old swarm has made newer backups")
    for asking in (forgetting, restoring, taking_over):
        consent.add_flags(asking)
    return parser


def _add_source(parser: Parser, *, required: bool) -> None:
    forms = "s3:HOST/BUCKET, sftp:USER@HOST:/PATH, or a directory that all nodes share"
    parser.add_argument("--repository", default="", required=required, metavar="LOCATION", help=forms)
    variables = "a file with RESTIC_PASSWORD=... and the storage's keys"
    parser.add_argument("--credentials", type=Path, required=required, metavar="FILE", help=variables)


def _add_restore(parser: Parser) -> None:
    _add_source(parser, required=True)
    parser.add_argument("--key-file", type=Path, required=True, metavar="FILE", help="the key from shoal site set")
    purpose = parser.add_mutually_exclusive_group()
    purpose.add_argument("--take-over", action="store_true", help="the old swarm is gone, and this one replaces it")
    purpose.add_argument("--rehearsal", action="store_true", help="make a copy that does not disturb the old swarm")
    parser.add_argument("--snapshot", default="", metavar="ID", help="the snapshot of the state (default: the newest)")
    successor = "the new node that takes an old one's place (default: by name, then by role)"
    parser.add_argument("--node", action="append", default=[], metavar="OLD=NEW", help=successor)
    parser.add_argument("--allow-empty-volumes", action="store_true", help="start services whose data has no backup")
    limit = f"time limit for the services to start (default {TIMEOUT_S})"
    parser.add_argument("--timeout", type=int, default=TIMEOUT_S, metavar="SECONDS", help=limit)


def main(words: Sequence[str]) -> str:
    args = _build_parser().parse(words)
    if getattr(args, "timeout", TIMEOUT_S) <= 0:
        raise InvalidArgument(f"invalid --timeout {args.timeout}: it must be at least 1 second")
    with connect(args, changes=args.run not in (backup.show_status, backup.list_snapshots)) as client:
        text: str = args.run(client, args)
    return text
