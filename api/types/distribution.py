"""GET /distribution/{name}/json (since API 1.30). Its keys are those of registries."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from api.types.swarm import HealthCheck
from base import decoding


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
    healthcheck: HealthCheck | None = None
    """The image's own. Absent from releases before 0.4.0."""

    @classmethod
    def of(cls, config: Mapping[str, Any]) -> ImageVolumes:
        """From the configuration of an image."""
        # Some builders write null for what is not set.
        check = {key: value for key, value in (config.get("Healthcheck") or {}).items() if value is not None}
        try:
            healthcheck = decoding.convert(check, HealthCheck) if check else None
        except msgspec.ValidationError:
            healthcheck = None  # the engine reports that when it creates a container
        return cls(volumes=sorted(config.get("Volumes") or ()), healthcheck=healthcheck)


class Distribution(msgspec.Struct, kw_only=True, rename="pascal"):
    descriptor: ContentDescriptor
    platforms: list[ContentPlatform]
