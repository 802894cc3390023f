"""The manifests of an image, one for each of its platforms, as clients of API 1.47 and later list them. Pure."""

from collections.abc import Callable, Mapping
from typing import Any

from worker.engine.images.layout import described_manifest
from worker.engine.images.manifest import platform_to_json
from worker.engine.images.model import Index, platform_of
from worker.engine.images.views import identity_of


class Manifests:
    """For one response."""

    def __init__(self, index: Index, config_size: Callable[[str], int]) -> None:
        """`config_size`: returns the bytes of an image's configuration."""
        self._index = index
        self._config_size = config_size
        self._behind: dict[str, Mapping[str, str]] = {}
        """By the image that stands for a name."""
        for name, images in index.platforms.items():
            self._behind.setdefault(index.references[name], images)

    def of(self, image: str, *, identity: bool = False) -> list[dict[str, Any]]:
        """An image that stands for a name comes with the name's other platforms."""
        return [self._summarize_image(image_id, identity) for image_id in self._behind.get(image, {"": image}).values()]

    def _summarize_image(self, image: str, with_identity: bool) -> dict[str, Any]:
        index, record = self._index, self._index.images[image]
        layers = index.layers_of(image)
        descriptor = described_manifest(image, self._config_size(image), layers)
        platform = platform_to_json(platform_of(index.configs[image]))
        content = sum(layer.blob_size for layer in layers) + descriptor["size"]
        unpacked = index.size(record)
        identity = identity_of(index, image) if with_identity else None
        return {
            "ID": descriptor["digest"],
            "Descriptor": {**descriptor, "platform": platform},
            "Available": True,
            "Size": {"Content": content, "Total": content + unpacked},
            "Kind": "image",
            "ImageData": {
                "Platform": platform,
                "Containers": sorted(index.holds.get(image, ())),
                "Size": {"Unpacked": unpacked},
                **({"Identity": identity} if identity else {}),
            },
        }
