"""The image of a task: pulled if missing, and asked for again if its tag may have moved.

As dockerd's workers do: a registry is asked for every tag before a task starts, so an update of a service follows a
moved tag. A silent registry keeps no task from starting with a local image. With the variable
`PREFER_LOCAL` set to 1 in the daemon's environment, a registry is asked only for images that are missing.

A service that is pinned to a build asks no registry: its image comes from other nodes (`worker.distribution`).
"""

import asyncio
import logging
import os
import time
from collections.abc import Callable
from typing import Any, Final, Protocol

import msgspec

from api.errors import NotFound, ShoalError
from api.types.assets import AssetImage
from api.types.auth import LOGIN_REFUSED, AuthConfig, decode_auth, login_digest
from api.types.objects import Task
from api.types.swarm import PinnedImage

log = logging.getLogger(__name__)

PREFER_LOCAL: Final = "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE"
ASK_S: Final = 10.0
"""Time for a registry to resolve a tag, if there is a local image to fall back to. With a token from another server
this takes a dozen round trips."""
FRESH_S: Final = 5.0
"""A response is good for this time: the tasks of a service starting together on a node ask once."""
SILENT_S: Final = 30.0
"""A silent registry is left alone for this time, or each start of a task would wait for it."""


Report = Callable[[dict[str, Any]], None]


class ImageApi(Protocol):
    """The image store, as seen by tasks."""

    async def resolve(self, reference: str) -> object: ...

    async def pull(self, reference: str, auth: AuthConfig | None = None, progress: Report | None = None) -> str:
        """`progress` is called after the registry has resolved the name, and on during the download."""
        ...

    async def pull_missing(self, reference: str, auth: AuthConfig | None) -> None:
        """As `pull`; while the registry is down, other nodes provide the image."""
        ...

    async def ensure_pinned(self, reference: str, pin: PinnedImage) -> str:
        """Get the image that a service is pinned to; returns the ID of the image to run."""
        ...

    async def ensure_build(self, pin: PinnedImage) -> str:
        """Get exactly this build, and give it no name; returns its ID."""
        ...


class _Lookup(msgspec.Struct):
    """`until`: not to be asked again before; seconds of the clock."""

    until: float = 0.0
    error: str = ""
    """Of the last request."""
    lock: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)


class TaskImages:
    """One per engine."""

    def __init__(self, images: ImageApi, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._images = images
        self._monotonic = monotonic
        self._lookups: dict[str, _Lookup] = {}
        self.refused_logins: dict[str, tuple[str, str]] = {}
        """By service whose last task started with the local image: the `login_digest`, and the registry's refusal."""

    async def ensure_for_task(self, task: Task) -> str:
        """Returns when the task's image is here: its ID for a pinned image, else "". Raises as `ensure`."""
        reference, pin = task.spec.container_spec.image, task.spec.pinned_image
        if pin is not None:
            return await self._images.ensure_pinned(reference, pin)
        await self.ensure(reference, decode_auth(task.registry_auth), decode_auth(task.earlier_auth))
        error = self._lookups[reference].error if reference in self._lookups else ""
        self.refused_logins.pop(task.service_id, None)
        if LOGIN_REFUSED in error and _has_login(task):
            self.refused_logins[task.service_id] = login_digest(task.registry_auth), error
        return ""

    async def ensure_previous(self, image: AssetImage, auth: AuthConfig | None) -> str:
        """Returns the name or ID of an image that no new task runs. Raises NotFound."""
        if image.pin is not None:
            return await self._images.ensure_build(image.pin)
        try:
            await self._images.resolve(image.reference)
        except NotFound as absent:
            await self._pull(image.reference, auth, absent)
        return image.reference

    async def ensure(self, reference: str, auth: AuthConfig | None, earlier: AuthConfig | None = None) -> None:
        """Returns when the image is here. Raises NotFound with Docker's text and why the pull failed.

        Args:
            earlier: the login to try if the registry refuses `auth`.
        """
        try:
            await self._images.resolve(reference)
        except NotFound as absent:
            try:
                await self._pull(reference, auth, absent)
            except NotFound as error:
                if earlier is None or LOGIN_REFUSED not in error.message:
                    raise
                await self._pull(reference, earlier, absent)
        else:
            if may_move(reference) and os.environ.get(PREFER_LOCAL) != "1":
                await self._refresh_if_due(reference, auth, earlier)

    async def _pull(self, reference: str, auth: AuthConfig | None, absent: NotFound) -> None:
        log.info("pulling image=%s", reference)
        try:
            await self._images.pull_missing(reference, auth)
        except ShoalError as error:
            raise NotFound(f"{absent.message} ({error.message})") from error

    async def _refresh_if_due(self, reference: str, auth: AuthConfig | None, earlier: AuthConfig | None) -> None:
        now = self._monotonic()
        self._lookups = {
            name: lookup for name, lookup in self._lookups.items() if lookup.until > now or lookup.lock.locked()
        }
        lookup = self._lookups.setdefault(reference, _Lookup())
        async with lookup.lock:
            if lookup.until > self._monotonic():
                return
            lookup.error = await self._refresh(reference, auth)
            if earlier is not None and LOGIN_REFUSED in lookup.error:
                lookup.error = await self._refresh(reference, earlier)
            lookup.until = self._monotonic() + (SILENT_S if lookup.error else FRESH_S)

    async def _refresh(self, reference: str, auth: AuthConfig | None) -> str:
        """Returns the error, if any."""
        try:
            async with asyncio.timeout(ASK_S) as limit:
                # The first progress comes with the registry's response: a download may take its time.
                await self._images.pull(reference, auth, lambda message: limit.reschedule(None))
        except (ShoalError, TimeoutError) as error:
            log.debug("using the local image image=%s reason=%s", reference, str(error) or "no answer")
            return str(error) or "no answer"
        return ""


def _has_login(task: Task) -> bool:
    return decode_auth(task.registry_auth) not in (None, AuthConfig())


def may_move(reference: str) -> bool:
    """Whether a name may come to mean another image: true for tags, false for digests and ids."""
    return "@" not in reference and not reference.startswith("sha256:")
