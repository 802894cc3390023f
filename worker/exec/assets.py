"""`shoal.assets`: a new task gets the static files of the service's previous image. It also starts without them."""

import asyncio
import logging
from collections.abc import Sequence
from typing import Final, Protocol

from api.errors import InvalidArgument, ShoalError
from api.rules.labels.staticfiles import directories_of
from api.types.assets import AssetImage
from api.types.auth import decode_auth
from api.types.objects import Task
from base.supervise import run_alongside
from worker.engine.images import reference
from worker.exec.images import TaskImages

log = logging.getLogger(__name__)

FETCH_S: Final = 20.0
"""The longest wait for the previous image, from the start of both fetches. They mostly share all large layers."""
RETRY_S: Final = 300.0
"""For so long an image that has not arrived is left alone, or each restart of a task would wait for it."""


class StaticFilesApi(Protocol):
    async def add_static_files(self, ref: str, image: str, directories: Sequence[str]) -> int: ...


class ImageFetcher:
    """Fetches a task's own image, and beside it the previous one. One per engine."""

    def __init__(self, images: TaskImages) -> None:
        self._images = images
        self._retry_s: dict[str, float] = {}
        """By the key of a previous image that has not arrived: when it may be asked for again."""

    async def fetch(self, task: Task) -> tuple[str, str]:
        """Returns the result of `TaskImages.ensure_for_task`, and raises as it does. Also returns the previous image's
        name on this node; empty if the task needs none, or it is not available."""
        previous, loop = task.previous_image, asyncio.get_running_loop()
        began_s = loop.time()
        self._retry_s = {key: retry_s for key, retry_s in self._retry_s.items() if retry_s > began_s}
        if previous is None or previous.key in self._retry_s:
            return await self._images.ensure_for_task(task), ""
        async with run_alongside(self._fetch_previous(task, previous)) as fetching:
            image_id = await self._images.ensure_for_task(task)
            try:
                # The limit does not end a download while the task has to wait for its own image anyway.
                async with asyncio.timeout_at(began_s + FETCH_S):
                    return image_id, await fetching
            except (ShoalError, OSError) as error:  # a TimeoutError is an OSError
                log.warning(
                    "a task starts without the previous version's static files task=%s error=%r", task.id, error
                )
                self._retry_s[previous.key] = loop.time() + RETRY_S
                return image_id, ""

    async def _fetch_previous(self, task: Task, previous: AssetImage) -> str:
        # The task's login is for the registry of its own image.
        registry = _registry_of(task.spec.container_spec.image)
        auth = decode_auth(task.registry_auth) if registry and registry == _registry_of(previous.reference) else None
        return await self._images.ensure_previous(previous, auth)


def _registry_of(image: str) -> str:
    """Empty for an ID, which names no registry."""
    try:
        return "" if reference.is_digest(image) else reference.parse(image).domain
    except InvalidArgument:
        return ""


async def add_previous_files(containers: StaticFilesApi, task: Task, container_id: str, image: str) -> None:
    """`image`: from `ImageFetcher.fetch`."""
    if not image:
        return
    try:
        count = await containers.add_static_files(container_id, image, directories_of(task.labels))
    except (ShoalError, OSError) as error:
        log.warning("a task lacks static files of the previous version task=%s error=%r", task.id, error)
    else:
        log.info("added static files of the previous version task=%s files=%d", task.id, count)
