"""GET /distribution/{name}/json (since API 1.30). Its keys are those of registries."""

from __future__ import annotations

import msgspec


class ContentDescriptor(msgspec.Struct, kw_only=True, rename="camel"):
    """A name's target in its registry: a manifest, or a list of manifests."""

    media_type: str
    digest: str
    size: int


class ContentPlatform(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A platform with an image."""

    architecture: str
    os: str
    os_version: str = msgspec.field(name="os.version", default="")
    os_features: list[str] = msgspec.field(name="os.features", default_factory=list)
    variant: str = ""


class ImageVolumes(msgspec.Struct, rename="pascal"):
    """The response of `GET /distribution/{name}/volumes`."""

    volumes: list[str]


class Distribution(msgspec.Struct, kw_only=True, rename="pascal"):
    descriptor: ContentDescriptor
    platforms: list[ContentPlatform]
