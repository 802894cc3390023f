"""Chooses the exact image of each service, so that all its tasks run the same one."""

import copy
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.client.client import Client
from api.errors import InvalidArgument, NotFound, ShoalError, Upstream
from api.rules.specs.specparts import with_container
from api.types.auth import LIMIT_REACHED, LOGIN_REFUSED
from api.types.build import BuildKey
from api.types.image import ImageBrief
from api.types.labels import BUILD_KEY, VOLUMES
from api.types.swarm import HealthCheck, ServiceSpec
from api.types.volumeviews import Images
from base.clock import rfc3339nano
from cli.swarm.deploy.model import IMAGE, IMAGE_ID, Stack, StackService, pinned_image, with_default_tag
from cli.swarm.deploy.swarm import Deployed
from cli.swarm.deploy.translate.lookups import ImageLookups
from cli.swarm.deploy.translate.tags import digest_of, tag_of

_DENIED: Final = ("manifest unknown", "unauthorized", "denied", LOGIN_REFUSED)
_PARALLEL: Final = 8


def choose_published(
    client: Client, stack: Stack, named: Collection[str], current: Mapping[str, Deployed], *, no_build: bool, pull: bool
) -> None:
    """Marks the services with `build` that get their image from its registry instead. As under Compose, an image that
    cannot be pulled is still built. `named`: the services whose file has both `image` and `build`."""
    lookups, published = ImageLookups(client), set()
    for service in stack.services:
        if service.spec.name not in named or service.pull_policy in ("never", "build"):
            continue
        name, before = service.spec.labels[IMAGE], current.get(service.spec.name)
        if not (service.pull or (no_build and pull)):
            if not (no_build or service.keeps_image):
                continue
            # Only a missing image is pulled. A build that runs is not missing, although this manager may lack it.
            local = lookups.find_local_image(name)
            runs_build = (
                before is not None and tag_of(before.spec) == tag_of(service.spec) and not digest_of(before.spec)
            )
            if runs_build or (local is not None and not _digest_of(local, name)):
                continue
        with suppress(ShoalError):
            # An outage of the registry must not replace the published image by a build.
            if before is None or not _pinned_reference(before.spec, name):
                lookups.resolve_digest(name)
            published.add(tag_of(service.spec))
    for service in stack.services:
        if tag_of(service.spec) in published:
            service.build, service.is_published = False, True


def prefetch_local_images(lookups: ImageLookups, stack: Stack, builds: Mapping[str, str]) -> None:
    names = {service.spec.labels[IMAGE] for service in stack.services}
    lookups.prefetch_local_images(builds.get(with_default_tag(name), name) for name in sorted(names))


def find_known_digests(
    lookups: ImageLookups, stack: Stack, current: Mapping[str, Deployed], builds: Mapping[str, str]
) -> dict[str, str]:
    """By tag, the digest that a service of the stack or the manager has for it."""
    names = {service.spec.labels[IMAGE] for service in stack.services}
    known = {}
    for name in names:
        if with_default_tag(name) not in builds and (local := lookups.find_local_image(name)) is not None:
            known[with_default_tag(name)] = _digest_of(local, name)
    known |= {tag_of(service.spec): digest_of(service.spec) for service in current.values() if digest_of(service.spec)}
    return {tag: digest for tag, digest in known.items() if digest}


class Digests(NamedTuple):
    """By tag. For a tag in neither, the registry is asked for as long as it takes."""

    known: Mapping[str, str] = {}
    """For a service that has none of its own."""
    find_present: Callable[[str], str] = lambda tag: ""
    """The registry's present one, if the services follow their tag. It may wait for the registry."""


def prefetch_digests(
    lookups: ImageLookups,
    stack: Stack,
    current: Mapping[str, Deployed],
    builds: Mapping[str, str],
    digests: Digests,
    *,
    pull: bool,
) -> None:
    """Ask the registries about all images at once. The answers are those that pinning the services will need."""
    by_image: dict[str, StackService] = {}
    for service in stack.services:
        name = service.spec.labels[IMAGE]
        if (
            not service.build
            and with_default_tag(name) not in builds
            and (pull or service.pull or lookups.find_local_image(name) is None)
        ):
            by_image.setdefault(name, service)

    def try_out(service: StackService) -> None:
        before = current.get(service.spec.name)
        trial = copy.deepcopy(service)
        with lookups.for_thread() as own, suppress(ShoalError):  # the real pinning reports the error
            pin(own, trial, before, builds, digests, pull=pull)
            if before is None or pinned_image(before.spec) != pinned_image(trial.spec):
                own.fetch_instructions(trial.spec)

    if len(by_image) > 1:
        threads = ThreadPoolExecutor(_PARALLEL)
        try:
            list(threads.map(try_out, by_image.values()))
        finally:
            threads.shutdown(wait=False, cancel_futures=True)  # after an interrupt, begin no more
        # Some registries allow only a request or two per second, which the threads exceed. A second refusal shows that
        # the limit lasts.
        for name in filter(lookups.is_limited, by_image):
            lookups.forget_limit(name)
            try_out(by_image[name])
            if lookups.is_limited(name):
                break


def pin(
    lookups: ImageLookups,
    service: StackService,
    current: Deployed | None,
    builds: Mapping[str, str],
    digests: Digests,
    *,
    pull: bool,
) -> str:
    """Change the service's spec. Returns a warning, or "". `builds`: from `builds.build_images`.

    An image that was built or loaded on the manager is identified by its ID. Any other gets a digest. With `pull`
    that is the registry's present one, or else the deployment fails.
    """
    name = service.spec.labels[IMAGE]
    if "@" in name:
        return ""
    local = lookups.find_local_image(builds.get(with_default_tag(name), name))
    if service.is_published:
        local = None  # it may be an earlier build
    elif lookups.client.target.is_substitute and with_default_tag(name) not in builds:
        _refuse_image_of_absent_manager(service, current, local, pull=pull or service.pull)
    if service.build and local is None:
        raise InvalidArgument(
            f"cannot deploy {service.spec.name}: the manager has no image {name}, and this deployment builds none. "
            "To build it, run shoal deploy in the project's directory"
        )
    digest = _digest_of(local, name) if local is not None else ""
    if local is not None and (service.build or not digest):
        _set_image(service, name, {IMAGE_ID: local.id})
        return ""
    pull = pull or service.pull
    if local is not None and current is not None and not pull and _was_pulled_for(current, name, local):
        _set_image(service, name, {IMAGE_ID: current.spec.task_template.container_spec.labels[IMAGE_ID]})
        return ""  # as for any tag of a registry, only --pull changes the service
    known = _pinned_reference(current.spec, name) if current is not None else ""
    digest = digests.known.get(with_default_tag(name), digest)
    known = known or (digest and f"{name}@{digest}")
    if known and not pull:
        _set_image(service, _follow_tag(lookups, service.spec, known, digests.find_present(with_default_tag(name))))
        return ""
    try:
        pinned = f"{name}@{lookups.resolve_digest(name)}"
        if current is not None and current.spec.task_template.container_spec.image == name and not pull:
            # At a limit, a registry still names the digest. The service must not lose its image for an unreadable one.
            _check_limit(lookups, service.spec, pinned)
    except ShoalError as error:
        if pull:
            raise InvalidArgument(f"cannot look up {name} for {service.spec.name}: {error.message}") from None
        return f"{service.spec.name}: cannot look up {name}, so each node uses its own copy or pulls: {error.message}"
    _set_image(service, pinned)
    return ""


def _follow_tag(lookups: ImageLookups, spec: ServiceSpec, known: str, digest: str) -> str:
    """The reference with the registry's present digest, if there is one, and its image can be read."""
    name, _, known_digest = known.partition("@")
    if digest in ("", known_digest):
        return known
    try:
        _check_limit(lookups, spec, f"{name}@{digest}")
    except ShoalError:
        return known
    return f"{name}@{digest}"


def _refuse_image_of_absent_manager(
    service: StackService, current: Deployed | None, local: ImageBrief | None, *, pull: bool
) -> None:
    """A name that was built or loaded by hand belongs to the context's manager, where it may have got a new build. On
    the one that stands in, it may be missing, or stand for an old build. Raises InvalidArgument for such a name."""
    name = service.spec.labels[IMAGE]
    is_local = service.build or (local is not None and not _digest_of(local, name))
    was_local = current is not None and IMAGE_ID in current.spec.task_template.container_spec.labels
    if is_local or (was_local and local is None and not pull):
        raise InvalidArgument(
            f"cannot deploy {service.spec.name}: the image {name} of the context's manager is out of reach. Let the "
            "deployment build it, or choose a manager that has it: shoal node use NODE"
        )


def _check_limit(lookups: ImageLookups, spec: ServiceSpec, image: str) -> None:
    """Raises ShoalError if a registry's limit hides the configuration of an image."""
    try:
        lookups.fetch_instructions(with_container(spec, replace(spec.task_template.container_spec, image=image)))
    except ShoalError as error:
        if LIMIT_REACHED in error.message:
            raise


def keep_equal_build(client: Client, service: StackService, current: Deployed | None, *, is_fresh: bool) -> str:
    """A manager without the cache of the last build gets another ID for the same sources, which would restart a
    database. Changes the pinned spec, and returns a note or "". `is_fresh`: the user has asked for a new image."""
    if not service.build or VOLUMES not in service.spec.labels or service.spec.mode.is_job:
        return ""
    built, present = pinned_image(service.spec), pinned_image(current.spec) if current is not None else ""
    known = current.spec.labels.get(BUILD_KEY, "") if current is not None else ""
    key = known if built == present else _build_key(client, built)  # an unchanged service gets no new label
    if key:
        service.spec = replace(service.spec, labels=service.spec.labels | {BUILD_KEY: key})
    # If this manager has built both images, somebody has built the second one without the cache on purpose.
    if built == present or not key or key != known or is_fresh or service.force or _build_key(client, present):
        return ""
    if client.post("/swarm/missing-images", Images, Images(images=[present])).images:
        return ""
    _set_image(service, service.spec.labels[IMAGE], {IMAGE_ID: present})
    return f"{service.spec.name}: keeps its present image, which has the same sources. --no-cache replaces it"


def _build_key(client: Client, image: str) -> str:
    try:
        return client.get("/build/key", BuildKey, image=image).key
    except NotFound:  # this manager lacks the image
        return ""


def why_unavailable(client: Client, image: str) -> str:
    """Why no node can get this image of a registry; empty if one has it, or may get it."""
    lookups = ImageLookups(client)
    try:
        lookups.resolve_digest(image)
    except ShoalError as error:
        missing = not lookups.is_on_a_node(image)
        # A registry that the manager cannot reach may still be open to other nodes.
        is_denied = isinstance(error, NotFound) or any(text in error.message for text in _DENIED)
        return error.message if missing and is_denied else ""
    return ""


def may_arrive_unread(lookups: ImageLookups, spec: ServiceSpec, error: ShoalError, *, is_new: bool) -> bool:
    """Whether a task may start once the cause of a failed look-up has passed, such as a limit or an outage.

    Not so after the registry has refused the name: the tasks fail too. Nor for an image that was loaded on the nodes of
    a swarm without a registry, which no later deployment could read either. An existing service may also
    return to an image on a node at a limit, because that is how a bad release is undone.
    """
    if is_new and LIMIT_REACHED in error.message:
        return True
    return isinstance(error, Upstream) and not lookups.is_on_a_node(spec.task_template.container_spec.image)


def health_checks(lookups: ImageLookups, stack: Stack, current: Mapping[str, Deployed]) -> dict[str, HealthCheck]:
    """By `pinned_image`: the `HEALTHCHECK` of each image that a service gets or loses. An unchanged service needs no
    registry."""
    specs: dict[str, ServiceSpec] = {}
    for service in stack.services:
        before = current.get(service.spec.name)
        if before is None:
            specs[pinned_image(service.spec)] = service.spec
        elif pinned_image(before.spec) != pinned_image(service.spec):
            specs |= {pinned_image(spec): spec for spec in (before.spec, service.spec)}
    checks = {}
    for image, spec in specs.items():
        with suppress(ShoalError):  # the search for its volumes has reported that
            check = lookups.fetch_instructions(spec).healthcheck
            if check is not None:
                checks[image] = check
    return checks


def _digest_of(image: ImageBrief, name: str) -> str:
    """The digest by which the image was pulled from, or pushed to, the repository of `name`."""
    repository = name.rpartition(":")[0] if ":" in name.rpartition("/")[2] else name
    repository = repository.removeprefix("docker.io/").removeprefix("library/")
    pairs = (reference.partition("@") for reference in image.repo_digests)
    return next((digest for name_part, _, digest in pairs if name_part == repository), "")


def _was_pulled_for(current: Deployed, name: str, local: ImageBrief) -> bool:
    """Whether the name has changed its meaning only because the service's tasks pulled it. They do if the last
    deployment found a local image whose name is also in a registry. A build or push would have set a tag time."""
    container = current.spec.task_template.container_spec
    if (
        current.is_pinned
        or IMAGE_ID not in container.labels
        or with_default_tag(container.image) != with_default_tag(name)
    ):
        return False
    return local.metadata is not None and local.metadata.last_tag_time == rfc3339nano(0)


def _pinned_reference(spec: ServiceSpec, name: str) -> str:
    container = spec.task_template.container_spec
    repository = container.image.partition("@")[0]
    same = repository in (name, f"{name}:latest") and IMAGE_ID not in container.labels
    return container.image if same and "@" in container.image else ""


def _set_image(service: StackService, image: str, labels: dict[str, str] | None = None) -> None:
    task = service.spec.task_template
    container = replace(task.container_spec, image=image, labels=task.container_spec.labels | (labels or {}))
    service.spec = with_container(service.spec, container)
