"""`shoal.assets`: a new task gets the static files of the service's previous image. It also starts without them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Final, Protocol

from api.errors import ShoalError
from api.rules.staticfiles import directories_of
from api.types.auth import decode_auth
from api.types.objects import Task
from worker.exec.images import TaskImages

log = logging.getLogger(__name__)

FETCH_S: Final = 20.0
"""The longest wait for the previous image. It mostly shares all large layers with the task's own one."""


class StaticFilesApi(Protocol):
    async def add_static_files(self, ref: str, image: str, directories: Sequence[str]) -> int: ...


async def fetch_previous_image(images: TaskImages, task: Task) -> str:
    """Returns its name on this node; empty if the task needs none, or it is not available."""
    previous = task.previous_image
    if previous is None:
        return ""
    try:
        async with asyncio.timeout(FETCH_S):
            # The task's login is for the registry of its own image.
            is_same_registry = _first_component(previous.reference) == _first_component(task.spec.container_spec.image)
            return await images.ensure_previous(previous, decode_auth(task.registry_auth) if is_same_registry else None)
    except (ShoalError, OSError) as error:  # a TimeoutError is an OSError
        log.warning("a task starts without the previous version's static files task=%s error=%r", task.id, error)
        return ""


def _first_component(reference: str) -> str:
    return reference.partition("/")[0]


async def add_previous_files(containers: StaticFilesApi, task: Task, container_id: str, image: str) -> None:
    """`image`: from `fetch_previous_image`."""
    if not image:
        return
    try:
        count = await containers.add_static_files(container_id, image, directories_of(task.labels))
    except (ShoalError, OSError) as error:
        log.warning("a task lacks static files of the previous version task=%s error=%r", task.id, error)
    else:
        log.info("added static files of the previous version task=%s files=%d", task.id, count)
