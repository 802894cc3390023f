"""`Builder`: the builds of this host, the cache of steps, and POST /commit."""

import contextlib
import copy
import shutil
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec

from api.errors import Conflict, InvalidArgument, NotFound
from api.types.build import BuildPruneReport, BuildRequest, Built, CacheLimits, CommitOptions
from api.types.container import ContainerConfig, CreateBody
from api.types.disk import CacheRecord
from api.wire.pruning import Pruning
from base import decoding
from base.clock import Clock, parse_time
from base.histogram import LONG_S, DurationHistogram
from worker.engine.builder.cache import build_key, list_steps, matches_filters, select_over_limit
from worker.engine.builder.cancel import RunningBuilds
from worker.engine.builder.classic import classic_build
from worker.engine.builder.client import Client
from worker.engine.builder.dockerfile.instructions import apply_changes
from worker.engine.builder.job import Tools
from worker.engine.builder.scope import BuildScope, check_request
from worker.engine.builder.solver import solve
from worker.engine.builder.steps.cachemounts import CacheMounts
from worker.engine.builder.steps.committer import Committer, NewImage
from worker.engine.builder.steps.runner import remove_leftovers
from worker.engine.builder.steps.workspace import Workspace
from worker.engine.containers.config.config import check_command, merge_config
from worker.engine.containers.engine import Containers
from worker.engine.containers.store import Container
from worker.engine.images import reference as references
from worker.engine.images.config import MAY_LACK
from worker.engine.images.progress import Report
from worker.engine.images.reference import Reference
from worker.engine.images.store import ImageStore
from worker.engine.interfaces import Events
from worker.engine.registry.registries import Registries
from worker.engine.remap import NOT_REMAPPED, Remap


class FileCache(Protocol):
    """Files of a build for later builds."""

    async def records(self) -> list[CacheRecord]: ...

    async def remove(self, ids: Collection[str]) -> list[str]:
        """Remove the files that no build uses; returns the ids of removed files."""
        ...


class Builder:
    """Builds and commits on this host."""

    def __init__(
        self,
        store: ImageStore,
        registries: Registries,
        containers: Containers,
        events: Events,
        data_root: Path,
        clock: Clock,
        version: str,
        caches: Sequence[FileCache] = (),
        remap: Remap = NOT_REMAPPED,
    ) -> None:
        """`caches`: stores of files besides the builder's own that a prune may empty."""
        self._store = store
        self._data_root = data_root
        self._containers = containers
        self._events = events
        self._clock = clock
        self._running = RunningBuilds()
        self.builds = DurationHistogram(LONG_S)
        disk = store.disk
        self._committer = Committer(store, clock, version)
        self._tools = Tools(
            store=store,
            registries=registries,
            containers=containers,
            workspace=Workspace(data_root / "builds", disk),
            committer=self._committer,
            caches=CacheMounts(data_root / "build-caches", disk, clock),
            disk=disk,
            remap=remap,
        )
        self._caches: Sequence[FileCache] = (self._tools.caches, *caches)

    async def start_up(self) -> None:
        """Remove leftovers of builds that a crash has ended. Containers must be up already."""
        await remove_leftovers(self._containers)  # first: containers may have the rest mounted
        await self._tools.workspace.start_up()
        await self._tools.caches.start_up()

    def with_limits(self, limits: BuildScope) -> Builder:
        """This builder, for a stack's certificate."""
        builder = copy.copy(self)
        registries = self._tools.registries.with_admission(limits.require_registry)
        builder._tools = msgspec.structs.replace(self._tools, limits=limits, registries=registries)
        return builder

    # --- build ---

    async def build(self, request: BuildRequest, body: AsyncIterator[bytes], report: Report) -> str:
        """See `classic_build`. Raises Cancelled after `cancel`."""
        with self.builds.measure(), self._running.register(request.build_id):
            return await classic_build(self._tools, request, body, report)

    def cancel(self, build_id: str) -> None:
        """See `RunningBuilds.cancel`."""
        self._running.cancel(build_id)

    async def prune(
        self, filters: Mapping[str, Sequence[str]], *, every: bool, limits: CacheLimits
    ) -> BuildPruneReport:
        """Forget cached steps, so that the next build runs them again. Images of steps stay, because they may be in
        use. The reclaimed bytes are those of kept files.

        Raises InvalidArgument.
        """
        if filters.get("until") and filters.get("unused-for"):  # two names of one filter
            raise InvalidArgument('failed to prune build cache: conflicting filters: "until" and "unused-for"')
        until = [*filters.get("until", ()), *filters.get("unused-for", ())]
        try:
            before = Pruning.parse({"until": until}, self._clock.now_ns())
        except InvalidArgument as error:
            expected = "\"until\" filter expects a duration (e.g., '24h') or a timestamp"
            raise InvalidArgument(f"failed to prune build cache: {expected}: {error.message}") from None
        candidates = {
            record.id: record
            for record in await self.records()
            if matches_filters(record, filters)
            and (every or not record.in_use)
            and before.takes(parse_time(record.last_used_at or record.created_at), {})
        }
        if limits != CacheLimits():
            free = (await self._tools.disk.run(shutil.disk_usage, self._data_root)).free
            candidates = {record.id: record for record in select_over_limit(candidates.values(), limits, free)}
        gone, freed = await self._store.forget_steps(candidates), 0
        for cache in self._caches:
            removed = await cache.remove(candidates)
            freed += sum(candidates[record_id].size for record_id in removed)
            gone += removed
        self._events.publish("builder", "prune", "", {"reclaimed": str(freed)})
        return BuildPruneReport(caches_deleted=gone or None, space_reclaimed=freed)

    async def records(self) -> list[CacheRecord]:
        """Cached steps and files that later builds can use."""
        if self._tools.limits is not None:  # a prune needs this list too
            raise self._tools.limits.scope.refusal("access to the cache of all builds")
        records = list_steps(self._store.index)
        for cache in self._caches:
            records += await cache.records()
        return records

    async def solve(self, request: BuildRequest, client: Client) -> Built:
        """A build by BuildKit's protocol. Raises BuildFailed where lines of the Dockerfile are to blame, and the errors
        of the client's responses."""
        if self._tools.limits is not None:
            check_request(self._tools.limits.scope, request)
        with self.builds.measure():
            built = await solve(self._tools, request, client)
        for image in {built.image, *built.platforms.values()}:
            await self._store.count_result(image)
        self._store.publish("create", built.image, built.image)
        return built

    async def key_of_image(self, name: str) -> str:
        """See `cache.build_key`. Raises NotFound."""
        return build_key(self._store.index, (await self._store.resolve(name)).id)

    # --- commit ---

    async def commit(self, options: CommitOptions) -> str:
        """Make an image of a container; returns the image's id. The image is on disk then.

        Raises: NotFound (container), InvalidArgument (name, changes, configuration).
        """
        target = _parse_target(options)
        container = self._containers.get(options.container)
        own: ContainerConfig = container.record.config
        config = _image_config(options.config or own)
        config = _merge_config(await self._tools.disk.run(apply_changes, config, options.changes), _image_config(own))
        async with self._keep_paused(container) if options.pause else contextlib.nullcontext():
            image = await self._committer.commit(
                NewImage(
                    parent=container.record.image_id,
                    config=config,
                    container_config=_image_config(own),
                    created_by=" ".join(_command_words(own.cmd)),
                    upper=(await self._containers.written(container.id)).host_path(),
                    container=container.id,
                    author=options.author,
                    comment=options.comment,
                    references=[target] if target is not None else [],
                )
            )
        self._store.publish("create", image, image)
        extra = {"comment": options.comment, "imageID": image, "imageRef": target.familiar() if target else ""}
        self._events.publish("container", "commit", container.id, container.attributes(**extra))
        if target is not None:
            self._store.publish("tag", image, target.familiar())
        return image

    @contextlib.asynccontextmanager
    async def _keep_paused(self, container: Container) -> AsyncIterator[None]:
        """Pause a running container for the time of a `with` block. Ended and paused containers don't change anyway."""
        try:
            await self._containers.pause(container.id)
        except Conflict, NotFound:
            yield
            return
        try:
            yield
        finally:
            with contextlib.suppress(Conflict, NotFound):
                await self._containers.unpause(container.id)


def _parse_target(options: CommitOptions) -> Reference | None:
    if not options.repository:
        return None
    target = references.combine(options.repository, options.tag)
    if target.digest:
        raise InvalidArgument("cannot commit to digest reference")
    return target


def _command_words(command: list[str] | str | None) -> list[str]:
    return [command] if isinstance(command, str) else command or []


def _image_config(config: ContainerConfig) -> dict[str, Any]:
    """The configuration of a container, in the form of an image."""
    fields = msgspec.to_builtins(config)
    return {key: value for key, value in fields.items() if value or key not in MAY_LACK}


def _merge_config(config: dict[str, Any], own: dict[str, Any]) -> dict[str, Any]:
    """Complete the request's configuration from the container, as a container's is completed from the image."""
    body = decoding.convert({**config, "Image": config.get("Image") or ""}, CreateBody)
    merged = merge_config(body, own)
    check_command(merged)
    return {**_image_config(merged), "Hostname": config.get("Hostname", "")}
