"""What this node's own images mean for a swarm: its builds, and what it can send to other nodes. Pure."""

import re

from api.errors import InvalidArgument, ShoalError
from api.types.swarm import PinnedImage
from worker.engine.images import reference as references
from worker.engine.images.model import BUILT_IN, Index
from worker.engine.images.reference import Reference

_IMAGE_ID = re.compile(r"(?:sha256:)?[0-9a-f]{12,64}")
"""Shorter prefixes are likelier to be names, such as `db`."""


def parse_name(text: str) -> Reference | None:
    """None for an image ID, or anything else that is not a name."""
    try:
        return None if references.is_full_id(text) else references.parse(text).tagged()
    except InvalidArgument:
        return None


def local_build(index: Index, text: str, node_id: str) -> PinnedImage | None:
    """The pin for an image that a user has built, loaded or tagged here. None for an image that came from a registry
    under this name, one that a task has fetched, and the built-in image."""
    name = parse_name(text)
    if name is None or str(name) not in index.references:
        image = index.find(text) if _IMAGE_ID.fullmatch(text) else None
        return PinnedImage(id=image, node_id=node_id, exact=True) if image is not None else None
    record = index.images[index.references[str(name)]]
    if record.for_tasks or index.digest_of(name, record.id) or _is_built_in(index, record.id):
        return None
    return PinnedImage(
        id=record.id,
        platforms=dict(index.platforms.get(str(name), {})),
        name=str(name),
        node_id=node_id,
        named_at=max(record.tagged_ns, record.brought_ns),
    )


def build_with_id(index: Index, text: str, image: str, node_id: str) -> PinnedImage:
    """The pin for a build that a client has chosen, whatever its name stands for by now. Raises InvalidArgument."""
    if not has_image(index, image):
        raise InvalidArgument(f"cannot pin {text} to {image}: this manager has no such image. Build it again")
    name, record = parse_name(text), index.images[image]
    names = [reference for reference in (str(name), *index.platforms) if index.references.get(reference) == image]
    return PinnedImage(
        id=image,
        platforms=dict(index.platforms.get(names[0], {})) if names else {},
        name=str(name or ""),
        node_id=node_id,
        named_at=max(record.tagged_ns, record.brought_ns),
    )


def _is_built_in(index: Index, image: str) -> bool:
    return index.configs[image].comment == BUILT_IN and not index.images[image].tagged_ns


def own_copy(index: Index, pin: PinnedImage, node_id: str) -> str | None:
    """The image that this node has built for itself under the pin's name, and runs in place of the pinned one.

    A node that has pinned services to that name does not build for itself: what the name stands for there is a build
    that was deployed before, or one that is not deployed yet.
    """
    if pin.exact or pin.node_id == node_id or any(pin.name in record.pinned_as for record in index.images.values()):
        return None
    build = local_build(index, pin.name, node_id)
    return build.id if build is not None else None


def has_image(index: Index, image: str) -> bool:
    return image in index.images and not index.images[image].removed


def has_image_or_name(index: Index, text: str) -> bool:
    try:
        return has_image(index, text) or index.find(text) is not None
    except ShoalError:  # an invalid or ambiguous name
        return False


def from_registry(index: Index, name: Reference, image: str) -> tuple[str, str] | None:
    """The ID and the digest of the image that a registry gave for this name. `image`: the required ID, or ""."""
    image = image or index.references.get(str(name), "")
    if image not in index.images_of(str(name)):
        return None
    digest = name.digest or index.digest_of(name, image)
    return (image, digest) if digest else None
