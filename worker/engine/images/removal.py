"""The removal of an image: which names go, which images go, and when Docker refuses. Pure.

The rules and texts are Docker's (v1.24 "Remove an image" gives only the statuses). Removing a name only untags the
image while other names remain. Removing an id removes all names of a single repository. `force` overrides soft
conflicts only.
"""

from collections.abc import Callable

import msgspec

from api.errors import Conflict
from base.ids import short_id
from worker.engine.images import reference
from worker.engine.images.model import Index, ReferenceRecord
from worker.engine.images.platforms import choose_for_host
from worker.engine.images.reference import Reference


class Removal(msgspec.Struct):
    """The decision. Untagging comes first, then deletion, in order."""

    image: str
    untag: list[Reference] = msgspec.field(default_factory=list)
    delete: list[str] = msgspec.field(default_factory=list)


def _is_id(image_id: str, text: str) -> bool:
    """True when the user wrote (the beginning of) the id itself."""
    return image_id.startswith(text) or image_id.removeprefix("sha256:").startswith(text)


def _is_single_reference(references: list[Reference]) -> bool:
    """At most one tag, and every digest belongs to the tag's repository."""
    if len(references) <= 1:
        return True
    tags = [reference for reference in references if reference.tag]
    return len(tags) == 1 and len({reference.repository for reference in references}) == 1


def plan_removal(
    index: Index, text: str, named: Reference | None, *, force: bool, prune: bool, running: Callable[[str], bool]
) -> Removal:
    """Decide the effect of `docker rmi text`.

    Args:
        named: `text` in normal form, if `text` can be a name.
        prune: also remove unnamed and unneeded parents.
        running: whether a container is running.

    Raises: NotFound, Conflict.
    """
    image = index.get(text)
    references = index.references_of(image)
    plan = Removal(image)
    if not _is_id(image, text) and named is not None:
        holders = sorted(index.holds.get(image, ()))
        if not force and holders and _is_single_reference(references):
            raise Conflict(
                f'conflict: unable to remove repository reference "{text}" (must force) - container '
                f"{short_id(holders[0])} is using its referenced image {short_id(image)}"
            )
        plan.untag = _with_digests(named, references)
        last = len(plan.untag) == len(references) and image not in index.other_platform_images(_keys_of(plan.untag))
        if (
            not last
            or index.children_of(image)
            or (not force and holders)
            or any(running(holder) for holder in holders)
        ):
            plan.delete = _find_unneeded_platforms(index, plan, prune)
            return plan  # the name goes, the image stays for its users
    else:
        _refuse_if_in_use(index, image, references, force, running)
        plan.untag = references
    plan.delete = _with_parents(index, image, prune)
    plan.delete += _find_unneeded_platforms(index, plan, prune)
    return plan


class PlatformRemoval(msgspec.Struct):
    """The decision on one platform of a name."""

    point: list[tuple[Reference, ReferenceRecord]]
    """What names stand for afterwards."""
    delete: list[str]


def plan_platform_removal(
    index: Index, named: Reference, image: str, *, force: bool, running: Callable[[str], bool]
) -> PlatformRemoval:
    """Decide the effect of `docker image rm --platform`. The name's digests of the same index go along with the name.

    Args:
        image: one of the images behind `named`.

    Raises: Conflict while containers use the image.
    """
    before = index.platforms[str(named)]
    for holder in sorted(index.holds.get(image, ())):
        if running(holder) or not force:
            way, state = ("cannot be forced", "running") if running(holder) else ("must be forced", "stopped")
            raise Conflict(
                f"conflict: unable to delete {short_id(image)} ({way}) - image is being used by {state} container "
                f"{short_id(holder)}"
            )
    left = {platform: other for platform, other in before.items() if other != image}
    attestations = {
        image_id: some for image_id, some in index.statements.get(str(named), {}).items() if image_id != image
    }
    behind = ReferenceRecord(
        image=choose_for_host(left),
        platforms=left if len(left) > 1 else {},
        statements=attestations,
        documents=index.documents.get(str(named), ()),
    )
    same = [reference.parse(name) for name, images in index.platforms.items() if images == before]
    changed = [
        reference
        for reference in same
        if reference == named or (reference.digest and reference.repository == named.repository)
    ]
    named_otherwise = [reference for reference in index.references_of(image) if reference not in changed]
    needed = named_otherwise or image in index.other_platform_images(_keys_of(changed)) or index.children_of(image)
    return PlatformRemoval([(reference, behind) for reference in changed], [] if needed else [image])


def _keys_of(references: list[Reference]) -> list[str]:
    return [str(reference) for reference in references]


def _find_unneeded_platforms(index: Index, plan: Removal, prune: bool) -> list[str]:
    """The images of other platforms that nobody needs without the removed names."""
    gone = _keys_of(plan.untag)
    stay = index.other_platform_images(gone)
    unneeded: list[str] = []
    for image in {image: None for name in gone for image in index.platforms.get(name, {}).values()}:
        used = image in (plan.image, *plan.delete, *unneeded) or image in stay or index.holds.get(image)
        if not used and not index.children_of(image) and not index.references_of(image):
            unneeded += [
                image_id for image_id in _with_parents(index, image, prune) if image_id not in (*plan.delete, *unneeded)
            ]
    return unneeded


def _with_digests(named: Reference, references: list[Reference]) -> list[Reference]:
    """The name itself and, for the last tag of a repository here, the repository's digests."""
    rest = [reference for reference in references if reference != named]
    same = [reference for reference in rest if reference.repository == named.repository]
    if named.tag and not any(reference.tag for reference in same):
        return [named, *same]
    return [named]


def _refuse_if_in_use(
    index: Index, image: str, references: list[Reference], force: bool, running: Callable[[str], bool]
) -> None:
    what = f"conflict: unable to delete {short_id(image)}"
    name = index.other_platform_images(_keys_of(references)).get(image)
    if name is not None:
        raise Conflict(f"{what} (cannot be forced) - image is a platform of {reference.parse(name).familiar()}")
    if index.children_of(image):
        raise Conflict(f"{what} (cannot be forced) - image has dependent child images")
    holders = sorted(index.holds.get(image, ()))
    for holder in holders:
        if running(holder):
            raise Conflict(f"{what} (cannot be forced) - image is being used by running container {short_id(holder)}")
    if force:
        return
    if not _is_single_reference(references):
        raise Conflict(f"{what} (must be forced) - image is referenced in multiple repositories")
    if holders:
        raise Conflict(f"{what} (must be forced) - image is being used by stopped container {short_id(holders[0])}")


def _with_parents(index: Index, image: str, prune: bool) -> list[str]:
    """The image, and ancestors kept alive only by this image."""
    doomed, companions = [image], index.other_platform_images()
    parent = index.images[image].parent
    while prune and parent in index.images:
        if index.references_of(parent) or parent in companions or index.holds.get(parent):
            break
        if any(child not in doomed for child in index.children_of(parent)):
            break
        doomed.append(parent)
        parent = index.images[parent].parent
    return doomed
