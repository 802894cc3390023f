"""Prints the access logs of the HTTP proxies, for `shoal logs --access` and `shoal http logs`."""

import re
import sys
from collections import deque
from collections.abc import Sequence

from api.client.client import Client
from api.client.responses import decode
from api.errors import Unavailable
from api.types.accesslog import AccessMessage, AccessRequest
from base.clock import parse_time
from base.text import human_size
from cli import output

_TASK_ID_CHARACTERS = 4


def show(
    client: Client,
    services: Sequence[str],
    *,
    follow: bool,
    tail: int | str | None,
    since: str | None = None,
    until_ns: int | None = None,
    pattern: re.Pattern[str] | None = None,
    as_json: bool = False,
) -> None:
    """Without `services`, all requests. Raises Unavailable after the other nodes' lines if a node's are missing."""
    missing = []
    # The nodes count from the end of their logs, so the last lines before a time are chosen here.
    last = deque[str](maxlen=int(tail)) if until_ns is not None and tail is not None else None
    for lines in client.stream_lines(
        "/swarm/http/logs", service=",".join(services), follow=follow, tail=tail if last is None else None, since=since
    ):
        texts = []
        for line in lines:
            message = decode(line, AccessMessage)
            if message.request is None:
                missing.append(message.node)
                output.warn(f"requests of node {message.node} are missing: {message.missing}")
            elif until_ns is not None and parse_time(message.request.time) >= until_ns:
                continue
            elif pattern is None or pattern.search(_format_request(message.node, message.request)):
                texts.append(line.decode() if as_json else _format_request(message.node, message.request))
        if last is not None:
            last.extend(texts)
            continue
        try:
            sys.stdout.write("".join(f"{output.make_printable(text)}\n" for text in texts))
            sys.stdout.flush()
        except BrokenPipeError:  # as after `| head`
            output.write(sys.stdout, "\n")
            return
    for text in last or ():
        output.print_line(text)
    if missing:
        raise Unavailable(f"the access log is incomplete without {', '.join(sorted(missing))}")


def _format_request(node: str, request: AccessRequest) -> str:
    seconds, _, fraction = request.time.removesuffix("Z").partition(".")
    slot, dot, task_id = request.task.rpartition(".")
    fields = (
        f"{seconds}.{fraction[:3]:0<3}Z",
        *(node, request.client, request.method, request.host + request.path, str(request.status or "")),
        *(human_size(request.bytes), f"{request.duration_ms}ms", slot + dot + task_id[:_TASK_ID_CHARACTERS]),
    )
    wait = f"waited {request.waited_ms}ms for a task" if request.waited_ms else ""
    notes = "; ".join(filter(None, (wait, request.reason)))
    return " ".join(field or "-" for field in fields) + (f" ({notes})" if notes else "")
