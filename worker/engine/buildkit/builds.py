"""Running builds. For one build a client makes several calls at the same time, in any order. All calls contain the
build's ref.

Control's Solve lasts as long as the build. When Solve ends, the other calls are stopped, and then the progress stream
ends.
"""

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Coroutine, Iterator, Sequence
from pathlib import Path
from typing import Any
from weakref import WeakSet

import msgspec

from api.errors import Cancelled, Conflict, Internal, NotFound, ShoalError
from api.types.build import Attestation
from base.clock import Clock
from base.ids import hex_id
from base.supervise import TaskOwner
from worker.engine.buildkit.errors import Failed
from worker.engine.buildkit.messages import Exporter, ReturnRequest
from worker.engine.buildkit.progress import Progress
from worker.engine.images.ingestion import Ingestion
from worker.engine.remotecache.manifest import InlineCache

log = logging.getLogger(__name__)
ARRIVAL_S = 10.0
OVER_KEPT = 100


class Owner(msgspec.Struct, frozen=True):
    """The client of a build."""

    session: str
    """The id of the session on which the client is asked for files, secrets and logins."""
    host_network: bool = False
    """The client allows steps the host's network."""
    uploaded: Path | None = None
    """The build context, if it came with the request."""


class Build:
    """One build."""

    def __init__(self, ref: str, clock: Clock) -> None:
        self.ref = ref
        self.progress = Progress(clock)
        self.users = 0
        self.over = False
        self.images: dict[str, tuple[str, str]] = {}
        """Results of the client's frontend calls, by the refs in the responses: each image, and its platform if the
        call was for several."""
        self.stages: list[str] = []
        """The images of all stages so far."""
        self.attestations: dict[str, Sequence[Attestation]] = {}
        """By image."""
        self.noted: InlineCache | None = None
        """The steps so far, if the client wants a cache."""
        self.exporters: Sequence[Exporter] = ()
        self._owner: asyncio.Future[Owner] = asyncio.Future()
        self._returned: asyncio.Future[ReturnRequest] = asyncio.Future()
        self._pins: Ingestion | None = None
        self._work = TaskOwner("build")
        self._tasks: set[asyncio.Task[Any]] = set()
        self._cancelled: WeakSet[asyncio.Task[Any]] = WeakSet()

    def begin(
        self, owner: Owner, pins: Ingestion, exporters: Sequence[Exporter], noted: InlineCache | None = None
    ) -> None:
        """`pins`: good for as long as the build."""
        if self._owner.done():
            raise Conflict(f"a build {self.ref[:64]} is already running")
        self._pins = pins
        self.exporters = exporters
        self.noted = noted
        self._owner.set_result(owner)

    @property
    def is_over(self) -> bool:
        """The build is over, and nothing will come."""
        return self.over and not self._owner.done()

    async def owner(self) -> Owner:
        """The client, once the build has begun. Raises NotFound when no call begins the build."""
        try:
            if self.is_over:
                raise TimeoutError
            return await asyncio.wait_for(asyncio.shield(self._owner), ARRIVAL_S)
        except TimeoutError:
            raise NotFound(f"no such job {self.ref[:64]}") from None

    def set_client_result(self, result: ReturnRequest) -> None:
        """The client's last word: the image to export, or an error."""
        if not self._returned.done():
            self._returned.set_result(result)

    async def wait_for_return(self) -> ReturnRequest:
        return await asyncio.shield(self._returned)

    def pin_image(self, image: str) -> None:
        """Save the image from prunes until the build ends."""
        if self._pins is not None and not self.over:
            self._pins.pin(image)

    def register_image(self, image: str, platform: str = "") -> str:
        """Returns a ref for the image."""
        ref = hex_id()
        self.images[ref] = image, platform
        return ref

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Build until the caller leaves or the whole build ends. Raises Failed and error kinds."""
        try:
            task = self._work.spawn(_result_or_error(work), name="solve")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        except RuntimeError:
            raise Cancelled("context canceled") from None
        try:
            await asyncio.wait([task])
        finally:
            await self._stop(task)
        if task.cancelled():
            raise Cancelled("context canceled")
        result = task.result()
        if isinstance(result, Exception):
            raise result
        return result

    async def _stop(self, task: asyncio.Task[Any]) -> None:
        """Cancel a task, but only once: a second time would cut short the task's cleaning up."""
        if not task.done():
            if task not in self._cancelled:
                self._cancelled.add(task)
                task.cancel()
            await asyncio.wait([task])

    async def end(self) -> None:
        """Stop running calls, then the progress."""
        self.over = True
        for task in set(self._tasks):
            await self._stop(task)
        await self._work.close()
        await self.progress.close()


async def _result_or_error[T](work: Coroutine[Any, Any, T]) -> T | Exception:
    try:
        return await work
    except (ShoalError, Failed) as error:
        return error
    except Exception as error:
        log.exception("build failed")
        return Internal(f"internal error: {type(error).__name__}: {error}")


class Builds:
    """All running builds by ref."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._builds: dict[str, Build] = {}
        self._over: deque[str] = deque(maxlen=OVER_KEPT)

    async def close(self) -> None:
        """End all builds."""
        for build in list(self._builds.values()):
            await build.end()

    @contextlib.contextmanager
    def part_of(self, ref: str) -> Iterator[Build]:
        """The build for the length of a call. The first call makes the build, the last call forgets the build."""
        build = self._builds.get(ref)
        if build is None:
            build = self._builds[ref] = Build(ref, self._clock)
            build.over = ref in self._over
        build.users += 1
        try:
            yield build
        finally:
            build.users -= 1
            if not build.users:
                del self._builds[ref]
                if build.over:
                    self._over.append(ref)
