"""What clients read of services' logs: frames that say whose each line is, and what went wrong as the last one."""

from collections.abc import AsyncIterator

import pytest

from api.errors import Unavailable
from api.server.routers.service_logs import stream_output
from api.types.logs import LogEntry, LogPiece, LogsMessage
from api.types.stream import LogOptions
from api.wire.stdcopy import encode_frame
from base.clock import NS

PIECE = LogPiece(
    task_id="t1",
    node_id="n1",
    attributes={"tier": "a b", "com.docker.swarm.node.id": "another"},
    lines=[LogEntry(NS, b"one\n"), LogEntry(2 * NS + 5, b"two\n", True)],
)
CONTEXT = b"com.docker.swarm.node.id=n1,com.docker.swarm.service.id=s1,com.docker.swarm.task.id=t1,tier=a+b "


async def read(options: LogOptions, *, framed: bool, broken: bool = False) -> bytes:
    async def messages() -> AsyncIterator[LogsMessage]:
        yield LogsMessage(pieces=[PIECE])
        if broken:
            raise Unavailable("no leader")
        yield LogsMessage(incomplete="node n2 is away")

    return b"".join([piece async for piece in stream_output(messages(), options, "s1", framed=framed)])


@pytest.mark.parametrize("details", [False, True])
async def test_log_lines_name_their_task(details: bool) -> None:
    seen = await read(LogOptions(timestamps=True, details=details), framed=True)
    context = CONTEXT if details else b""
    assert seen == (
        encode_frame(1, b"1970-01-01T00:00:01.000000000Z " + context + b"one\n")
        + encode_frame(2, b"1970-01-01T00:00:02.000000005Z " + context + b"two\n")
        + encode_frame(3, b"Error grabbing logs: node n2 is away\n")
    )


async def test_a_terminals_output_has_no_frames() -> None:
    assert await read(LogOptions(), framed=False) == b"one\ntwo\nError grabbing logs: node n2 is away\n"


async def test_an_error_after_the_first_logs_is_sent_in_the_stream() -> None:
    assert (await read(LogOptions(), framed=True, broken=True)).endswith(
        encode_frame(3, b"Error grabbing logs: no leader\n")
    )
