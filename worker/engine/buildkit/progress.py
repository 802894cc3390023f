"""The progress of a build for buildx: steps and their state, output, warnings.

Each change of a step sends the whole step again. Messages that the client has not fetched yet are kept, up to a limit.
"""

import asyncio
import contextlib
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from api.errors import ShoalError
from base.clock import Clock
from base.ids import hex_id
from worker.engine.buildkit.messages import (
    Position,
    Range,
    SourceInfo,
    StatusResponse,
    Timestamp,
    Vertex,
    VertexLog,
    VertexStatus,
    VertexWarning,
)

WAITING_BYTES_MAX = 16 << 20
"""Output that is kept for the client. Further output is dropped, and a message in the step says so."""
MESSAGE_BYTES_MAX = 1 << 20
_SOURCE_BYTES_MAX = 8 << 20
"""Each warning carries the whole Dockerfile, for the client to quote. Beyond this sum, warnings go without it."""
_CLIPPED = b"[output clipped: the client did not take it in time]\n"
LISTENING_S = 30.0
CANCELED = "context canceled"
"""The message by which buildx distinguishes a cancelled step from a failed step."""
_OUT, _ERR = 1, 2


class Progress:
    """The progress of one build, for one client."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._new = StatusResponse()
        self._news = asyncio.Event()
        self._waiting = 0
        self._source_bytes = 0
        self._closed = False
        self._unwatched = asyncio.Event()
        self._unwatched.set()

    def now(self) -> Timestamp:
        return Timestamp.of(self._clock.now_ns())

    def begin_step(self, name: str, inputs: Sequence[object] = ()) -> ProgressStep:
        return ProgressStep(self, name, [step.digest for step in inputs if isinstance(step, ProgressStep)])

    def warn(self, short: str, url: str, source: SourceInfo | None, line: int) -> None:
        """Add a warning. `source`: the Dockerfile that contains `line`."""
        if source is not None:
            self._source_bytes += len(source.data)
            source = source if self._source_bytes <= _SOURCE_BYTES_MAX else None
        at = Position(line=line)
        self._new.warnings.append(
            VertexWarning(
                vertex=f"sha256:{hex_id()}",
                level=1,
                short=short.encode(),
                url=url,
                info=source,
                ranges=[Range(start=at, end=at)] if line else [],
            )
        )
        self._news.set()

    def report_vertex(self, vertex: Vertex) -> None:
        self._new.vertexes.append(vertex)
        self._news.set()

    def report_status(self, status: VertexStatus) -> None:
        """Set the state of a part of a step. It replaces an earlier state that was not fetched yet."""
        waiting = self._new.statuses
        if waiting and (waiting[-1].id, waiting[-1].vertex) == (status.id, status.vertex):
            waiting.pop()
        waiting.append(status)
        self._news.set()

    def report_log(self, log: VertexLog) -> None:
        if self._waiting > WAITING_BYTES_MAX:
            return
        self._waiting += len(log.msg)
        if self._waiting > WAITING_BYTES_MAX:
            log.msg = _CLIPPED
        self._new.logs.append(log)
        self._news.set()

    @contextlib.contextmanager
    def register_watcher(self) -> Iterator[None]:
        """Somebody fetches for the length of a block."""
        self._unwatched.clear()
        try:
            yield
        finally:
            self._unwatched.set()

    async def fetch(self) -> StatusResponse | None:
        """Wait for changes and return them; None at the end."""
        await self._news.wait()
        new = self._new
        if new == StatusResponse():
            return None
        self._new = StatusResponse()
        size = 0
        for count, log in enumerate(new.logs, 1):
            size += len(log.msg)
            if size > MESSAGE_BYTES_MAX and count < len(new.logs):
                # Output must come between the begin and the end of its step: the client drops earlier output and shows
                # later output too late.
                begun = [vertex for vertex in new.vertexes if vertex.completed is None]
                ended = [vertex for vertex in new.vertexes if vertex.completed is not None]
                self._new = StatusResponse(vertexes=ended, statuses=new.statuses, logs=new.logs[count:])
                new = StatusResponse(vertexes=begun, logs=new.logs[:count], warnings=new.warnings)
                break
        self._waiting -= sum(len(log.msg) for log in new.logs)
        if not self._closed and self._new == StatusResponse():
            self._news.clear()
        return new

    async def close(self) -> None:
        """End the progress, and wait until the client has fetched everything, or is too slow. Clients stop reading soon
        after they have learnt the build's result."""
        self._closed = True
        self._news.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LISTENING_S):
                await self._unwatched.wait()


class ProgressStep:
    """Satisfies `worker.engine.builder.client.Step`."""

    def __init__(self, progress: Progress, name: str, inputs: Sequence[str]) -> None:
        self._progress = progress
        self._vertex = Vertex(digest=f"sha256:{hex_id()}", inputs=list(inputs), name=name, started=progress.now())
        self._parts: dict[str, Timestamp] = {}
        progress.report_vertex(self._vertex)

    @property
    def digest(self) -> str:
        return self._vertex.digest

    def output(self, data: bytes, *, stderr: bool = False) -> None:
        for start in range(0, len(data), MESSAGE_BYTES_MAX):
            self._progress.report_log(
                VertexLog(
                    vertex=self.digest,
                    timestamp=self._progress.now(),
                    stream=_ERR if stderr else _OUT,
                    msg=data[start : start + MESSAGE_BYTES_MAX],
                )
            )

    def report_amount(self, what: str, current: int, total: int = 0, *, done: bool = False) -> None:
        now = self._progress.now()
        self._progress.report_status(
            VertexStatus(
                id=what,
                vertex=self.digest,
                name=what,
                current=current,
                total=total,
                timestamp=now,
                started=self._parts.setdefault(what, now),
                completed=now if done else None,
            )
        )

    def mark_cached(self) -> None:
        self._end(cached=True)

    def mark_done(self) -> None:
        self._end()

    def mark_failed(self, error: str) -> None:
        self._end(error=error)

    def __enter__(self) -> ProgressStep:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        """End the step, with an error if the `with` block has failed."""
        if error is None:
            self.mark_done()
        else:
            self.mark_failed(error.message if isinstance(error, ShoalError) else CANCELED)

    def _end(self, *, cached: bool = False, error: str = "") -> None:
        if self._vertex.completed is not None:
            return
        self._vertex = replace(self._vertex, cached=cached, completed=self._progress.now(), error=error)
        self._progress.report_vertex(self._vertex)
