"""`shoal timeline`: past events, failed tasks and problems."""

import time
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from api.client.client import Client
from api.errors import InvalidArgument, NotFound
from api.types.history import ENTRIES_MAX, EVENT, KINDS, Timeline, TimelineEntryView
from base.clock import NS, parse_time
from cli import output
from cli.parser import NODE, SERVICE, Parser
from cli.swarm.common import project
from cli.swarm.common.connection import connect
from cli.swarm.common.times import since_of


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "timeline",
        "List past deployments and other events, failed tasks, problems and alerts, the oldest first.",
        ["--since 12h", "shop_web --kind task", "--node w1 --json"],
    )
    add = parser.add_argument
    add("service", nargs="?", metavar=SERVICE, help="a service or a stack, also a removed one")
    add("--node", metavar=NODE, help="only this node and its tasks")
    add("--kind", action="append", choices=KINDS, help="only such entries; can be repeated")
    add("--since", metavar="TIME", help="a duration such as 90m or 2d, or a time such as 2026-01-31T14:00:00Z")
    add(
        "-n", "--tail", type=int, default=100, metavar="ENTRIES", help=f"the last 100 by default, {ENTRIES_MAX} at most"
    )
    add("--json", action="store_true", help="print JSON")
    parser.add_target()
    args = parser.parse(words)
    if not 1 <= args.tail <= ENTRIES_MAX:
        raise InvalidArgument(f"invalid --tail {args.tail}: use a number from 1 to {ENTRIES_MAX}")
    query = {"node": args.node, "kind": ",".join(args.kind or ()), "limit": args.tail}
    since = str(since_of(args.since, time.time_ns()) // NS)
    with connect(args, changes=False, needs_leader=False) as client:
        if args.node:
            _choose_query_parameter(client, args.node, "node")
        if args.service:
            args.service = project.full_name(client, args.service)
            query[_choose_query_parameter(client, args.service, "service", "stack")] = args.service
        timeline = client.get("/swarm/timeline", Timeline, since=since, **query)
    output.warn(
        *(f"the entries of manager {missing.node} are missing: {missing.reason}" for missing in timeline.missing)
    )
    if args.json:
        return output.as_json(timeline)
    output.warn("there are older entries: raise --tail to see them" if timeline.more else "")
    rows = [
        (_format_local_time(entry.time), entry.kind, output.make_printable(_format_entry(entry)))
        for entry in reversed(timeline.entries)
    ]
    return output.format_table([("TIME", "KIND", "WHAT"), *rows]) if rows else "the timeline has no such entries"


def _choose_query_parameter(client: Client, name: str, *choices: str) -> str:
    """The first one for which the timeline knows the name. Raises NotFound."""
    for choice in choices:
        query: dict[str, Any] = {choice: name, "limit": 1}
        if client.get("/swarm/timeline", Timeline, **query).entries:
            return choice
    raise NotFound(f"the timeline has no entries about a {' or '.join(choices)} named {name}")


def _format_local_time(moment: str) -> str:
    return datetime.fromtimestamp(parse_time(moment) // NS).astimezone().strftime("%Y-%m-%d %H:%M:%S")


def _format_entry(entry: TimelineEntryView) -> str:
    subject = f"{entry.type} {entry.name or entry.id} " if entry.kind == EVENT else ""
    end = " (ongoing)" if entry.ongoing else f" (until {_format_local_time(entry.ended)})" if entry.ended else ""
    reason = f": {entry.reason}" if entry.reason else ""
    return subject + entry.text + reason + end
