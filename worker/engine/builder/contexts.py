"""The client's directories during a build: the build context and named contexts. The client is asked for a directory
when a step first needs the files.

Invariant: the sender of a directory applies the patterns of the directory's own .dockerignore.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument, ShoalError
from api.types.build import CONTEXT
from base.offload import Pool
from worker.engine.builder.client import ClientRequests
from worker.engine.builder.context import IGNORE_FILE, read_text_file
from worker.engine.builder.dockerfile.globs import patterns_of
from worker.engine.images import reference as references
from worker.engine.images.platforms import HOST, Platform


class Named(msgspec.Struct, frozen=True):
    """A `--build-context`."""

    name: str
    image: str
    """The image behind the name; "" for the client's directory of the same name."""


def named_context(contexts: Mapping[str, str], text: str, platform: Platform = HOST) -> Named | None:
    """The named context behind a name in FROM or `--from`, or None. Names of images count in any form: `busybox` is
    `docker.io/library/busybox:latest`, too. `platform`: the stage's, for an image that was built for several."""
    if text not in contexts:
        try:
            text = references.parse(text).tagged().familiar().removesuffix(":latest")
        except InvalidArgument:
            return None
    return Named(text, contexts.get(f"{text}::{platform}", contexts[text])) if text in contexts else None


class Contexts:
    """The client's directories for one build. They stay until `stack` is closed."""

    def __init__(
        self,
        client: ClientRequests,
        stack: contextlib.AsyncExitStack,
        disk: Pool,
        *,
        named: Mapping[str, str] | None = None,
        wanted: Sequence[str] = (),
        ignore: str | None = None,
    ) -> None:
        """
        Args:
            named: see `named_context`.
            wanted: files of the build context that the steps are known to need; empty stands for all files.
            ignore: exclude patterns for the build context. None if they are in the context's own .dockerignore.
        """
        self._named = named or {}
        self._client = client
        self._stack = stack
        self._disk = disk
        self._wanted = wanted
        self._ignore = ignore
        self._open: dict[tuple[str, bool], Path] = {}
        self._failed: dict[tuple[str, bool], ShoalError] = {}
        self._opening = asyncio.Lock()

    def find(self, name: str, platform: Platform | None = None) -> Named | None:
        return named_context(self._named, name, platform or HOST)

    async def get(self, name: str = CONTEXT, *, whole: bool = False) -> Path:
        """A directory by name. `whole`: all files, for a step whose needs were not known before. Raises NotFound."""
        only = [] if whole or name != CONTEXT else self._wanted
        key = (name, bool(only))
        async with self._opening:
            if key in self._failed:
                raise self._failed[key]
            if key not in self._open:
                try:
                    without = await self._read_ignore_patterns(name)
                    directory = self._client.directory(name, only=only, without=without)
                    self._open[key] = await self._stack.enter_async_context(directory)
                except ShoalError as error:
                    self._failed[key] = error
                    raise
            return self._open[key]

    async def ahead(self) -> None:
        """Get the build context before the first step needs files. An error is left for the step."""
        with contextlib.suppress(ShoalError):
            await self.get()

    async def _read_ignore_patterns(self, name: str) -> list[str]:
        text = self._ignore if name == CONTEXT else None
        if text is None:
            text = await ignore_file(self._client, self._disk, name)
        return await self._disk.run(patterns_of, text)


async def ignore_file(client: ClientRequests, disk: Pool, name: str = CONTEXT) -> str:
    """The .dockerignore of a directory of the client's; "" without a file. Raises NotFound."""
    async with client.directory(name, only=[IGNORE_FILE]) as files:
        return await disk.run(read_text_file, files, IGNORE_FILE) or ""
