"""BuildKit's side of the engine, composed: serves `POST /grpc` and `POST /session`."""

import contextlib
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Protocol

from api.types.build import BuildOutput, BuildRequest
from base.clock import Clock
from worker.engine.builder.scope import BuildScope
from worker.engine.builder.steps.workspace import Workspace
from worker.engine.buildkit.filesync.trees import Trees
from worker.engine.buildkit.messages import BuildkitVersion, PlatformMessage, WorkerRecord
from worker.engine.buildkit.postbuild import ByRequest
from worker.engine.buildkit.relay import Stream
from worker.engine.buildkit.server import Server
from worker.engine.buildkit.service import Service, Solver
from worker.engine.buildkit.session import Sessions
from worker.engine.buildkit.sessionclient import ClientDirectories
from worker.engine.buildkit.usage import Cache, Usage
from worker.engine.images.platforms import HOST
from worker.engine.images.progress import Report
from worker.engine.images.service import ImageService
from worker.engine.registry.registries import Registries

_STORES_MANIFESTS = "org.mobyproject.buildkit.worker.snapshotter"
"""A worker with this label pushes by itself. Without the label buildx asks for `POST /images/NAME/push` and more."""

_LIKE = "v0.11.0"
"""The BuildKit that serves what is served here. GitHub's actions ask each one from 0.11 on for attestations."""


class Builds(Solver, Cache, Protocol):
    """The builder."""


class BuildKit:
    """Serves after `start_up`."""

    def __init__(
        self,
        images: ImageService,
        registries: Registries,
        builder: Builds,
        workspace: Workspace,
        trees: Trees,
        run: Path,
        clock: Clock,
        version: str,
        limits: BuildScope | None = None,
    ) -> None:
        """`workspace`: for files of clients; `run`: for sockets; `limits`: those of `builder`."""
        disk = images.store.disk
        self._run = run
        worker = WorkerRecord(
            id="shoal",
            labels={_STORES_MANIFESTS: "overlayfs"},
            platforms=[PlatformMessage(architecture=HOST.architecture, os=HOST.os, variant=HOST.variant)],
            version=BuildkitVersion(package="shoal", version=_LIKE, revision=version),
        )
        self._sessions = Sessions(limits)
        directories = ClientDirectories(trees, workspace, disk)
        service = self._service = Service(builder, images, registries, directories, self._sessions, worker, clock)
        self._by_request = ByRequest(service, self._sessions, directories)
        self._server = Server(
            run / "control",
            service,
            Usage(builder, worker),
            self._sessions,
        )
        self._open = contextlib.AsyncExitStack()

    async def start_up(self) -> None:
        async with contextlib.AsyncExitStack() as stack:
            self._run.mkdir(mode=0o700, parents=True, exist_ok=True)
            for left in self._run.iterdir():
                left.unlink()
            await self._server.start_up()
            stack.push_async_callback(self._server.close)
            stack.push_async_callback(self._service.close)
            self._open = stack.pop_all()

    async def close(self) -> None:
        await self._open.aclose()

    async def control(self, stream: Stream) -> None:
        """Serve a client on a connection, until the connection ends."""
        await self._server.serve(stream)

    async def session(self, stream: Stream, session_id: str, shared_key: str) -> None:
        """Ask a client on a connection, until the connection ends. Raises InvalidArgument for a taken id."""
        await self._sessions.serve(stream, session_id, shared_key)

    async def build(
        self,
        request: BuildRequest,
        session_id: str,
        outputs: Sequence[BuildOutput],
        report: Report,
        upload: AsyncIterator[bytes] | None,
    ) -> None:
        """See `postbuild.ByRequest.build`."""
        await self._by_request.build(request, session_id, outputs, report, upload)

    def cancel(self, build_id: str) -> None:
        """See `cancel.RunningBuilds.cancel`."""
        self._by_request.cancel(build_id)
