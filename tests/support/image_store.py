"""Shared by the tests of image store."""

from api.types.image import ImageRemoved
from tests.unit.images.archives import TestImage
from worker.engine.images import reference
from worker.engine.images.store import ImageStore


async def put(
    store: ImageStore, image: TestImage, *references: str, parent: str = "", built: bool = False, later: bool = False
) -> str:
    named = [reference.parse(text).tagged() for text in references]
    async with store.ingest() as ingestion:
        for layer in image.layers:
            await ingestion.add_layer(await ingestion.put(layer))
        return await ingestion.register(image.config, named, parent, built=built, later=later)


def flat(removed: list[ImageRemoved]) -> list[str]:
    return [
        f"untagged {one.untagged}" if isinstance(one.untagged, str) else f"deleted {one.deleted}" for one in removed
    ]
