"""The command line of `shoal env`."""

import argparse
import re
from collections.abc import Callable, Sequence
from pathlib import Path

from api.client.client import Client
from api.errors import Cancelled, InvalidArgument
from api.types.stacks import TIMEOUT_S
from cli import output
from cli.parser import STACK, Parser
from cli.swarm.common.connection import connect
from cli.swarm.deploy.flags import add_arguments
from cli.swarm.deploy.plan import dataplan
from cli.swarm.env import change, importing, moving, reading

Run = Callable[[Client, argparse.Namespace], str]


def _build_parser() -> Parser:
    parser = Parser(
        "env",
        "Store a stack's variables and secret files in the swarm, so that any clone can deploy it.",
        ["import", "set API_KEY=abc123", "ls --stack shop-staging"],
    )
    parser.add_target()
    parser.set_defaults(run=reading.list_values, stack=None, json=False, changes=False, return_to_data=[])
    commands = parser.add_subparsers(metavar="COMMAND")

    def command(name: str, run: Run, purpose: str, *examples: str, changes: bool = False) -> Parser:
        description = f"{purpose[0].upper()}{purpose[1:]}."
        subparser: Parser = commands.add_parser(name, help=purpose, description=description, examples=examples)
        subparser.set_defaults(run=run, changes=changes)
        subparser.add_argument("--stack", metavar=STACK, help="default: the stack of this directory's Compose file")
        return subparser

    importer = command(
        "import",
        importing.import_values,
        "store the project's private files, without a deployment",
        "",
        "db_password.txt",
        "--stack shop-staging -f compose.yaml -f compose.staging.yaml --env-file .env.staging",
        changes=True,
    )
    add = importer.add_argument
    add("paths", nargs="*", metavar="FILE", help="store only these files, also over stored values")
    add("-f", "--file", action="append", default=[], help="a Compose file to record for the stack; repeatable")
    add("--env-file", action="append", default=[], help="variables for the Compose file (default: .env); repeatable")
    add("--profile", action="append", default=[], help="a profile to record for the stack; repeatable")
    add(
        "-y",
        "--yes",
        action="store_true",
        help="do not ask for confirmation before variables are added to a stored file",
    )
    listing = command("ls", reading.list_values, "list the names, and who has changed each (default)", "")
    listing.add_argument("--json", action="store_true", help="print JSON, with one object per value")
    getter = command("get", reading.print_value, "print one value", "API_KEY", "db_password.txt --previous")
    getter.add_argument("name", metavar="NAME", help="a variable, a stored file, or FILE:VARIABLE")
    getter.add_argument("--previous", action="count", default=0, help="the value before; repeat it to go further back")
    setter = command(
        "set",
        change.set_values,
        "change values, and update the services that use them",
        "MAINTENANCE=true",
        "API_KEY",
        "db_password.txt <new.txt",
        changes=True,
    )
    setter.add_argument("names", nargs="+", metavar="NAME[=VALUE]", help="without a value, it is read from the input")
    remover = command(
        "unset", change.unset_values, "remove values, and update the services that use them", "DEBUG", changes=True
    )
    remover.add_argument("names", nargs="+", metavar="NAME", help="a variable, a stored file, or FILE:VARIABLE")
    mover = command(
        "mv", moving.move_file, "rename a stored file, without a deployment", "web.env app.env", changes=True
    )
    mover.add_argument("old", metavar="OLD", help="a stored file, or a recorded Compose file")
    mover.add_argument("new", metavar="NEW", help="its new path in the project")
    exporter = command("export", reading.export_files, "write the stored files to a directory", "~/shop-values")
    exporter.add_argument("directory", type=Path, metavar="DIRECTORY", help="created if it is missing")
    clearer = command("clear", reading.clear_values, "delete the values, and return to local files", "", changes=True)
    clearer.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")
    for rolling in (setter, remover):
        add_arguments(rolling, can_detach=False, is_nested=True)
    for locking in (importer, mover, clearer):
        locking.add_argument("--dry-run", action="store_true", help="only say what would change")
        wait = f"how long to wait for a running deployment (default {TIMEOUT_S})"
        locking.add_argument("--timeout", type=int, default=TIMEOUT_S, metavar="SECONDS", help=wait)
    for other in (importer, listing, getter, mover, exporter, clearer):
        other.add_target(nested=True)
    return parser


def main(words: Sequence[str]) -> str:
    args = dataplan.parse(_build_parser(), words)
    if args.stack is not None and not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", args.stack):
        raise InvalidArgument(f"invalid stack name {args.stack!r}: use lowercase letters, digits, - and _")
    run: Run = args.run
    try:
        with connect(args, changes=args.changes and not args.dry_run) as client:
            result = run(client, args)
        return output.with_target(result) if args.changes else result
    except KeyboardInterrupt:
        raise Cancelled("interrupted. Run the command again to complete it") from None
