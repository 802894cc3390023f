"""Shared by the tests of image archives."""

import json
from typing import Any

from tests.unit.images.archives import TestImage, files


class Messages(list[dict[str, Any]]):
    def streams(self) -> list[str]:
        return [message["stream"] for message in self if "stream" in message]


def docker_archive(image: TestImage, *tags: str) -> bytes:
    layers = [f"{number}/layer.tar" for number in range(len(image.layers))]
    manifest = [{"Config": "config.json", "RepoTags": list(tags) or None, "Layers": layers}]
    content = dict(zip(layers, image.layers, strict=True))
    return files({**content, "config.json": image.config, "manifest.json": json.dumps(manifest).encode()})
