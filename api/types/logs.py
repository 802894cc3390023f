"""Logs of services and tasks on their way through a swarm: from nodes to the leader, and from the leader to the
client's manager. Lines travel in the form of the log files; the client's manager brings them into the client's form."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from api.types.base import Api, Record

INCOMPLETE = (
    "rpc error: code = Unknown desc = warning: incomplete log stream. some logs could not be retrieved for the "
    "following reasons: "
)
"""The beginning of `LogsMessage.incomplete`, in dockerd's words."""
SEEN_MAX = 10_000
"""Number of remembered cursors; the tasks with the latest lines stay."""


class LogEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A line with its newline, or a part of a long line without."""

    time_ns: int
    data: bytes
    stderr: bool = False


class LogCursor(Record, frozen=True, kw_only=True):
    """A reader's position in a task's log. Lines written together have the same time, so a cursor is the time of the
    last sent line and the number of sent lines with this time."""

    time_ns: int
    lines: int = 0


class LogsWanted(Record, frozen=True, kw_only=True):
    """A client's request: the logs of a service's tasks, or of a single task."""

    service_id: str = ""
    task_id: str = ""
    """Empty: all tasks of the service."""
    stdout: bool = False
    stderr: bool = False
    follow: bool = False
    since_ns: int = 0
    tail: int = -1
    """Lines from the end of each task's log; -1 is all."""
    begun_ns: int = 0
    """The time of the client's request. A follower gets all lines of tasks made later."""
    seen: dict[str, LogCursor] = {}
    """By task: the client has everything up to this cursor, and is to get all the rest."""


class LogsOrder(Record, frozen=True, kw_only=True):
    """An order for logs to a node, in force while its session messages contain the order."""

    id: str
    wanted: LogsWanted


class LogPiece(Record, frozen=True, kw_only=True):
    """Lines of a task."""

    task_id: str
    lines: list[LogEntry] = []
    from_ns: int = 0
    """Without lines: the reader wants nothing older from this task."""
    attributes: dict[str, str] = {}
    """The attributes of every line, chosen by the container's log options."""
    error: str = ""
    """Why the task's log can't be read."""
    node_id: str = ""
    """The sending node: filled in by the leader, from the certificate."""


class LogsPublish(Record, frozen=True, kw_only=True):
    """The next pieces of an order, from a node; answered after they were taken. The first message has no pieces, and
    signals that the node is about to read."""

    session_id: str
    order_id: str
    pieces: list[LogPiece] = []
    done: bool = False
    """The last message of the order."""


class LogsTaken(Record, frozen=True, kw_only=True):
    pass


class LogsMessage(Record, frozen=True, kw_only=True):
    """From the leader. The first is empty: the nodes are being asked."""

    pieces: list[LogPiece] = []
    incomplete: str = ""
    """In the last message: the missing logs, and the reason."""


def advance(seen: dict[str, LogCursor], pieces: Iterable[LogPiece]) -> None:
    """Take note of sent lines."""
    for piece in pieces:
        cursor = seen.pop(piece.task_id, None)
        if piece.lines:
            last = piece.lines[-1].time_ns
            same = 0
            for line in reversed(piece.lines):
                if line.time_ns != last:
                    break
                same += 1
            if same == len(piece.lines) and cursor is not None and cursor.time_ns == last:
                same += cursor.lines
            cursor = LogCursor(time_ns=last, lines=same)
        elif cursor is None and piece.from_ns:
            cursor = LogCursor(time_ns=piece.from_ns)
        if cursor is not None:
            seen[piece.task_id] = cursor
    while len(seen) > SEEN_MAX:
        del seen[next(iter(seen))]


class LogLineView(Api, kw_only=True):
    time: int
    """Nanoseconds since 1970, by the node's clock."""
    data: bytes
    stderr: bool


class LogBatchView(Api, kw_only=True, omit_defaults=True):
    """A line of the response to `GET /swarm/logs`: output of one task, or what is missing of a service's logs."""

    service_id: str
    task_id: str = ""
    node_id: str = ""
    lines: list[LogLineView] = []
    error: str = ""
