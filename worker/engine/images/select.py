"""The images of an archive, by the names that a client asks for. Pure."""

from collections.abc import Sequence

from api.errors import InvalidArgument, NotFound
from worker.engine.images import reference as references
from worker.engine.images.model import Index
from worker.engine.images.reference import Reference


def choose_images(index: Index, wanted: Sequence[str]) -> dict[str, list[Reference]]:
    """Ids of images, each with the tags that the archive is to contain.

    An id chooses no tags, a tag only itself, and a repository all of its tags. Raises InvalidArgument, NotFound.
    """
    if not wanted:
        raise InvalidArgument("no image is named")
    chosen: dict[str, dict[Reference, None]] = {}
    for text in wanted:
        reference = _parse_reference(text)
        tags = _matching_tags(index, reference) if reference is not None else []
        if not tags:
            chosen.setdefault(_without_tag(index, text, reference), {})
        for tag in tags:
            chosen.setdefault(index.references[str(tag)], {})[tag] = None
    return {image: list(tags) for image, tags in chosen.items()}


def _parse_reference(text: str) -> Reference | None:
    """None for text that can only be an id."""
    try:
        return None if references.is_full_id(text) else references.parse(text)
    except InvalidArgument:
        return None


def _matching_tags(index: Index, reference: Reference) -> Sequence[Reference]:
    if not reference.tag and not reference.digest:
        return index.tags_of(reference)
    return [reference] if reference.tag and str(reference) in index.references else []


def _without_tag(index: Index, text: str, reference: Reference | None) -> str:
    """The id of an image that is named by id or digest."""
    image = index.find(text)
    if image is not None:
        return image
    if reference is not None and (reference.tag or reference.digest):
        raise NotFound("reference does not exist")
    raise NotFound(f"No such image: {text}")
