"""`shoal deploy --images-from`: gives each service the image that the same service of another stack runs."""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from api.client.client import Client
from api.errors import NotFound
from api.rules.specs.specparts import with_container
from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.model import IMAGE, IMAGE_ID, Stack, StackService, with_default_tag
from cli.swarm.deploy.refusals import refusal
from cli.swarm.deploy.swarm import services_of
from cli.swarm.deploy.translate.lookups import local_image

FLAG: Final = "--images-from"
TARGET: Final = "target of the build"
"""Counts as a build argument, because it also makes another image from the same sources."""


def digest_arguments(
    entries: Mapping[str, Any], stack: str, flags: Sequence[str], environment: Mapping[str, str]
) -> dict[str, dict[str, str]]:
    """Returns a digest of each build argument, by the name of the image. `flags`: the values of `--build-arg`."""
    given = {}
    for flag in flags:
        name, has_value, value = flag.partition("=")
        if has_value or name in environment:
            given[name] = value if has_value else environment[name]
    digests = {}
    for key, entry in entries.items():
        if (build := entry.get("build")) is None:
            continue
        arguments = {name: str(value) for name, value in (build.get("args") or {}).items() if value is not None} | given
        if build.get("target"):
            arguments[TARGET] = build["target"]
        digests[with_default_tag(entry.get("image") or f"{stack}-{key}")] = {
            name: hashlib.sha256(value.encode(errors="surrogateescape")).hexdigest()[:16]
            for name, value in arguments.items()
        }
    return digests


class Promotion:
    def __init__(self, client: Client, source: str) -> None:
        """Raises NotFound, and Forbidden for a stack that the client's certificate does not cover."""
        self._client = client
        self.source = source
        self.history: StackHistory = history_of(client, source)
        self._services = services_of(client, source)
        if not self._services:
            raise NotFound(f"nothing was deployed: {FLAG} names {source}, but the swarm has no such stack")
        self._builds: dict[str, str] = {}
        """The chosen ones, by the other stack's service."""
        self.notes: list[str] = []

    def choose_builds(self, stack: Stack, arguments: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
        """Returns the ID of each image by its name, as `builds.build_images` does. Raises InvalidArgument.

        `arguments`: `digest_arguments` of this file.
        """
        builds: dict[str, str] = {}
        refusals = [f"{spec.name}: its canary waits. Promote it, or roll it back" for spec in self.history.promoted]
        for service in stack.services:
            if not service.build:
                continue
            image = with_default_tag(service.spec.labels[IMAGE])
            other = self._counterpart(stack, service)
            reason = self._why_refused(other, arguments.get(image, {}))
            if not reason:
                build = self._services[other].spec.task_template.container_spec.labels[IMAGE_ID]
                self._builds[other] = build
                if builds.setdefault(image, build) != build:
                    reason = f"shares the image {image} with a service that runs another build in {self.source}"
            if reason:
                refusals.append(f"{service.spec.name}: {reason}")
        if refusals:
            raise refusal(f", because the images of {self.source} cannot be taken", refusals)
        return builds

    def find_commit(self) -> tuple[str, str]:
        """After `choose_builds`: the commit of those images, and its subject. Both are empty if there are several."""
        deployed = [revision for revision in self.history.revisions if revision.result is not Result.FOUND]
        # A failed revision also lists the builds that it has left alone, so a good one comes first.
        deployed.sort(key=lambda revision: (revision.result.is_good, revision.number), reverse=True)
        commits = {_find_commit_of(service, build, deployed) for service, build in self._builds.items()}
        if not self._builds:
            commits = {revision.commit for revision in deployed[:1]}
        if len(commits) > 1:
            listed = ", ".join(sorted(commit or "an unknown one" for commit in commits))
            self.notes.append(f"the images of {self.source} are from several commits, so none is recorded: {listed}")
            return "", ""
        commit = next(iter(commits), "")
        return commit, next((revision.origin.subject for revision in deployed if revision.commit == commit), "")

    def _counterpart(self, stack: Stack, service: StackService) -> str:
        return self.source + service.spec.name.removeprefix(stack.name)

    def _why_refused(self, name: str, arguments: Mapping[str, str]) -> str:
        other = self._services.get(name)
        if other is None:
            return f"{self.source} has no such service"
        if other.spec.name not in (spec.name for spec in self.history.promoted) and len(other.specs_in_use) > 1:
            return f"the update of {name} has not ended, so it runs two versions"
        build = other.spec.task_template.container_spec.labels.get(IMAGE_ID, "")
        if not build or self._pinned_build(name) not in ("", build) or not _has_image_of_file(other.spec):
            return f"{name} does not run a build of a deployment"
        if local_image(self._client, build) is None:
            return f"this manager lacks the image of {name}. Deploy through the manager that has built it"
        recorded = self.history.builds.get(build)
        if recorded is None and arguments:
            return f"the build arguments of {name} are not recorded. Deploy {self.source} again"
        recorded = recorded or {}
        if differing := sorted(key for key in {*recorded, *arguments} if recorded.get(key) != arguments.get(key)):
            return f"{name} was built with another {', '.join(differing)}"
        return ""

    def _pinned_build(self, name: str) -> str:
        """`docker service update --image` changes the pin, and leaves the label."""
        pins = [spec.task_template.pinned_image for spec in self.history.present if spec.name == name]
        return next((pin.id for pin in pins if pin is not None), "")

    def take_pulled_image(self, stack: Stack, service: StackService) -> bool:
        """Returns whether the service has got the digest that the other stack runs."""
        if service.build:
            return False
        name, other = service.spec.labels[IMAGE], self._services.get(self._counterpart(stack, service))
        if other is None or other.spec.labels.get(IMAGE) != name or not _has_image_of_file(other.spec):
            self.notes.append(
                f"{service.spec.name}: does not get its image from {self.source}, which does not run {name}"
            )
            return False
        running, container = other.spec.task_template.container_spec, service.spec.task_template.container_spec
        build = {IMAGE_ID: running.labels[IMAGE_ID]} if IMAGE_ID in running.labels else {}
        if "@" not in running.image and not build:
            return False
        # A pin makes the manager take that very image, also one that was loaded there.
        service.build = bool(build) and other.is_pinned
        service.spec = with_container(
            service.spec, replace(container, image=running.image, labels=container.labels | build)
        )
        return True


def _find_commit_of(service: str, build: str, revisions: Sequence[RevisionView]) -> str:
    for revision in revisions:
        for spec in revision.services:
            if spec.name == service and spec.task_template.container_spec.labels.get(IMAGE_ID) == build:
                return revision.commit_of(service)
    return ""


def _has_image_of_file(spec: ServiceSpec) -> bool:
    running = spec.task_template.container_spec.image.partition("@")[0]
    return with_default_tag(running) == with_default_tag(spec.labels.get(IMAGE, "").partition("@")[0])
