"""`POST /build` with `version=2`: how docker CLIs without buildx ask for a build (18.09 to 22, `DOCKER_BUILDKIT=1`).

Secrets and logins come by a session, as with buildx, and so do the files, unless the request has an archive.
Progress and the image's id are objects of the response.
"""

import asyncio
import base64
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

from api.errors import NotSupported, ShoalError, Upstream
from api.types.build import CONTEXT, BuildOutput, BuildRequest
from api.wire.protobuf import encode
from base.ids import hex_id
from worker.engine.builder.cancel import RunningBuilds
from worker.engine.buildkit.builds import Owner
from worker.engine.buildkit.errors import Failed
from worker.engine.buildkit.messages import Exporter, StatusRequest
from worker.engine.buildkit.service import Service
from worker.engine.buildkit.session import Sessions
from worker.engine.buildkit.sessionclient import ClientDirectories
from worker.engine.files.compression import unpack_archive
from worker.engine.files.threadpipe import open_blocking_stream
from worker.engine.images.progress import Report

_UPLOAD = "upload-request"
"""Older clients send an archive in the body of a second request, and name the build after that request."""
_STORE = "moby"


class ByRequest:
    """All builds by `POST /build` with a session."""

    def __init__(self, service: Service, sessions: Sessions, directories: ClientDirectories) -> None:
        self._directories = directories
        self._service = service
        self._sessions = sessions
        self._running = RunningBuilds()

    async def build(
        self,
        request: BuildRequest,
        session_id: str,
        outputs: Sequence[BuildOutput],
        report: Report,
        upload: AsyncIterator[bytes] | None,
    ) -> None:
        """Build, and put the result into `outputs`; `report` takes the objects of the response. Raises error kinds,
        Cancelled after `cancel`. `upload`: an archive with the build context, in place of the session's files."""
        if session_id:
            # If a build fails before its session is established, the client would wait for ever for the session's end.
            await (await self._sessions.get(session_id)).greet()
        if _UPLOAD in (request.locations.get(CONTEXT), request.build_id.partition(":")[0]):
            raise NotSupported("a build context from stdin needs buildx, or DOCKER_BUILDKIT=0")
        name = request.build_id or hex_id()
        exporters = [
            _to_exporter(output, request.tags)
            for output in outputs or [BuildOutput(type=_STORE)]
            if output.type not in ("", "cacheonly")
        ]
        with self._running.register(name):
            async with contextlib.nullcontext() if upload is None else self._unpack(upload) as files:
                metadata = await self._solve_with_progress(
                    name, Owner(session_id, uploaded=files), request, exporters, report
                )
        image = metadata.get("containerimage.config.digest")
        if image and request.quiet:
            report({"stream": f"{image}\n"})
        if image and any(exporter.type == _STORE for exporter in exporters):
            report({"id": "moby.image.id", "aux": {"ID": image}})

    def cancel(self, build_id: str) -> None:
        """See `RunningBuilds.cancel`."""
        self._running.cancel(build_id)

    @contextlib.asynccontextmanager
    async def _unpack(self, upload: AsyncIterator[bytes]) -> AsyncIterator[Path]:
        """Before the response begins, because many clients stop sending when they get it."""
        async with self._directories.workspace.directory() as work:
            files = work / "files"
            await self._directories.disk.run(files.mkdir)
            async with open_blocking_stream(upload, "build-context") as came:
                await came.thread.run(unpack_archive, came.source, files)
            yield files

    async def _solve_with_progress(
        self, name: str, owner: Owner, request: BuildRequest, exporters: Sequence[Exporter], report: Report
    ) -> Mapping[str, str]:
        async def build() -> Mapping[str, str] | ShoalError:
            try:
                return await self._service.build(name, owner, request, exporters)
            except Failed as error:
                return Upstream(error.status.message)
            except ShoalError as error:
                return error

        async with asyncio.TaskGroup() as group:
            building = group.create_task(build(), name="build-by-request")
            async for news in self._service.status(StatusRequest(ref=name)):
                report({"id": "moby.buildkit.trace", "aux": base64.b64encode(encode(news)).decode()})
        result = building.result()
        if isinstance(result, ShoalError):
            raise result
        return result


def _to_exporter(output: BuildOutput, tags: Sequence[str]) -> Exporter:
    attributes = dict(output.attrs or {})
    if output.type == _STORE:
        attributes["name"] = ",".join(filter(None, tags))
    return Exporter(type=output.type, attributes=attributes)
