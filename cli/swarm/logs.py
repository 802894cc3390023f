"""`shoal logs STACK|SERVICE`: the output of all tasks, in the order of time."""

import argparse
import contextlib
import os
import queue
import re
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from api.client.client import Client
from api.client.responses import decode
from api.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from api.types.labels import STACK_LABEL
from api.types.logs import LogBatchView
from api.types.logsearch import LogSearchMessage
from api.types.swarm_views import NodeView, ServiceView, TaskView
from api.wire.loglines import visible_text
from base.clock import NS, parse_time, rfc3339nano
from cli import output
from cli.parser import SERVICE, STACK, Parser
from cli.swarm import accesslog
from cli.swarm.common import project
from cli.swarm.common.connection import connect
from cli.swarm.common.services import services_named
from cli.swarm.common.times import since_of

QUIET_S: Final = 0.2
HOLD_S: Final = 2.0
"""With --follow, lines are held back to be sorted: until none has come for `QUIET_S`, but no longer than this."""
COLOURS: Final = ("36", "33", "32", "35", "34")


class Line(NamedTuple):
    time: int
    source: str
    data: bytes


def _build_parser() -> Parser:
    parser = Parser(
        "logs",
        "Print the logs of all tasks of a stack or service, from all nodes, in the order of time. With --since, "
        "--until or --grep, and for a removed stack or service, also the logs that nodes have kept of removed tasks.",
        [
            "",
            "shop --since 1h --until 30m",
            "shop_web -f --tail 10",
            "shop --grep '(?i)error|timeout' -t",
            "shop --access",
        ],
    )
    add = parser.add_argument
    add("name", nargs="?", metavar=f"{STACK}|{SERVICE}", help="default: the stack of this directory's Compose file")
    add("-f", "--follow", action="store_true", help="also print new lines, until Ctrl-C")
    add("--since", metavar="TIME", help="a duration such as 90m or 2d, or a time such as 2026-01-31T14:00:00Z")
    add("--until", metavar="TIME", help="only lines before this time, written as for --since")
    add("--grep", metavar="PATTERN", help="only lines that match this regular expression")
    add("-n", "--tail", type=int, metavar="LINES", help="only the last lines of each task, before --grep")
    add("--slot", type=int, metavar="NUMBER", help="only the lines of this replica of each service")
    add("-t", "--timestamps", action="store_true", help="print the time of each line")
    add("--access", action="store_true", help="print the HTTP proxy's log of requests instead; --tail counts for all")
    add("--json", action="store_true", help="with --access: print one JSON object for each request")
    parser.add_target()
    return parser


def main(words: Sequence[str]) -> str:
    """Raises Unavailable, after the other lines, if some logs are missing."""
    args = _build_parser().parse(words)
    since, pattern = since_of(args.since, time.time_ns()), pattern_of(args.grep)
    args.until = _parse_until(args, since)
    if args.json and not args.access:
        raise InvalidArgument("--json needs --access")
    if args.tail is not None and args.tail < 0 and args.until is not None:
        raise InvalidArgument("--tail needs a number from 0")
    if args.slot is not None and (args.access or args.slot < 1):
        raise InvalidArgument("--slot needs a number from 1, and does not work with --access")
    with connect(args, changes=False) as client:
        args.name = project.full_name(client, args.name)
        try:
            services = services_named(client, args.name)
        except NotFound:
            if args.access or not _print_removed(client, args, since):
                raise
            return ""
        if args.access:
            names = [str(service.spec["Name"]) for service in services]
            accesslog.show(
                client,
                names,
                follow=args.follow,
                tail=args.tail,
                since=_format_seconds(since),
                until_ns=args.until,
                pattern=pattern,
                as_json=args.json,
            )
        else:
            _print_logs(client, services, args, since, pattern)
    return ""


def _parse_until(args: argparse.Namespace, since: int) -> int | None:
    if args.until is None:
        return None
    if args.follow:
        raise InvalidArgument("use either --follow or --until, not both")
    until = since_of(args.until, time.time_ns(), "--until")
    if until <= since:
        raise InvalidArgument(f"--until {args.until} is not later than --since {args.since or '1970-01-01'}")
    return until


def _format_seconds(moment: int) -> str:
    return f"{moment // NS}.{moment % NS:09d}"


def pattern_of(text: str | None) -> re.Pattern[str] | None:
    """Raises InvalidArgument."""
    try:
        return None if text is None else re.compile(text)
    except re.error as error:
        raise InvalidArgument(f"invalid --grep {text}: {error}") from None


class _Found(NamedTuple):
    """The result of a search on the nodes."""

    lines: list[Line]
    tasks: set[str]
    missing: list[str]


def _search_logs(client: Client, args: argparse.Namespace, since: int, **selection: object) -> _Found:
    result = _Found([], set(), [])
    # The nodes count from the end of a log, so with --until the last lines are chosen here.
    tail = args.tail if args.until is None else None
    query = {"since": _format_seconds(since), "tail": tail, "grep": args.grep, **selection}
    by_task: dict[str, deque[Line]] = {}
    for lines in client.stream_lines("/swarm/logs/search", **query):
        for message in (decode(line, LogSearchMessage) for line in lines):
            source = f"{message.task}@{message.node}"
            found = (Line(_parse_line_time(line.time), source, line.text.encode()) for line in message.lines)
            kept = by_task.setdefault(message.task_id, deque(maxlen=None if args.until is None else args.tail))
            kept.extend(line for line in found if args.until is None or line.time < args.until)
            result.tasks.update([message.task_id] if message.task_id else [])
            if message.missing:
                result.missing.append(f"node {message.node}: {message.missing}")
    result.lines.extend(line for kept in by_task.values() for line in kept)
    return result


def _parse_line_time(text: str) -> int:
    """0 for a damaged time."""
    try:
        return parse_time(text)
    except ValueError:
        return 0


def _print_removed(client: Client, args: argparse.Namespace, since: int) -> bool:
    """Returns whether a node has logs of a service or stack with this name."""
    result = _search_logs(client, args, since, services=args.name, stack=args.name)
    if not result.tasks:
        output.warn(*(f"cannot look for kept logs on {missing}" for missing in result.missing))
        return False
    _Printer(timestamps=args.timestamps, slot=args.slot).print(result.lines)
    _raise_if_logs_missing(result.missing)
    return True


def _raise_if_logs_missing(missing: Sequence[str]) -> None:
    if missing:
        raise Unavailable("\n".join(["some logs are missing:", *missing]))


def _print_logs(
    client: Client,
    services: Sequence[ServiceView],
    args: argparse.Namespace,
    since: int,
    pattern: re.Pattern[str] | None,
) -> None:
    printer, result = _Printer(timestamps=args.timestamps, slot=args.slot), None
    if args.since is not None or args.until is not None or args.grep is not None:
        stack = args.name if (services[0].spec.get("Labels") or {}).get(STACK_LABEL) == args.name else ""
        stack = "" if any(service.spec["Name"] == args.name for service in services) else stack
        wanted = ",".join(str(service.spec["Name"]) for service in services)
        result = _search_logs(client, args, since, services=wanted, stack=stack, removed=args.follow)
    held, missing = (result.lines, result.missing) if result else ([], [])
    if result and not args.follow:
        printer.print(held)
        _raise_if_logs_missing(missing)
        return
    output.warn(*missing if args.follow else ())
    names, joiner = _Names(client, services), Joiner()
    query = {"follow": args.follow, "tail": args.tail, "since": _format_seconds(since)}
    for batch in _stream_batches(client, {"services": ",".join(service.id for service in services), **query}):
        if batch is None:
            if args.follow:
                printer.print(held)
                held.clear()
        elif batch.error:
            missing.append(f"{names.service(batch)}: {names.with_hostnames(batch.error)}")
            output.warn(*missing[-1:] if args.follow else ())
        elif not result or batch.task_id not in result.tasks:
            held += _filter_lines(joiner.lines(batch, names.task_label(batch)), pattern)
    printer.print([*held, *_filter_lines(joiner.rest(), pattern)])
    _raise_if_logs_missing(missing)


def _filter_lines(lines: Sequence[Line], pattern: re.Pattern[str] | None) -> list[Line]:
    return [line for line in lines if pattern is None or pattern.search(_text_of(line))]


def _text_of(line: Line) -> str:
    return visible_text(line.data.decode(errors="replace"))


def _stream_batches(client: Client, query: dict[str, object]) -> Iterator[LogBatchView | None]:
    """None: it is time to print. A broken connection becomes a batch with an error."""
    arrived: queue.Queue[LogBatchView | None] = queue.Queue(64)

    def receive() -> None:
        try:
            for lines in client.stream_lines("/swarm/logs", stdout=1, stderr=1, **query):
                for line in lines:
                    arrived.put(decode(line, LogBatchView))
        except ShoalError as error:
            arrived.put(LogBatchView(service_id="", error=error.message))
        finally:
            arrived.put(None)

    threading.Thread(target=receive, name="logs", daemon=True).start()
    printed = time.monotonic()
    while True:
        with contextlib.suppress(queue.Empty):
            if (batch := arrived.get(timeout=QUIET_S)) is None:
                return
            yield batch
            if time.monotonic() - printed < HOLD_S:
                continue
        yield None
        printed = time.monotonic()


class Joiner:
    """Joins the parts in which a long line is logged. Pure."""

    def __init__(self) -> None:
        self._begun: dict[tuple[str, bool], list[Line]] = {}

    def lines(self, batch: LogBatchView, source: str) -> list[Line]:
        complete = []
        for part in batch.lines:
            key = (batch.task_id, part.stderr)
            self._begun.setdefault(key, []).append(Line(part.time, source, part.data))
            if part.data.endswith(b"\n"):
                line = _join(self._begun.pop(key))
                complete.append(line._replace(data=line.data[:-1].removesuffix(b"\r")))
        return complete

    def rest(self) -> list[Line]:
        """Last lines that have no newline."""
        return [_join(parts) for parts in self._begun.values()]


def _join(parts: Sequence[Line]) -> Line:
    return parts[0] if len(parts) == 1 else parts[0]._replace(data=b"".join(part.data for part in parts))


class _Names:
    def __init__(self, client: Client, services: Sequence[ServiceView]) -> None:
        self._client = client
        self._services = {service.id: str(service.spec["Name"]) for service in services}
        self._tasks: dict[str, int] = {}
        self._nodes: dict[str, str] = {}
        self._load()

    def _load(self) -> None:
        """During an election, IDs have to do."""
        with contextlib.suppress(ShoalError):
            self._nodes |= {node.id: node.description.hostname for node in self._client.get("/nodes", list[NodeView])}
            tasks = self._client.get("/tasks", list[TaskView], filters={"service": list(self._services)})
            self._tasks |= {task.id: task.slot or 0 for task in tasks}

    def service(self, batch: LogBatchView) -> str:
        return self._services.get(batch.service_id, "all services")

    def task_label(self, batch: LogBatchView) -> str:
        if batch.task_id not in self._tasks:
            self._load()
        slot = self._tasks.setdefault(batch.task_id, 0)
        name = f"{self.service(batch)}.{slot}" if slot else self.service(batch)
        return f"{name}@{self._nodes.get(batch.node_id) or batch.node_id}"

    def with_hostnames(self, text: str) -> str:
        return re.sub(r"\b[a-z0-9]{25}\b", lambda match: self._nodes.get(match[0]) or match[0], text)


class _Printer:
    """A pipe gets the bytes as they were logged. A terminal gets no control characters."""

    def __init__(self, *, timestamps: bool, slot: int | None = None) -> None:
        self._timestamps = timestamps
        self._slot = slot
        self._colours: dict[str, str] = {}

    def print(self, lines: Sequence[Line]) -> None:
        if self._slot is not None:  # a source is SERVICE.SLOT@NODE, and a service's name has no dot
            lines = [line for line in lines if line.source.partition("@")[0].split(".")[1:2] == [str(self._slot)]]
        for source in sorted({line.source for line in lines}):
            self._colours.setdefault(source, COLOURS[len(self._colours) % len(COLOURS)])
        width, terminal = max(map(len, self._colours), default=0), sys.stdout.isatty()
        prefixes = {
            source: output.apply_style(f"{output.make_printable(source):<{width}} | ", colour, sys.stdout).encode()
            for source, colour in self._colours.items()
        }
        try:
            for line in sorted(lines, key=lambda line: line.time):
                data = _text_of(line).encode() if terminal else line.data
                stamp = f"{rfc3339nano(line.time)} ".encode() if self._timestamps else b""
                sys.stdout.buffer.write(prefixes[line.source] + stamp + data + b"\n")
            sys.stdout.buffer.flush()
        except BrokenPipeError:  # as with `| head`
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            raise SystemExit(0) from None
