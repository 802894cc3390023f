"""The latest builds, for `docker buildx history`: what was requested, how it ended, and what was reported to the
client.

Kept in memory, up to a number of builds and bytes.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence

import msgspec

from api.errors import NotFound, ShoalError
from base.clock import Clock, rfc3339nano
from worker.engine.buildkit.errors import Failed, to_status
from worker.engine.buildkit.messages import (
    Empty,
    Exporter,
    HistoryEvent,
    HistoryRecord,
    HistoryRequest,
    HistoryUpdate,
    Status,
    StatusResponse,
    Timestamp,
    Vertex,
)
from worker.engine.buildkit.progress import CANCELED

RECORDS_MAX = 50
LOG_BYTES_MAX = 1 << 20
"""Output that is kept of one build."""
_STARTED, _COMPLETE, _DELETED = 0, 1, 2
_CANCELLED_CODE = 1


class _Entry(msgspec.Struct):
    record: HistoryRecord
    news: list[StatusResponse] = msgspec.field(default_factory=list)
    steps: dict[str, Vertex] = msgspec.field(default_factory=dict)
    """By digest, as last reported."""
    bytes: int = 0


class History:
    """All builds that clients hear of."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._entries: dict[str, _Entry] = {}
        """By ref, the oldest first."""
        self._listeners: set[asyncio.Queue[HistoryEvent]] = set()

    def now(self) -> str:
        """Clients compute from this how long a build has been running."""
        return rfc3339nano(self._clock.now_ns())

    # --- builds ---

    @contextlib.contextmanager
    def record_build(self, ref: str, exporters: Sequence[Exporter]) -> Iterator[None]:
        """Record a build, which is the `with` block."""
        begun = HistoryRecord(ref=ref, exporters=list(exporters), created=self._current_timestamp())
        entry = self._entries[ref] = _Entry(begun)
        while len(self._entries) > RECORDS_MAX and (old := self._find_oldest_removable()):
            self._remove(old)
        self._emit_event(_STARTED, entry)
        error: Status | None = Status(code=_CANCELLED_CODE, message=CANCELED)
        try:
            yield
            error = None
        except Failed as failed:
            error = failed.status
            raise
        except ShoalError as failed:
            error = to_status(failed)
            raise
        finally:
            entry.record.error = error
            entry.record.completed = self._current_timestamp()
            if self._entries.get(ref) is entry:
                self._emit_event(_COMPLETE, entry)

    def record_request(self, ref: str, frontend: str, options: Mapping[str, str]) -> None:
        """Note what the build was asked for. buildx says so after the build has begun."""
        if entry := self._entries.get(ref):
            entry.record.frontend = frontend
            # the tokens of cache services are in `cache-imports`
            entry.record.options = {key: value for key, value in options.items() if key != "cache-imports"}

    def record_response(self, ref: str, response: Mapping[str, str]) -> None:
        if entry := self._entries.get(ref):
            entry.record.response = dict(response)

    def record_progress(self, ref: str, news: StatusResponse) -> None:
        """Keep the progress that was reported to the client."""
        entry = self._entries.get(ref)
        if entry is None:
            return
        entry.bytes += sum(len(log.msg) for log in news.logs)
        logs = news.logs if entry.bytes <= LOG_BYTES_MAX else []
        entry.news.append(msgspec.structs.replace(news, logs=logs))
        entry.steps |= {vertex.digest: vertex for vertex in news.vertexes}
        record, steps = entry.record, entry.steps.values()
        record.steps = len(steps)
        record.steps_completed = sum(step.completed is not None for step in steps)
        record.steps_cached = sum(step.cached for step in steps)
        record.warnings += len(news.warnings)

    # --- clients ---

    def progress_of(self, ref: str) -> Sequence[StatusResponse] | None:
        """The progress of a build that has ended; None for any other."""
        entry = self._entries.get(ref)
        return entry.news if entry is not None and entry.record.completed is not None else None

    async def listen(self, request: HistoryRequest) -> AsyncIterator[HistoryEvent]:
        """The records, and then each change, unless the client wants no more than the records. Clients filter."""
        queue: asyncio.Queue[HistoryEvent] = asyncio.Queue()
        known = [entry for ref, entry in self._entries.items() if request.ref in ("", ref)]
        if not request.early_exit:
            self._listeners.add(queue)
        try:
            for entry in known[-request.limit :] if request.limit > 0 else known:
                over = entry.record.completed is not None
                if not (over and request.active_only):
                    yield HistoryEvent(type=_COMPLETE if over else _STARTED, record=entry.record)
            while not request.early_exit:
                event = await queue.get()
                if event.record is not None and request.ref in ("", event.record.ref):
                    yield event
        finally:
            self._listeners.discard(queue)

    async def update(self, request: HistoryUpdate) -> Empty:
        """Remove or pin a record. Raises NotFound."""
        entry = self._entries.get(request.ref)
        if entry is None:
            raise NotFound(f"no record of a build {request.ref[:64]}")
        if request.delete:
            self._remove(request.ref)
        elif not request.finalize:
            entry.record.pinned = request.pinned
        return Empty()

    def _find_oldest_removable(self) -> str:
        """The first record that may go; "" for none."""
        gone = (ref for ref, entry in self._entries.items() if entry.record.completed and not entry.record.pinned)
        return next(gone, "")

    def _remove(self, ref: str) -> None:
        self._emit_event(_DELETED, self._entries.pop(ref))

    def _emit_event(self, kind: int, entry: _Entry) -> None:
        for queue in self._listeners:
            queue.put_nowait(HistoryEvent(type=kind, record=entry.record))

    def _current_timestamp(self) -> Timestamp:
        return Timestamp.of(self._clock.now_ns())
