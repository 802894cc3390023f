"""Attaching to a container's main process (v1.24 "Attach to a container").

A client may attach before the process exists: `docker run` does. Such a client is connected before the process's first
byte.
"""

import asyncio
from pathlib import Path
from typing import Any

from api.errors import Conflict, ShoalError
from api.types.stream import AttachOptions, LogOptions
from worker.engine.containers.config.detach import parse_keys
from worker.engine.containers.deps import Deps
from worker.engine.containers.io.logs import Logs
from worker.engine.containers.lifecycle.streamcopy import Connection, EndReason, Wiring, pump
from worker.engine.containers.states import Status
from worker.engine.containers.store import Container
from worker.engine.interfaces import LogEnd, Stream


class AttachSession:
    """A client about to be attached: `run` the session, or `close` it."""

    def __init__(
        self,
        deps: Deps,
        logs: Logs,
        container: Container,
        options: AttachOptions,
        future: asyncio.Future[Stream] | None,
        quiet: LogEnd | None = None,
    ) -> None:
        """`quiet`: the end of the log, while no process writes."""
        self._quiet = quiet
        self._deps = deps
        self._logs = logs
        self._container = container
        self._options = options
        self._future = future
        config = container.record.config
        close_stdin = config.stdin_once and not config.tty
        self._wiring = Wiring(
            tty=config.tty,
            framed=not (config.tty or options.raw),
            stdin=options.stdin and config.open_stdin,
            stdout=options.stdout,
            stderr=options.stderr,
            keys=parse_keys(options.detach_keys),
            close_stdin=close_stdin,
            leave_with_input=not close_stdin,
        )

    @property
    def framed(self) -> bool:
        """Each piece of output has a head."""
        return self._wiring.framed

    async def run(self, connection: Connection) -> None:
        """Serve the client until the process ends, the client leaves or detaches. Closes the connection."""
        try:
            if self._options.logs:
                await self._replay_log(connection)
            if self._future is not None:
                stream = await self._wait_for_stream(connection)
                if stream is not None:
                    await self._relay_streams(stream, connection)
            await connection.write_eof()
        except ShoalError, ConnectionResetError:
            pass  # the response header is sent: the start request reports the failure
        finally:
            self.close()
            await connection.close()

    async def _relay_streams(self, stream: Stream, connection: Connection) -> None:
        container = self._container
        run_ended = container.run_ended  # the event of the run behind this stream
        over = await pump(stream, connection, self._wiring)
        if over is EndReason.DETACHED:
            self._deps.events.publish("container", "detach", container.id, container.attributes())
        elif over is EndReason.ENDED:
            await run_ended.wait()  # after all output, the client finds the exit code

    async def _replay_log(self, connection: Connection) -> None:
        """Send the log up to the beginning of the stream: no byte is missing in between, and none comes twice. Without
        a stream, send the whole log."""
        options = LogOptions(stdout=self._options.stdout, stderr=self._options.stderr)
        end, future = self._quiet, self._future
        if future is not None and future.done() and future.exception() is None and self._quiet is None:
            end = future.result().log_end
        async for data in self._logs.stream_frames(self._container, options, raw=self._options.raw, end=end):
            await connection.write(data)

    async def _wait_for_stream(self, connection: Connection) -> Stream | None:
        """The process's stream once the process exists; None if the client left before."""
        assert self._future is not None
        future = self._future
        async with asyncio.TaskGroup() as group:
            lost = group.create_task(connection.wait_lost())
            waiting: set[asyncio.Future[Any]] = {future, lost}
            await asyncio.wait(waiting, return_when="FIRST_COMPLETED")
            lost.cancel()
        return future.result() if future.done() else None

    def close(self) -> None:
        """Give up waiting."""
        if self._future is not None and not self._future.done():
            self._future.cancel()
        if self._future in self._container.pending:
            self._container.pending.remove(self._future)


class Attacher:
    def __init__(self, deps: Deps, logs: Logs) -> None:
        self._deps = deps
        self._logs = logs
        self._attached = asyncio.Condition()

    async def wait_for_attach(self, ref: str, timeout_s: float) -> None:
        """Until a client waits for the container's start. Raises Conflict if none comes in time."""
        container = self._deps.store.get(ref)
        try:
            async with asyncio.timeout(timeout_s), self._attached:
                await self._attached.wait_for(lambda: container.pending)
        except TimeoutError:
            raise Conflict(f"no client attached within {timeout_s:g} s") from None

    async def attach(self, ref: str, options: AttachOptions) -> AttachSession:
        """Register a client, who misses nothing from here on. Raises Conflict for a paused container."""
        container = self._deps.store.get(ref)
        if container.record.status is Status.PAUSED:
            raise Conflict(f"Container {container.id} is paused. Unpause the container before attach")
        if container.record.status is Status.RESTARTING:
            raise Conflict(f"Container {container.id} is restarting, wait until the container is running")
        parse_keys(options.detach_keys)
        future: asyncio.Future[Stream] | None = None
        quiet: LogEnd | None = None
        if options.stream:
            future = asyncio.get_running_loop().create_future()
            if container.process is not None:
                await self._attach_now(container, future)
            else:
                quiet = _end_of(self._deps.layout.log(container.id))
                container.pending.append(future)
                async with self._attached:
                    self._attached.notify_all()
        self._deps.events.publish("container", "attach", container.id, container.attributes())
        return AttachSession(self._deps, self._logs, container, options, future, quiet)

    async def _attach_now(self, container: Container, future: asyncio.Future[Stream]) -> None:
        assert container.process is not None
        try:
            future.set_result(await container.process.attach())
        # the process has just ended: an empty stream follows, after the log if the client wants the log
        except Conflict as error:
            future.set_exception(error)
            future.exception()


def _end_of(log: Path) -> LogEnd:
    """The end of a log without a writer."""
    try:
        log_stat = log.stat()
    except FileNotFoundError:
        return LogEnd(0, 0)
    return LogEnd(log_stat.st_ino, log_stat.st_size)
