"""The client's directories: got ahead of the steps, once."""

import contextlib
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from api.errors import NotFound
from base.offload import Pool
from worker.engine.builder.contexts import Contexts


class Client:
    """Has one directory, or none."""

    def __init__(self, files: Path | None) -> None:
        self.files = files
        self.asked: list[tuple[Sequence[str], Sequence[str]]] = []

    @contextlib.asynccontextmanager
    async def directory(
        self, name: str, *, only: Sequence[str] = (), without: Sequence[str] = ()
    ) -> AsyncIterator[Path]:
        self.asked.append((only, without))
        if self.files is None:
            raise NotFound(f"no {name}")
        yield self.files


async def test_prefetched_files_are_not_requested_again(tmp_path: Path, disk: Pool) -> None:
    (tmp_path / ".dockerignore").write_text("left\n")
    client: Any = Client(tmp_path)
    async with contextlib.AsyncExitStack() as stack:
        contexts = Contexts(client, stack, disk, wanted=["a"])
        await contexts.ahead()
        assert await contexts.get() == tmp_path
    assert client.asked == [([".dockerignore"], ()), (["a"], ["left"])]


async def test_a_step_gets_the_error_of_a_failed_prefetch(disk: Pool) -> None:
    client: Any = Client(None)
    async with contextlib.AsyncExitStack() as stack:
        contexts = Contexts(client, stack, disk, ignore="")
        await contexts.ahead()
        with pytest.raises(NotFound, match="no context"):
            await contexts.get()
    assert len(client.asked) == 1, "and the client is not asked twice"
