"""Finds the image of a reference that matches a requested platform. Pure."""

from api.errors import InvalidArgument, NotFound
from worker.engine.images import reference as references
from worker.engine.images.model import Index, platform_of
from worker.engine.images.platforms import choose_best, parse_platform


def name_with_platforms(index: Index, text: str) -> str | None:
    """The key of a name that stands for several platforms; None for any other text."""
    try:
        name = str(references.parse(text).tagged())
    except InvalidArgument:
        return None
    return name if name in index.platforms else None


def image_for(index: Index, text: str, platform: str) -> str:
    """The id of the image for this platform. Raises NotFound."""
    wanted, name = parse_platform(platform), name_with_platforms(index, text)
    if name is not None:
        images = index.platforms[name]
        own = ", ".join(images)
        best = choose_best(
            {
                candidate: image
                for candidate, image in images.items()
                if wanted.is_satisfied_by(parse_platform(candidate))
            },
            wanted,
        )
        if best is not None:
            return best
    else:
        image = index.get(text)
        here = platform_of(index.configs[image])
        own = f"{here.os}/{here.architecture}"
        if (here.os, here.architecture) == (
            wanted.os,
            wanted.architecture,
        ):  # a variant is not looked at, as with dockerd
            return image
    raise NotFound(
        f"image with reference {text} was found but its platform ({own}) does not match the specified platform "
        f"({platform})"
    )
