"""The platform of an image that clients of API 1.46 and later ask for, as JSON in the query."""

from collections.abc import Sequence

import msgspec
from aiohttp import web

from api.errors import InvalidArgument
from api.server.http import version_of
from api.types.since import Version
from base import decoding


class ImagePlatform(msgspec.Struct, frozen=True):
    """By the keys of image indexes; their other keys change nothing for Linux."""

    architecture: str = ""
    os: str = ""
    variant: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, (self.os, self.architecture, self.variant)))


def requested_platforms(request: web.Request, name: str, since: Version) -> Sequence[str]:
    """The values of the parameter `name` as `linux/arm64`, not read from clients before `since`. Raises
    InvalidArgument."""
    if version_of(request) < since:
        return []
    return [str(_parse_platform(text)) for text in request.query.getall(name, []) if text]


def requested_platform(request: web.Request, since: Version) -> str:
    """The first value of the parameter `platform`, as dockerd reads it; "" for none."""
    return next(iter(requested_platforms(request, "platform", since)), "")


def _parse_platform(text: str) -> ImagePlatform:
    try:
        platform = decoding.from_json(text, ImagePlatform)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidArgument(f"failed to parse platform: {error}") from None
    if not platform.os or not platform.architecture:
        raise InvalidArgument("both OS and Architecture must be provided")
    return platform
