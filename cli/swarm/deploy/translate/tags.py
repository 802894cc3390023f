"""Asks the registries whether the tags that services have already stand for other images by now.

Whoever pushes a tag and deploys expects the new image. But an update that nobody has asked for can migrate a database,
so a tag with data keeps its digest, and the last lines name the newer image.
"""

import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final

from api.errors import ShoalError
from api.rules.volumes.datamounts import is_data
from api.types.mountsharing import is_local_volume, repository_of
from api.types.swarm import Mount, ServiceSpec
from cli.swarm.deploy.model import DATABASE_IMAGES, IMAGE, IMAGE_ID, Stack, mounts_of, with_default_tag
from cli.swarm.deploy.translate.lookups import ImageLookups
from cli.swarm.deploy.translate.projectpaths import is_tracked_text

RESPONSE_S: Final = 1.5
"""Since the last request or response. The requests run beside the build, and those for kept tags beside the rollout."""
AT_ONCE: Final = 8
"""For each registry."""


def tag_of(spec: ServiceSpec) -> str:
    return with_default_tag(spec.labels.get(IMAGE, ""))


def digest_of(spec: ServiceSpec) -> str:
    """Of the registry's image that a pinned spec has for its tag. Empty if it has none."""
    container = spec.task_template.container_spec
    name, _, digest = container.image.partition("@")
    return digest if with_default_tag(name) == tag_of(spec) and IMAGE_ID not in container.labels else ""


def find_kept(stack: Stack, present: Mapping[str, ServiceSpec]) -> set[str]:
    """The tags whose services keep their digests. One service decides for all, so that they run one version."""
    specs = [*(service.spec for service in stack.services), *stack.unselected]
    kept = {tag_of(service.spec) for service in stack.services if service.keeps_image}
    tracked = {path for service in stack.services for path in service.project_paths if is_tracked_text(path)}
    for spec in specs:
        # Only the present spec has the volumes for the image's VOLUME.
        mounts = [*mounts_of(spec), *mounts_of(present.get(spec.name, spec))]
        # Data on shared storage can be migrated too.
        has_data = any(is_data(mount, tracked) or _is_shared_storage(mount) for mount in mounts)
        if has_data or repository_of(spec.task_template) in DATABASE_IMAGES:
            kept.add(tag_of(spec))
    return kept


def _is_shared_storage(mount: Mount) -> bool:
    return mount.type == "volume" and not mount.read_only and not is_local_volume(mount)


class PresentTags:
    """Asks in the background, so that a silent registry holds up no deployment for long."""

    def __init__(self, lookups: ImageLookups) -> None:
        self._lookups = lookups
        self._asked: set[str] = set()
        self._digests: dict[str, str] = {}
        """Empty after an error."""
        self._errors: dict[str, str] = {}
        self._turns = defaultdict[str, threading.Semaphore](lambda: threading.Semaphore(AT_ONCE))
        self._changed = threading.Condition()
        self._deadline_s = 0.0
        self._chosen: dict[str, str] = {}

    def ask(self, tags: Iterable[str]) -> None:
        for tag in sorted(set(tags) - self._asked):
            self._asked.add(tag)
            self._deadline_s = time.monotonic() + RESPONSE_S
            turns = self._turns[tag.partition("/")[0] if "/" in tag else ""]
            # The command does not wait for daemon threads when it exits.
            threading.Thread(target=self._look_up, args=(tag, turns), daemon=True).start()

    def find_digest(self, tag: str) -> str:
        """Empty unless the registry names it in time. A late response does not give two services different ones."""
        if tag not in self._chosen:
            self._chosen.setdefault(tag, self._await_digest(tag))  # another thread may have chosen meanwhile
        return self._chosen[tag]

    def describe(self, specs: Iterable[ServiceSpec]) -> list[str]:
        """Returns a line for each tag for which these pinned specs may lack the registry's image."""
        outdated: dict[str, list[str]] = {}
        unknown: dict[str, set[str]] = {}
        for spec in specs:
            tag, name = tag_of(spec), spec.labels[IMAGE]
            if tag not in self._asked or not digest_of(spec):
                continue
            if not (digest := self._await_digest(tag)):
                unknown.setdefault(self._errors.get(tag, "the registry did not respond in time"), set()).add(name)
            elif digest != digest_of(spec):
                outdated.setdefault(name, []).append(spec.name)
        return [
            *(f"could not check {', '.join(sorted(names))} for another image: {why}" for why, names in unknown.items()),
            *(
                f"{', '.join(services)}: the registry has another image for {name}. To get it, deploy with --pull"
                for name, services in outdated.items()
            ),
        ]

    def _await_digest(self, tag: str) -> str:
        with self._changed:
            while tag in self._asked and tag not in self._digests and time.monotonic() < self._deadline_s:
                self._changed.wait(self._deadline_s - time.monotonic())
            return self._digests.get(tag, "")

    def _look_up(self, tag: str, turns: threading.Semaphore) -> None:
        digest = ""
        try:
            with turns, self._lookups.for_thread() as own:
                digest = own.resolve_digest(tag)
        except ShoalError as error:  # the service has its image all the same
            self._errors[tag] = error.message
        with self._changed:
            self._digests[tag] = digest
            if digest:
                self._deadline_s = max(self._deadline_s, time.monotonic() + RESPONSE_S)
            self._changed.notify_all()
