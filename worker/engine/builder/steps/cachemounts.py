"""Directories for `RUN --mount=type=cache`, which later steps can use again.

Each cache has a directory with `files` for the steps and `about.json` with its description. A directory without
`about.json` was left by a crash, and the next start removes it. A cache that a step has mounted is never removed.
"""

import contextlib
import secrets
import threading
from collections.abc import AsyncIterator, Callable, Collection
from pathlib import Path

import msgspec

from api.types.disk import CacheRecord
from base import decoding
from base.clock import Clock, rfc3339nano
from base.locks import KeyedLocks
from base.offload import Pool
from worker.engine.files.sizes import tree_bytes
from worker.engine.files.tree import remove_tree

KIND = "exec.cachemount"
"""BuildKit's type for these caches in lists."""
_ABOUT, _FILES = "about.json", "files"


class CacheMountInfo(msgspec.Struct, frozen=True):
    """The stored description of a cache."""

    key: str
    description: str
    created_ns: int
    used_ns: int = 0
    times: int = 0


class _Cache(msgspec.Struct):
    directory: Path
    about: CacheMountInfo
    users: int = 0
    writing: threading.Lock = msgspec.field(default_factory=threading.Lock)
    """Steps that share the cache may end at the same time, while the cache is removed."""


class CacheMounts:
    """All caches of this host, by key. A key has several caches if steps have asked for private ones."""

    def __init__(self, root: Path, disk: Pool, clock: Clock) -> None:
        self._root = root
        self._disk = disk
        self._clock = clock
        self._known: dict[str, _Cache] = {}
        self._making, self._locked = KeyedLocks(), KeyedLocks()

    async def start_up(self) -> None:
        await self._disk.run(self._load)

    def _load(self) -> None:
        self._root.mkdir(mode=0o700, parents=True, exist_ok=True)
        for directory in self._root.iterdir():
            try:
                about = decoding.from_json((directory / _ABOUT).read_bytes(), CacheMountInfo)
                self._known[directory.name] = _Cache(directory, about)
            except OSError, msgspec.DecodeError:
                remove_tree(directory)

    @contextlib.asynccontextmanager
    async def acquire(
        self, key: str, sharing: str, description: str, fill: Callable[[Path], None]
    ) -> AsyncIterator[Path]:
        """Provide a cache's directory for the time of a `with` block.

        Args:
            sharing: `shared`: several steps use it at the same time; `locked`: they take turns; `private`: each has its
                own.
            fill: makes the content of a new cache. Blocking.
        """
        async with self._locked.of(key) if sharing == "locked" else contextlib.nullcontext():
            async with self._making.of(key):
                cache = next((entry for entry in self._known.values() if entry.about.key == key and
                              not (sharing == "private" and entry.users)), None)  # fmt: skip
                if cache is None:
                    cache = await self._disk.run(
                        self._create_cache, CacheMountInfo(key, description, self._clock.now_ns()), fill
                    )
                    self._known[cache.directory.name] = cache
                cache.users += 1
            try:
                yield cache.directory / _FILES
            finally:
                cache.users -= 1
                about = cache.about
                now = self._clock.now_ns()
                cache.about = msgspec.structs.replace(about, used_ns=now, times=about.times + 1)
                await self._disk.clean_up(_write_metadata, cache)

    def _create_cache(self, about: CacheMountInfo, fill: Callable[[Path], None]) -> _Cache:
        directory = self._root / secrets.token_hex(12)
        directory.mkdir(0o700)
        try:
            fill(directory / _FILES)
            cache = _Cache(directory, about)
            _write_metadata(cache)
        except BaseException:
            remove_tree(directory)
            raise
        return cache

    async def records(self) -> list[CacheRecord]:
        """All caches with their present sizes."""
        known = list(self._known.values())
        sizes = await self._disk.run(lambda: [tree_bytes([entry.directory / _FILES]) for entry in known])
        return [_to_cache_record(entry, size) for entry, size in zip(known, sizes, strict=True)]

    async def remove(self, ids: Collection[str]) -> list[str]:
        """Remove the caches that no step uses; returns the ids of removed caches."""
        gone = [name for name in ids if name in self._known and not self._known[name].users]
        for cache in [self._known.pop(name) for name in gone]:
            await self._disk.run(_remove_cache, cache)
        return gone


def _write_metadata(cache: _Cache) -> None:
    with cache.writing:
        if cache.directory.exists():
            (cache.directory / "new").write_bytes(msgspec.json.encode(cache.about))
            (cache.directory / "new").rename(cache.directory / _ABOUT)


def _remove_cache(cache: _Cache) -> None:
    with cache.writing:
        # removed first: after a crash, the rest no longer counts as a cache
        (cache.directory / _ABOUT).unlink(missing_ok=True)
        remove_tree(cache.directory)


def _to_cache_record(cache: _Cache, size: int) -> CacheRecord:
    about = cache.about
    return CacheRecord(
        id=cache.directory.name,
        parent="",
        parents=[],
        type=KIND,
        description=about.description,
        in_use=cache.users > 0,
        shared=False,
        size=size,
        created_at=rfc3339nano(about.created_ns),
        last_used_at=rfc3339nano(about.used_ns) if about.used_ns else None,
        usage_count=about.times,
    )
