"""Finds the files of a new build that an anonymous volume or a `VOLUME` would hide.

Such a volume gets the image's files only once, and the file does not name it. So the old files would go on serving.
"""

from collections.abc import Iterator
from functools import partial

from api.errors import Forbidden, NotFound
from api.types.datarecords import SLOT
from api.types.image import DirectoryDigest
from api.types.mountsharing import is_adopted, is_anonymous
from api.types.swarm import Mount, ServiceSpec
from cli.swarm.deploy.model import IMAGE_ID, mounts_of, pinned_image
from cli.swarm.deploy.translate.lookups import ImageLookups


def describe_hidden_files(lookups: ImageLookups, before: ServiceSpec, spec: ServiceSpec) -> Iterator[str]:
    """`spec`: with its pinned image and named volumes. Yields sentences for the question."""
    old, new = pinned_image(before), pinned_image(spec)
    if IMAGE_ID not in spec.task_template.container_spec.labels or old == new:
        return
    for mount in mounts_of(spec):
        if not _keeps_files_of_earlier_image(before, mount) or not (files := _digest(lookups, new, mount.target)):
            continue
        earlier = _digest(lookups, old, mount.target)
        if files != earlier:
            has = "may have" if earlier is None else "has"
            name = mount.source.replace(SLOT, "1")
            yield (
                f"The new image of {spec.name} {has} other files in {mount.target}, but its volume {name} keeps the "
                "old ones. To take the new files, put them at another path, or remove that volume from the Compose "
                f"file and its VOLUME from the Dockerfile, and pass --allow-empty-volumes={name}. To keep the old "
                f"ones, mount {name} as an external volume. Without an edit, this deployment keeps the old files."
            )


def _keeps_files_of_earlier_image(before: ServiceSpec, mount: Mount) -> bool:
    if not is_anonymous(mount) or (mount.volume_options is not None and mount.volume_options.no_copy):
        return False
    return is_adopted(mount) or any(earlier.source == mount.source for earlier in mounts_of(before))


def _digest(lookups: ImageLookups, image: str, path: str) -> str | None:
    """None if the manager lacks the image, as after a build on another one."""
    try:
        local = lookups.find_local_image(image)
        if local is None:
            return None
        ask = partial(lookups.client.get, f"/images/{local.id}/directory-digest", DirectoryDigest, path=path)
        return lookups.ask_once("files", f"{local.id}:{path}", ask).digest
    except NotFound, Forbidden:  # the image was just removed, or is not the client's
        return None
