"""Keeps the directories that clients have sent, so that the next build only needs the changes.

A directory never changes while a build uses it. Afterwards, the next build with the same directory updates it. A build
that comes earlier gets a new directory with hard links to unchanged files. The newest version of each directory stays
until there are too many, or until the cache is emptied.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from pathlib import Path

import msgspec

from api.types.disk import CacheRecord
from base.clock import Clock, rfc3339nano
from base.locks import KeyedLocks
from base.offload import Pool
from base.supervise import TaskOwner, to_its_end
from worker.engine.builder.steps.workspace import Workspace
from worker.engine.buildkit.filesync.receive import Receiver

KEPT_MAX = 128
"""Each service of each stack has its own directory."""
KEPT_BYTES_MAX = 10 << 30
TIMEOUT_S = 10.0
"""Time to wait for another build that receives the same directory. Afterwards the build receives its own copy."""

Receive = Callable[[Receiver], Awaitable[None]]


class Tree(msgspec.Struct):
    """One directory. It is removed when no build uses it."""

    id: str
    files: Path
    cleanup: contextlib.AsyncExitStack
    size: int = 0
    made_ns: int = 0
    used_ns: int = 0
    times: int = 1
    users: int = 0


class Trees:
    """All received directories. They are removed when the engine starts."""

    def __init__(self, workspace: Workspace, disk: Pool, clock: Clock) -> None:
        self._workspace = workspace
        self._disk = disk
        self._clock = clock
        self._kept: dict[str, Tree] = {}
        """In the order of their last use."""
        self._turns = KeyedLocks()
        self._owner = TaskOwner("trees")

    @contextlib.asynccontextmanager
    async def receive_tree(self, key: str, receive: Receive) -> AsyncIterator[Path]:
        """Provide a directory that `receive` fills, for the time of a `with` block. `key`: identifies the client's
        directory; "" keeps nothing for later builds."""
        tree = await self._get_current(key, receive) if key else await self._receive_new(None, receive)
        try:
            yield tree.files
        finally:
            self._release_tree(tree)

    async def _get_current(self, key: str, receive: Receive) -> Tree:
        """The present version of a client's directory. If two builds start at the same time, the second waits for the
        first and uses its files."""
        turn = self._turns.of(key)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await turn.acquire()
        except TimeoutError:
            return await self._receive_new(None, receive)
        try:
            former = self._kept.get(key)
            if former is None or former.users > 1:
                tree = await self._receive_new(former, receive)
                self._cache_tree(key, tree)
                return tree
            self._mark_used(former)
            self._kept[key] = self._kept.pop(key)
            try:  # files that arrive before a failure are kept, and the next build requests the rest
                await self._receive_tree(former, None, receive)
            except BaseException:
                self._release_tree(former)
                raise
            former.times += 1
            self._evict_over_limit()
            return former
        finally:
            turn.release()

    async def _receive_new(self, former: Tree | None, receive: Receive) -> Tree:
        """Receive into a new directory. `former` does not change."""
        async with contextlib.AsyncExitStack() as stack:
            directory = await stack.enter_async_context(self._workspace.directory())
            files = directory / "files"
            await self._disk.run(files.mkdir, 0o755)
            tree = Tree(directory.name, files, stack, made_ns=self._clock.now_ns())
            if former is not None:
                self._mark_used(former)
            try:
                await self._receive_tree(tree, former, receive)
            finally:
                if former is not None:
                    self._release_tree(former)
            tree.cleanup = stack.pop_all()
        self._mark_used(tree)
        return tree

    async def _receive_tree(self, tree: Tree, former: Tree | None, receive: Receive) -> None:
        receiver = await to_its_end(self._disk.run(Receiver, tree.files, former.files if former else None))
        try:
            await receive(receiver)
        finally:
            await self._disk.clean_up(receiver.close)
        tree.size = receiver.size

    async def records(self) -> list[CacheRecord]:
        """The kept directories, in the form of BuildKit's lists."""
        return [_to_cache_record(tree) for tree in self._kept.values()]

    async def remove(self, ids: Collection[str]) -> list[str]:
        """Remove directories that no build uses; returns the ids of removed directories."""
        gone = {key: tree.id for key, tree in self._kept.items() if tree.id in ids and tree.users == 1}
        for key in gone:
            self._evict(key)
        await self._owner.drain()
        return list(gone.values())

    async def close(self) -> None:
        for key in list(self._kept):
            self._evict(key)
        await self._owner.drain()
        await self._owner.close()

    def _mark_used(self, tree: Tree) -> None:
        tree.users += 1
        tree.used_ns = self._clock.now_ns()

    def _release_tree(self, tree: Tree) -> None:
        """Nobody waits for the removal of thousands of files."""
        tree.users -= 1
        if not tree.users:
            self._owner.spawn(tree.cleanup.aclose(), name=f"remove {tree.id}")

    def _cache_tree(self, key: str, tree: Tree) -> None:
        former = self._kept.pop(key, None)
        tree.users += 1
        if former is not None:
            tree.made_ns, tree.times = former.made_ns, former.times + 1
        self._kept[key] = tree
        if former is not None:
            self._release_tree(former)
        self._evict_over_limit()

    def _evict_over_limit(self) -> None:
        while len(self._kept) > KEPT_MAX or sum(kept.size for kept in self._kept.values()) > KEPT_BYTES_MAX:
            self._evict(next(iter(self._kept)))

    def _evict(self, key: str) -> None:
        self._release_tree(self._kept.pop(key))


def _to_cache_record(tree: Tree) -> CacheRecord:
    return CacheRecord(
        id=tree.id,
        parent="",
        parents=[],
        type="source.local",
        description="local source for context",
        in_use=tree.users > 1,
        shared=False,
        size=tree.size,
        created_at=rfc3339nano(tree.made_ns),
        last_used_at=rfc3339nano(tree.used_ns),
        usage_count=tree.times,
    )
