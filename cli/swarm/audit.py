"""`shoal audit`: who changed what, from the audit logs of all nodes."""

import sys
import time
from collections.abc import Sequence

import msgspec

from api.errors import InvalidArgument, Unavailable
from api.types.audit import RESULTS, TAIL_MAX, AuditEntry, AuditReport
from base.clock import NS
from cli import output
from cli.parser import SERVICE, STACK, Parser
from cli.swarm.common.connection import connect
from cli.swarm.common.times import since_of


def main(words: Sequence[str]) -> str:
    """Raises Unavailable, after the other entries, if a node has not responded."""
    parser = Parser(
        "audit",
        "Show who changed, executed or copied what, and who was denied. On a manager, for all nodes.",
        ["shop_web --since 1d", "--user ann --action exec", "--result denied --json"],
    )
    add = parser.add_argument
    add("name", nargs="?", metavar=f"{STACK}|{SERVICE}", help="only this stack, service or other object, by name or ID")
    add("--since", metavar="TIME", help="a duration such as 90m or 2d, or a time such as 2026-01-31T14:00:00Z")
    add("--until", metavar="TIME", help="the end, in the same form")
    add("--user", help="only this user or certificate name")
    add("--action", help="only this action, or those with this part: service.update, service, remove")
    add("--result", choices=RESULTS, help="only requests with this result")
    add(
        "-n",
        "--tail",
        type=int,
        default=100,
        metavar="ENTRIES",
        help=f"the last entries (default 100, at most {TAIL_MAX})",
    )
    add("--json", action="store_true", help="print one JSON object for each entry")
    parser.add_target()
    args = parser.parse(words)
    times = {name: _parse_time_option(name, getattr(args, name)) for name in ("since", "until")}
    wanted = {name: getattr(args, name) for name in ("user", "action", "result", "tail")}
    with connect(args, changes=False) as client:
        report = client.get("/audit", AuditReport, object=args.name, **times, **wanted)
    if args.json:
        for entry in report.entries:
            output.print_line(msgspec.json.encode(entry).decode())
    elif report.entries:
        titles = ("TIME", "USER", "NODE", "ACTION", "OBJECT", "RESULT", "SUMMARY")
        output.write(sys.stdout, output.format_table([titles, *map(_format_row, report.entries)]) + "\n")
    else:
        output.note("no entries")
    if report.more:
        output.note(f"these are the last {args.tail} entries: use --tail or --until for earlier ones")
    if not report.swarm:
        output.note("this node is not a manager, so it shows only its own log")
    output.warn(*(f"node {missing.node} did not respond: {missing.reason}" for missing in report.missing))
    if report.missing:
        raise Unavailable(
            f"the audit log may be incomplete without {', '.join(missing.node for missing in report.missing)}"
        )
    return ""


def _parse_time_option(name: str, text: str | None) -> str | None:
    try:
        moment = since_of(text, time.time_ns())
    except InvalidArgument as error:
        raise InvalidArgument(error.message.replace("--since", f"--{name}", 1)) from None
    return f"{moment // NS}.{moment % NS:09d}" if text else None


def _format_row(entry: AuditEntry) -> tuple[str, ...]:
    user = entry.user if entry.via in ("", "unix") else f"{entry.user or entry.address} ({entry.via})"
    node = f"{entry.node} > {entry.forwarded_to}" if entry.forwarded_to else entry.node
    result = f"failed ({entry.status})" if entry.result == "failed" and entry.status >= 400 else entry.result
    return output.format_time(entry.time), user, node, entry.action, entry.object[:60], result, "; ".join(entry.summary)
