"""Checks the label `shoal.assets`: whether the image has its directories."""

from api.errors import Forbidden, NotFound
from api.rules.labels.staticfiles import directories_of
from api.types.image import MissingDirectories
from api.types.labels import ASSETS
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import pinned_image
from cli.swarm.deploy.translate.lookups import ImageLookups


def find_warnings(lookups: ImageLookups, spec: ServiceSpec) -> list[str]:
    """`spec`: with its pinned image. An image that only a registry has is not pulled for this."""
    directories = directories_of(spec.labels)
    if not directories:
        return []
    try:
        image = lookups.find_local_image(pinned_image(spec))
        if image is None:
            return []
        missing = lookups.client.get(
            f"/images/{image.id}/missing-directories", MissingDirectories, paths=",".join(directories)
        )
    except NotFound:  # the image was removed meanwhile
        return []
    except Forbidden:  # a user may deploy an image without the right to look into it
        return []
    return [
        f"{spec.name}: label {ASSETS} names {path}, but the image has no such directory, so no files are kept there"
        for path in missing.paths
    ]
