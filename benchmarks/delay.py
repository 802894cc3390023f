"""A relay from a port of 127.0.0.1 to a unix socket, which delays all bytes as a long line does, and counts the
client's round trips. It has no limit of bandwidth, and loses nothing."""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

CHUNK_BYTES = 1 << 20


class Relay:
    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self.port = 0
        self.round_trip_s = 0.0
        self.round_trips = 0
        """The longest chain of waits: what the client sends after a response counts as depending on it. So parallel
        connections count once, but only if the delay is longer than the client's own work."""

    async def serve(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        position = self.round_trips + 1
        await asyncio.sleep(self.round_trip_s)  # TCP's handshake
        self.round_trips = max(self.round_trips, position)

        def note_request() -> None:
            nonlocal position
            position = self.round_trips + 1

        def note_response(of: int) -> None:
            self.round_trips = max(self.round_trips, of)

        from_daemon, to_daemon = await asyncio.open_unix_connection(self._socket)
        with contextlib.closing(to_client), contextlib.closing(to_daemon), contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(
                self._forward(from_client, to_daemon, note_request, lambda _: None),
                self._forward(from_daemon, to_client, lambda: position, note_response),
            )

    async def _forward[T](
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        on_read: Callable[[], T],
        on_write: Callable[[T], None],
    ) -> None:
        loop = asyncio.get_running_loop()
        queue: asyncio.Queue[tuple[float, bytes, T] | None] = asyncio.Queue()

        async def receive() -> None:
            with contextlib.suppress(OSError):
                while data := await reader.read(CHUNK_BYTES):
                    queue.put_nowait((loop.time() + self.round_trip_s / 2, data, on_read()))
            queue.put_nowait(None)

        async def deliver() -> None:
            with contextlib.suppress(OSError):
                while (entry := await queue.get()) is not None:
                    due, data, note = entry
                    await asyncio.sleep(due - loop.time())
                    on_write(note)
                    writer.write(data)
                    await writer.drain()
                writer.write_eof()

        await asyncio.gather(receive(), deliver())


@contextlib.contextmanager
def relaying(socket: Path) -> Iterator[Relay]:
    relay, listens, ends = Relay(socket), threading.Event(), threading.Event()

    async def serve() -> None:
        async with await asyncio.start_server(relay.serve, "127.0.0.1", 0, limit=CHUNK_BYTES) as server:
            relay.port = server.sockets[0].getsockname()[1]
            listens.set()
            await asyncio.to_thread(ends.wait)

    thread = threading.Thread(target=lambda: asyncio.run(serve()), daemon=True)
    thread.start()
    listens.wait()
    try:
        yield relay
    finally:
        ends.set()
        thread.join()
