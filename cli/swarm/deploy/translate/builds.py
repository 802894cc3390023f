"""Builds a project's images under names that only this deployment knows.

Another build can take an image's own name at any time. So the IDs are read from private names, and a dry run uses no
others: a later update of a service would roll out what its name stands for.
"""

import contextlib
import json
import secrets
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final
from urllib.parse import quote

from api.client.client import Client
from api.errors import ShoalError
from api.types.swarm import BUILD_REPOSITORY
from cli.swarm.common.compose import Project
from cli.swarm.deploy.model import pinned_image, service_name, with_default_tag
from cli.swarm.deploy.swarm import Deployed
from cli.swarm.deploy.translate.lookups import ImageLookups, local_image

SERVICE_LABEL: Final = "com.docker.compose.service"


@contextlib.contextmanager
def build_images(
    client: Client,
    project: Project,
    stack: str,
    services: Mapping[str, Any],
    options: Sequence[str],
    *,
    current: Mapping[str, Deployed],
    dry_run: bool,
) -> Iterator[dict[str, str]]:
    """`services`: as in the file. `options`: of `docker compose build`. `current`: the stack's deployed services.
    Yields the private name for each image's name with its tag. Raises InvalidArgument if a build fails."""
    token, private, changes = secrets.token_hex(6), dict[str, str](), {}
    built = {name: service for name, service in services.items() if service.get("build") is not None}
    kept = without_duplicates(built)
    if duplicates := [service_name(stack, name) for name in built if name not in kept]:
        running = {pinned_image(current[name].spec) for name in duplicates if name in current}
        kept = without_duplicates(built, preferred={_find_builder(client, image) for image in running})
    for name, service in kept.items():
        image = with_default_tag(service.get("image") or f"{stack}-{name}")
        own = private.setdefault(image, f"{BUILD_REPOSITORY}:{token}-{len(private)}")
        if dry_run:
            changes[name] = f"{{image: {json.dumps(own)}, build: {{tags: !reset [], cache_to: !reset []}}}}"
        else:
            changes[name] = json.dumps({"build": {"tags": [own]}})
    try:
        repeated = find_repeated_builds({name: services[name] for name in changes}, options)
        if first := {name: change for name, change in changes.items() if name not in repeated}:
            project.build(first, options)
        if repeated:
            project.build({name: changes[name] for name in repeated}, [*options, "--quiet"])
        yield private
    finally:
        _remove_image_names(client, private.values())


def _find_builder(client: Client, image: str) -> str:
    """Returns the service for which Compose has built an image, or "" if the manager does not have the image."""
    found = local_image(client, image)
    return "" if found is None else str((found.config.get("Labels") or {}).get(SERVICE_LABEL, ""))


def without_duplicates(services: Mapping[str, Any], preferred: Collection[str] = ()) -> dict[str, Any]:
    """Keeps one of the services that have the same `image` and `build`. Compose labels an image with its service, so
    the name would get the ID of whichever build ends last, and an unchanged deployment would replace their tasks.

    `preferred`: the services for which the running images were built. Building another would change the ID too.
    """
    if any(service["build"].get("additional_contexts") for service in services.values()):
        return dict(services)  # these can name a service
    # Compose builds in the order of depends_on, so that one image can begin with another.
    bases = {
        name
        for service in services.values()
        for name in service.get("depends_on") or ()
        if name in services and services[name]["build"] != service["build"]
    }
    named = [name for name, service in services.items() if service.get("image")]
    seen, duplicates = [], set()
    for name in sorted(named, key=lambda name: (name not in bases, name not in preferred, name)):
        key = (with_default_tag(services[name]["image"]), services[name]["build"])
        if key in seen and name not in bases:
            duplicates.add(name)
        seen.append(key)
    return {name: service for name, service in services.items() if name not in duplicates}


def find_repeated_builds(services: Mapping[str, Any], options: Sequence[str]) -> list[str]:
    """Returns the services whose `build` is that of an earlier one. They come from the cache afterwards, so their steps
    need not be shown again. Each still needs a build, because Compose labels an image with its service."""
    builds = {name: service["build"] for name, service in services.items()}
    # A second command would run the steps again, or may lack an image that another build begins with.
    if {"--no-cache", "--pull"} & {*options} or any(build.get("additional_contexts") for build in builds.values()):
        return []
    needed = {name for service in services.values() for name in service.get("depends_on") or ()}
    seen, repeated = [], []
    for name in sorted(builds, key=lambda name: name not in needed):
        build = builds[name]
        if build in seen and name not in needed and not build.get("no_cache") and not build.get("pull"):
            repeated.append(name)
        seen.append(build)
    return repeated


def _remove_image_names(client: Client, names: Collection[str]) -> None:
    """An image goes with its last name, so that stays while a service or its rollback needs the image."""
    lookups = ImageLookups(client)
    lookups.prefetch_local_images(names)
    read_services = cache(partial(client.request, "GET", "/services"))
    removed: Counter[str] = Counter()
    removals = []
    for name in names:
        with contextlib.suppress(ShoalError):
            if (image := lookups.find_local_image(name)) is None:
                continue
            if len(image.repo_tags) - removed[image.id] > 1 or image.id.encode() not in read_services():
                removed[image.id] += 1
                removals.append(partial(client.request, "DELETE", f"/images/{quote(name, safe=':')}", noprune=True))
    with client.read_ahead(removals):  # nobody else uses these names, so a removal may be repeated
        for remove in removals:
            with contextlib.suppress(ShoalError):
                remove()
