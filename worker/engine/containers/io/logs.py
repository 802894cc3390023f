"""A container's log for clients: framed for two streams, raw for a terminal (v1.24 "Get container logs")."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator

from api.errors import InvalidArgument, NotSupported
from api.types.stream import LogOptions
from api.wire.loglines import as_json, details_of, format_line
from api.wire.stdcopy import encode_frame
from worker.engine.containers.deps import Deps
from worker.engine.containers.lifecycle.logshipper import container_info_of, log_attributes
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.store import Container
from worker.engine.interfaces import STDERR, STDOUT, LogEnd
from worker.engine.logs.drivers.options import is_readable
from worker.engine.logs.entries import LogLine, Selection
from worker.engine.logs.following import Follow, read_logs

PACE_BYTES = 32 * 1024
"""Bytes read at a time for a swarm's client, who may follow a hundred containers of this host, and be slow."""


class Logs:
    def __init__(self, deps: Deps) -> None:
        self._deps = deps

    def open(self, ref: str, options: LogOptions) -> AsyncIterator[bytes]:
        """The log as bytes for the wire. Raises NotFound, and NotSupported if the container keeps no log."""
        return self.stream_frames(self._require_readable(ref), options)

    def open_json(self, ref: str, options: LogOptions, separator: bytes) -> AsyncIterator[bytes]:
        """The log as JSON objects, each after `separator`. Raises as `open`."""
        return self._stream_json_objects(self._require_readable(ref), options, separator)

    async def _stream_json_objects(
        self, container: Container, options: LogOptions, separator: bytes
    ) -> AsyncIterator[bytes]:
        details = _attributes_or_empty(container.record) if options.details else {}
        async for some in self._read(container, options, options.follow and container.live, container.run_ended):
            if some:
                yield b"".join(separator + as_json(line.log, line.stream, line.time_ns, details) for line in some)

    def lines(self, ref: str, options: LogOptions, over: asyncio.Event) -> AsyncGenerator[list[LogLine]]:
        """The log in small lists, in the order of the file. With `follow` the log ends with `over`, and need not exist
        yet. Raises as `open`."""
        container = self._require_readable(ref)
        return self._read(container, options, options.follow, over, pace=PACE_BYTES)

    def attributes(self, ref: str) -> dict[str, str]:
        """The attributes of every line, chosen by the log options `labels`, `env` and `tag`."""
        return _attributes_or_empty(self._deps.store.get(ref).record)

    def _require_readable(self, ref: str) -> Container:
        container = self._deps.store.get(ref)
        if not is_readable(container.record.host_config.log_config):
            raise NotSupported("configured logging driver does not support reading")
        return container

    async def stream_frames(
        self, container: Container, options: LogOptions, *, raw: bool = False, end: LogEnd | None = None
    ) -> AsyncIterator[bytes]:
        """Like `open`, but empty for a container without a log. `raw` is without frames even without a terminal. `end`:
        nothing written after this moment, but incomplete lines too."""
        if not is_readable(container.record.host_config.log_config):
            return
        raw = raw or container.record.config.tty
        lines = self._read(container, options, options.follow and container.live, container.run_ended, end)
        details = details_of(_attributes_or_empty(container.record)) if options.details else None
        plain = not (options.timestamps or options.details)
        async for some in lines:
            if plain:
                texts = [line.data for line in some]
            else:
                texts = [format_line(x.data, x.time_ns, timestamps=options.timestamps, details=details) for x in some]
            if not raw:
                streams = (STDERR if line.stream == "stderr" else STDOUT for line in some)
                texts = list(map(encode_frame, streams, texts, strict=True))
            data = b"".join(texts)
            if data:
                yield data
        for stream, rest in (end.rests if end is not None else {}).items():
            if rest and (options.stdout if stream == STDOUT else options.stderr):
                yield rest if raw else encode_frame(stream, rest)

    def _read(
        self,
        container: Container,
        options: LogOptions,
        follow: bool,
        over: asyncio.Event,
        end: LogEnd | None = None,
        pace: int = 0,
    ) -> AsyncGenerator[list[LogLine]]:
        streams = [name for name, shown in (("stdout", options.stdout), ("stderr", options.stderr)) if shown]
        return read_logs(
            self._deps.layout.log(container.id),
            Selection(options.since_ns, options.until_ns, options.tail, frozenset(streams)),
            follow=Follow(over, self._deps.directories) if follow else None,
            pool=self._deps.disk,
            end=(end.inode, end.size) if end is not None else None,
            pace=pace,
        )


def _attributes_or_empty(record: ContainerRecord) -> dict[str, str]:
    try:
        return log_attributes(record)
    except InvalidArgument:  # the tag: earlier releases started such containers
        return dict(container_info_of(record).extra)
