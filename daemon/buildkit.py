"""BuildKit's protocol, loaded with its first client: gRPC above all takes time and memory, and a host without builds
starts sooner without it."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from api.server.hijack import RawStream
from api.server.streams import Report
from api.types.build import BuildOutput, BuildRequest
from base import footprint
from base.clock import Clock
from base.offload import Pool
from daemon import VERSION
from worker.engine.builder.builder import Builder
from worker.engine.builder.scope import BuildScope
from worker.engine.builder.steps.workspace import Workspace
from worker.engine.buildkit.filesync.trees import Trees
from worker.engine.images.service import ImageService
from worker.engine.registry.registries import Registries

if TYPE_CHECKING:
    from worker.engine.buildkit.engine import BuildKit


class ClientFiles:
    """Directories sent by clients, present and kept ones."""

    def __init__(self, root: Path, disk: Pool, clock: Clock) -> None:
        self.workspace = Workspace(root, disk)
        self.trees = Trees(self.workspace, disk, clock)

    async def start_up(self) -> None:
        """Remove the leftovers of the engine's last run."""
        await self.workspace.start_up()

    async def close(self) -> None:
        await self.trees.close()


class LazyBuildKit:
    """Satisfies `api.server.routers.buildkit.BuildKitBackend` and `build.SessionBackend`."""

    def __init__(
        self,
        images: ImageService,
        registries: Registries,
        builder: Builder,
        files: ClientFiles,
        run: Path,
        clock: Clock,
        limits: BuildScope | None = None,
    ) -> None:
        self._parts = images, registries, builder, files, run, clock
        self._limits = limits
        self._limited: dict[BuildScope, LazyBuildKit] = {}
        self._buildkit: BuildKit | None = None
        self._loading = asyncio.Lock()

    def with_limits(self, limits: BuildScope) -> LazyBuildKit:
        """A stack's certificate has its own, so that it finds no session, build or history of another client."""
        if limits not in self._limited:
            images, registries, builder, files, run, clock = self._parts
            run /= f"s{len(self._limited)}"
            registries, builder = registries.with_admission(limits.require_registry), builder.with_limits(limits)
            self._limited[limits] = LazyBuildKit(images, registries, builder, files, run, clock, limits)
        return self._limited[limits]

    async def close(self) -> None:
        for limited in list(self._limited.values()):
            await limited.close()
        if self._buildkit is not None:
            await self._buildkit.close()

    async def control(self, stream: RawStream) -> None:
        await (await self._load()).control(stream)

    async def session(self, stream: RawStream, session_id: str, shared_key: str) -> None:
        await (await self._load()).session(stream, session_id, shared_key)

    async def build(
        self,
        request: BuildRequest,
        session_id: str,
        outputs: Sequence[BuildOutput],
        report: Report,
        upload: AsyncIterator[bytes] | None,
    ) -> None:
        await (await self._load()).build(request, session_id, outputs, report, upload)

    def cancel(self, build_id: str) -> None:
        if self._buildkit is not None:
            self._buildkit.cancel(build_id)

    async def _load(self) -> BuildKit:
        async with self._loading:
            if self._buildkit is None:
                # In a thread: the API answers other clients meanwhile.
                await asyncio.to_thread(footprint.import_module, "worker.engine.buildkit.engine")
                from worker.engine.buildkit.engine import BuildKit

                images, registries, builder, files, run, clock = self._parts
                directories = files.workspace, files.trees, run / "buildkit"
                buildkit = BuildKit(images, registries, builder, *directories, clock, VERSION, self._limits)
                await buildkit.start_up()
                self._buildkit = buildkit
        return self._buildkit
