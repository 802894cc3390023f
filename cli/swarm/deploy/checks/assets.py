"""Checks the label `shoal.assets`: whether the manager knows it, and the image has its directories."""

from __future__ import annotations

from api.errors import Forbidden, NotFound, NotSupported
from api.rules.staticfiles import directories_of
from api.types.image import MissingDirectories
from api.types.labels import ASSETS
from api.types.swarm import ServiceSpec
from base.text import parse_release_series
from cli.swarm.deploy.model import pinned_image
from cli.swarm.deploy.translate.lookups import ImageLookups


def check_release(release: str, spec: ServiceSpec, before: ServiceSpec | None) -> None:
    """Raises NotSupported if the manager's release lacks the label. It would store the label, and keep no files."""
    # As on the manager, a label that the service has already must not block a fix of that service.
    if before is not None and ASSETS in before.labels:
        return
    if directories_of(spec.labels) and () < parse_release_series(release) < (0, 7):
        raise NotSupported(
            f"{spec.name}: label {ASSETS} needs release 0.7.0 on all nodes, and the manager runs {release}"
        )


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
    except (NotFound, NotSupported):  # the image was removed meanwhile, or the manager runs release 0.6.0
        return []
    except Forbidden:  # a user may deploy an image without the right to look into it
        return []
    return [
        f"{spec.name}: label {ASSETS} names {path}, but the image has no such directory, so no files are kept there"
        for path in missing.paths
    ]
