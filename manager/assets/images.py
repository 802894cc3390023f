"""`shoal.assets`: the image whose static files a new task gets beside its own. Pure.

`Service.asset_images` lists the images that all tasks of the service have run, the oldest first. An image is added when
the next one arrives. So an image whose update has not reached all tasks, or whose canary was not promoted, is left
out. A return to an image on the list is a rollback, whichever command makes it, and removes the later ones. Whatever
rolls a service back also puts its target on the list (`record_rollback`).
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.labels.staticfiles import directories_of
from api.types.assets import AssetImage
from api.types.labels import STACK_LABEL
from api.types.objects import Service, Task, TaskState
from api.types.stacks import StackLock, StackRevision
from manager.store.view import View
from manager.updates import canary

IMAGES_MAX: Final = 12
"""More than the revisions to which a stack can return."""


def record_images(service: Service, tasks: Sequence[Task]) -> Service:
    """Returns the service with its list. The orchestrator calls it before it replaces a task."""
    images = _list_images(service, tasks) if _has_label(service) else []
    return service if images == service.asset_images else replace(service, asset_images=images)


def record_rollback(before: Service, after: Service) -> Service:
    """Returns `after` with its image on the list. That may be missing because its tasks were not running when the next
    one arrived, or because an earlier rollback has removed it."""
    left, target = AssetImage.of(before.spec.task_template), AssetImage.of(after.spec.task_template)
    if not _has_label(after) or target.key in {left.key, *(image.key for image in after.asset_images)}:
        return after
    # Any image on the list may be newer than the target, so the target counts as the oldest one.
    return replace(after, asset_images=[target, *after.asset_images[1 - IMAGES_MAX :]])


def is_rolled_back_by_client(view: View, service: Service, now: int) -> bool:
    """Whether an update of the service's image is a rollback by the holder of its stack's lock. `shoal rollback` and
    the recovery from a failed deployment send ordinary updates."""
    lock = view.get(StackLock, service.spec.labels.get(STACK_LABEL, ""))
    if lock is None or not lock.is_live(now):
        return False
    revision = view.get(StackRevision, f"{lock.id}/{lock.revision}")
    if revision is None or service.spec.name not in revision.planned:
        return False
    if revision.rollback_to:
        return True
    # A deployment replaces the image of its own revision only to restore the earlier one.
    deployed = (AssetImage.of(spec.task_template).key for spec in revision.services if spec.name == service.spec.name)
    return AssetImage.of(service.spec.task_template).key in deployed


def _has_label(service: Service) -> bool:
    return any(directories_of(spec.labels) for spec in canary.specs_in_use(service))


def _list_images(service: Service, tasks: Sequence[Task]) -> list[AssetImage]:
    images, present = service.asset_images, AssetImage.of(service.spec.task_template)
    keys = [image.key for image in images]
    # A canary of an earlier image is no rollback before its promotion.
    if present.key in keys and canary.promoted_spec(service) is None:
        return images[: keys.index(present.key) + 1]
    # A task that is only starting counts too: it shows that an update has not reached its slot.
    wanted = [task for task in tasks if task.wanted and not task.yields_to]
    in_use = {image.key: image for image in (AssetImage.of(task.spec) for task in wanted)}
    if len(in_use) != 1 or not in_use.keys().isdisjoint([present.key, *keys]):
        return images
    if not any(task.status.state is TaskState.RUNNING for task in wanted):
        return images  # an image that cannot start must not displace the one whose pages are open
    return [*images, *in_use.values()][-IMAGES_MAX:]


def find_previous_image(service: Service) -> AssetImage | None:
    """For a new task of the service's spec. None without the label, and for the first image."""
    if not service.asset_images or not directories_of(service.spec.labels):
        return None
    present, previous = AssetImage.of(service.spec.task_template), None
    for image in service.asset_images:
        if image.key == present.key:
            break
        previous = image
    return previous
