"""Answers `docker buildx ls`, `inspect`, `du` and `prune`: the only worker, and the cache."""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Protocol

from api.errors import InvalidArgument
from api.types.build import BuildPruneReport, CacheLimits
from api.types.disk import CacheRecord
from base.clock import parse_time
from worker.engine.builder.cache import matches_filters
from worker.engine.buildkit.messages import (
    BuildkitVersion,
    Info,
    PruneRequest,
    Timestamp,
    UsageRecord,
    UsageRequest,
    UsageResponse,
    WorkerRecord,
    Workers,
)

_NAMES = ("id", "parent", "type", "description", "inuse", "shared", "private")


class Cache(Protocol):
    """The build cache (`worker.engine.builder.builder.Builder`)."""

    async def records(self) -> list[CacheRecord]: ...

    async def prune(
        self, filters: Mapping[str, Sequence[str]], *, every: bool, limits: CacheLimits
    ) -> BuildPruneReport: ...


class Usage:
    def __init__(self, cache: Cache, worker: WorkerRecord) -> None:
        self._cache = cache
        self._worker = worker

    async def workers(self) -> Workers:
        return Workers(record=[self._worker])

    async def info(self) -> Info:
        return Info(version=self._worker.version or BuildkitVersion())

    async def disk_usage(self, request: UsageRequest) -> UsageResponse:
        """Raises InvalidArgument."""
        filters = _parse_filters(request.filter)
        return UsageResponse(
            record=[
                _to_usage_record(record) for record in await self._cache.records() if matches_filters(record, filters)
            ]
        )

    async def prune(self, request: PruneRequest) -> AsyncIterator[UsageRecord]:
        """Remove cache records, and report each removed record. Raises InvalidArgument."""
        filters, records = _parse_filters(request.filter), {record.id: record for record in await self._cache.records()}
        until = {"until": [f"{request.keep_ns}ns"]} if request.keep_ns else {}
        limits = CacheLimits(reserved=request.reserved_bytes, most=request.most_bytes, free=request.free_bytes)
        report = await self._cache.prune({**filters, **until}, every=request.all, limits=limits)
        for cache_id in report.caches_deleted or ():
            if cache_id in records:
                yield _to_usage_record(records[cache_id])


def _to_usage_record(record: CacheRecord) -> UsageRecord:
    return UsageRecord(
        id=record.id,
        in_use=record.in_use,
        size=record.size,
        created_at=Timestamp.of(parse_time(record.created_at)),
        last_used_at=Timestamp.of(parse_time(record.last_used_at)) if record.last_used_at else None,
        usage_count=record.usage_count,
        description=record.description,
        record_type=record.type,
        shared=record.shared,
    )


def _parse_filters(texts: Sequence[str]) -> dict[str, list[str]]:
    """Parse filters such as `type==regular,id~=abc,shared`. buildx writes a user's `type=regular` in this form."""
    filters: dict[str, list[str]] = {}
    for text in ",".join(texts).split(","):
        name, _, value = text.replace("~=", "==").partition("==")
        if name and name not in _NAMES:
            raise InvalidArgument(f"invalid filter {text!r}")
        if name:
            filters.setdefault(name, []).extend([value] if value else [])
    return filters
