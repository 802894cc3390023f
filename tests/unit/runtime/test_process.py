"""The daemon's end of a monitor's socket, with a monitor that says what the test wants."""

import asyncio
import socket
from pathlib import Path

from worker.engine.interfaces import STDOUT
from worker.engine.runtime import frames
from worker.engine.runtime.process import MonitoredProcess


async def test_output_is_whole_though_the_monitor_left_before_stdin_was_closed(tmp_path: Path) -> None:
    """`docker exec -i` of a short command: the client's input ends while the command does."""
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(tmp_path / "sock"))
        listening.listen()
        listening.setblocking(False)
        async with asyncio.TaskGroup() as group:
            attaching = group.create_task(MonitoredProcess(tmp_path, tmp_path / "exit", lambda _: None).attach())
            monitor, _ = await asyncio.get_running_loop().sock_accept(listening)
            monitor.sendall(frames.encode_frame(frames.READY, b"{}"))
        stream = attaching.result()
        with monitor:
            monitor.sendall(
                frames.encode_frame(frames.STDOUT, b"a few ") + frames.encode_frame(frames.STDOUT, b"words")
            )
            monitor.sendall(frames.encode_frame(frames.EXIT, b"{}"))
        await stream.close_stdin()  # comes too late, before the event loop had time to read
        assert [item async for item in stream] == [(STDOUT, b"a few "), (STDOUT, b"words")]
        await stream.close()
