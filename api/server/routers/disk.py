"""GET /system/df."""

from collections.abc import Collection, Sequence
from typing import Any, Protocol

from aiohttp import web
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.server.http import Route, reply, version_of
from api.server.queries import parse_boolean
from api.server.routers.image import summaries_for_version
from api.types.disk import DiskUsage, UsageTotals
from api.types.since import Version
from api.types.volume import VolumeUsage
from api.wire.versions import turned_down

KINDS = ("container", "image", "volume", "build-cache")


class DiskBackend(Protocol):
    """The engine's metrics."""

    async def of(self, kinds: Collection[str]) -> DiskUsage:
        """The parts of these kinds. Concurrent requests get the same result."""
        ...


def routes(backend: DiskBackend) -> list[Route]:
    async def usage(request: web.Request) -> web.StreamResponse:
        version = version_of(request)
        kinds = request.query.getall("type", []) if version >= (1, 42) else []
        for kind in kinds:
            if kind not in KINDS:
                raise InvalidArgument(f"unknown object type: {kind}")
        disk_usage = await backend.of(kinds or KINDS)
        disk_usage = replace(
            disk_usage, images=disk_usage.images and summaries_for_version(disk_usage.images, version, counted=True)
        )
        if version >= (1, 52):
            _add_totals(disk_usage, version if parse_boolean(request, "verbose") else None)
        return reply(request, disk_usage)

    # Others may wait for the same result: a leaving client does not end the work.
    return [Route("GET", "/system/df", usage, cancellable=False)]


def _add_totals(usage: DiskUsage, items_of: Version | None) -> None:
    """`items_of`: the version in whose shape the objects are listed; None lists none."""

    def totals(objects: Sequence[Any], parts: Sequence[tuple[bool, int]]) -> UsageTotals:
        """`parts`: whether each object is in use, and its bytes."""
        return UsageTotals(
            active_count=sum(active for active, _ in parts),
            total_count=len(parts),
            reclaimable=sum(max(size, 0) for active, size in parts if not active),
            total_size=sum(max(size, 0) for _, size in parts),
            items=turned_down(objects, items_of) if items_of is not None else None,
        )

    if (images := usage.images) is not None:
        parts = [(image.containers > 0, image.size - max(image.shared_size, 0)) for image in images]
        usage.image_usage = replace(totals(images, parts), total_size=usage.layers_size)
    if (containers := usage.containers) is not None:
        parts = [
            (container.state in ("running", "paused", "restarting"), container.size_rw or 0) for container in containers
        ]
        usage.container_usage = totals(containers, parts)
    if (volumes := usage.volumes) is not None:
        data = [volume.usage_data or VolumeUsage(size=0, ref_count=0) for volume in volumes]
        usage.volume_usage = totals(volumes, [(usage_data.ref_count > 0, usage_data.size) for usage_data in data])
    if (records := usage.build_cache) is not None:
        usage.build_cache_usage = totals(
            records, [(record.in_use, 0 if record.shared else record.size) for record in records]
        )
