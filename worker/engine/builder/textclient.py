"""The client of `POST /build?version=2` without a session: it has sent its files with the request, and reads text."""

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

from api.errors import NotFound, NotSupported
from api.types.auth import AuthConfig
from worker.engine.builder.client import Step
from worker.engine.builder.job import login_for
from worker.engine.images.progress import Report
from worker.engine.registry.interfaces import ContentStore
from worker.engine.remotecache.manifest import InlineCache


class _TextStep:
    """Its lines begin with its number, because stages run at the same time."""

    def __init__(self, report: Report, number: int, name: str) -> None:
        self._report, self._number = report, number
        self._partial = b""
        self._write_line(name)

    def _write_line(self, line: str) -> None:
        self._report({"stream": f"#{self._number} {line}\n"})

    def output(self, data: bytes, *, stderr: bool = False) -> None:
        *lines, self._partial = (self._partial + data).split(b"\n")
        if len(self._partial) > 4096:  # a progress bar never ends its line
            lines, self._partial = [*lines, self._partial], b""
        if lines:
            self._write_line(f"\n#{self._number} ".join(line.decode(errors="replace") for line in lines))

    def report_amount(self, what: str, current: int, total: int = 0, *, done: bool = False) -> None:
        if done:
            self._write_line(f"{what} done")

    def mark_cached(self) -> None:
        self._end("CACHED")

    def mark_done(self) -> None:
        self._end("DONE")

    def mark_failed(self, error: str) -> None:
        self._end(f"ERROR: {error}")

    def _end(self, word: str) -> None:
        if self._partial:
            self.output(b"\n")
        self._write_line(word)


class TextClient:
    """Satisfies `worker.engine.builder.client.Client`."""

    noted: InlineCache | None = None

    def __init__(self, directories: Mapping[str, Path], auths: Mapping[str, AuthConfig], report: Report) -> None:
        self._directories, self._auths, self._report = directories, auths, report
        self._steps = 0

    def step(self, name: str, *, inputs: Sequence[Step] = ()) -> Step:
        self._steps += 1
        return _TextStep(self._report, self._steps, name)

    def warn(self, short: str, *, line: int = 0, url: str = "") -> None:
        self._report({"stream": f"WARN: {short}" + (f" (line {line})\n" if line else "\n")})

    @contextlib.asynccontextmanager
    async def directory(
        self, name: str, *, only: Sequence[str] = (), without: Sequence[str] = ()
    ) -> AsyncIterator[Path]:
        """As with dockerd, .dockerignore is for the client to apply when it makes the archive."""
        if name not in self._directories:
            raise NotFound(f"there is no context {name}")
        yield self._directories[name]

    async def secret(self, secret_id: str) -> bytes | None:
        return None

    def agent(self, agent_id: str) -> contextlib.AbstractAsyncContextManager[Path]:
        raise NotFound(f"ssh {agent_id}: a build without a session cannot reach the client's ssh agent")

    async def login(self, registry: str) -> AuthConfig | None:
        return login_for(registry, self._auths)

    def open_cache_directory(self, directory: str) -> ContentStore:
        raise NotSupported(f"a build without a session cannot read the client's directory {directory}")

    open_image_layout = open_cache_directory
