"""Pins a service to an image that was built or loaded on this manager, unless a registry has the image's name."""

import asyncio
import logging
import os
from typing import Final

from msgspec.structs import replace

from api.errors import ShoalError
from api.types.auth import decode_auth
from api.types.imagetransfer import SYNC_SERVICE, ImageAck
from api.types.objects import Service
from api.types.peers import PeerAddress
from api.types.swarm import IMAGE_ID_LABEL, PinnedImage, ServiceSpec
from base.supervise import TaskOwner
from daemon.swarm.node import SwarmMember
from manager.images import pins, placement
from manager.spec.logins import login_for
from manager.spec.peers import address_of
from worker.distribution import local as local_images
from worker.engine.images.platforms import HOST
from worker.engine.images.reference import Reference
from worker.engine.images.store import ImageStore
from worker.engine.registry.registries import Registries
from worker.exec.images import PREFER_LOCAL

log = logging.getLogger(__name__)

REGISTRY_S: Final = 3.0
"""A registry that has not answered within this time counts as one that does not have the name."""
NOTIFY_S: Final = 30.0


class ImagePins:
    """Satisfies `api.server.backends.ImagePinner` for one membership."""

    def __init__(self, store: ImageStore, registries: Registries, member: SwarmMember, owner: TaskOwner) -> None:
        self._store = store
        self._registries = registries
        self._member = member
        self._owner = owner

    async def pin(
        self,
        spec: ServiceSpec,
        before: Service | None,
        auth: str,
        *,
        local: bool = False,
        read_back: bool = False,
        scaling: bool = False,
    ) -> tuple[ServiceSpec, list[str]]:
        if (
            before is not None
            and read_back
            and not local
            and pins.leaves_tasks_alone(before.spec, spec, scaling=scaling)
        ):
            return pins.with_pin(spec, before.spec.task_template.pinned_image), []
        image, own_id = spec.task_template.container_spec.image, self._member.identity.node_id
        name, current = local_images.parse_name(image), _pin_of(before, image)
        if local and not read_back and (chosen := spec.task_template.container_spec.labels.get(IMAGE_ID_LABEL)):
            build: PinnedImage | None = self._pin_chosen_build(image, chosen)
        else:
            build = local_images.local_build(self._store.index, image, own_id)
        is_edit = read_back and not local and current is not None
        if is_edit and before is not None and build is not None and self._was_rolled_back_from(before, build):
            warning = f"the service keeps the build that it was rolled back to. To use {image} again, deploy it, "
            return pins.with_pin(spec, current), [f"{warning}or use docker service update --image {build.id}"]
        if is_edit and before is not None and current is not None and pins.is_deployed(before.spec):
            # Stacks, failed deployments and registries share the name. Only a build by hand replaces a deployed one.
            if (
                build is not None
                and build.images != current.images
                and self._is_from_deployment(build.id, name, current)
            ):
                warning = f"the service keeps its build, because {image} is now the build of another deployment. "
                return pins.with_pin(spec, current), [
                    f"{warning}To use that one, deploy it, or use docker service update --image {build.id}"
                ]
            if build is None and not self._was_pushed_by_hand(name, current):
                return pins.with_pin(spec, current), []
            # As in the deployment, a local build counts whether or not a registry has its name.
            ask_registry = build is None
        else:
            ask_registry = not local
        pin = pins.choose(current, replace(build, exact=True) if build is not None and local else build)
        if pin is None:
            return pins.with_pin(spec, None), []
        login = auth or _stored_login(before, name)
        if pin.name and name is not None and ask_registry and await self._is_in_registry(name, login):
            warning = f"image {image} is in a registry, so tasks run the registry's image and not the local build. "
            differs = pin != current and await self._differs_from_registry(name, login, pin)
            return pins.with_pin(spec, None), [warning + "Push the build, or give it another name"] if differs else []
        return pins.with_pin(spec, pin), []

    def _pin_chosen_build(self, image: str, chosen: str) -> PinnedImage:
        """A rollback names a build that may be on other nodes only, and whose platforms only its old pin knows."""
        index, manager, name = self._store.index, self._member.manager, local_images.parse_name(image)
        is_newest = index.references.get(str(name)) == chosen
        if not is_newest and manager is not None and (known := placement.known_pin(manager.store.view(), chosen)):
            return replace(known, name=str(name or ""))
        return local_images.build_with_id(index, image, chosen, self._member.identity.node_id)

    def _was_rolled_back_from(self, service: Service, build: PinnedImage) -> bool:
        """A user who builds that image again after the rollback asks for it. The service's last change stands in for
        the time of the rollback, which is not stored."""
        record = self._store.index.images.get(build.id)
        if record is not None and record.named_by_hand.get(build.name, 0) > service.meta.updated_at:
            return False
        return pins.was_rolled_back_from(service, build)

    def _is_from_deployment(self, image_id: str, name: Reference | None, current: PinnedImage) -> bool:
        """Not if a user has also built the image under this name since `current`."""
        record = self._store.index.images[image_id]
        if record.named_by_hand.get(str(name), 0) > current.named_at:
            return False
        if record.for_deployment:
            return True
        # Releases before 0.4.0 did not mark their builds.
        manager = self._member.manager
        return manager is not None and image_id in pins.deployed_builds(manager.store.view().all(Service))

    def _was_pushed_by_hand(self, name: Reference | None, current: PinnedImage) -> bool:
        """For a name that stands for no local build: whether that is because a user has built another image since
        `current`, and pushed it. A pull does not count."""
        index = self._store.index
        image_id = index.references.get(str(name))
        if image_id is None or image_id in current.images or self._is_from_deployment(image_id, name, current):
            return False
        record = index.images[image_id]
        return not record.for_tasks and record.tagged_ns > current.named_at

    async def _is_in_registry(self, name: Reference, auth: str) -> bool:
        if os.environ.get(PREFER_LOCAL) == "1":
            return False
        try:
            async with asyncio.timeout(REGISTRY_S):
                return await self._registries.puller.exists(name, decode_auth(auth))
        except TimeoutError:
            return False

    async def _differs_from_registry(self, name: Reference, auth: str, build: PinnedImage) -> bool:
        """Whether the registry's image is known to be another one. A loaded image is often the registry's own."""
        try:
            async with asyncio.timeout(REGISTRY_S):
                config, _ = await self._registries.puller.fetch_config(name, decode_auth(auth), HOST)
        except ShoalError, TimeoutError:
            return False
        return config != self._store.index.configs.get(build.id)

    async def on_spec_stored(self, spec: ServiceSpec) -> None:
        pin, manager = spec.task_template.pinned_image, self._member.manager
        if pin is None or manager is None:
            return
        own_id = self._member.identity.node_id
        for image in pin.images:
            record = self._store.index.images.get(image)
            if record is not None and not record.for_tasks:
                await self._store.update_record(image, pinned_as=tuple(dict.fromkeys([*record.pinned_as, pin.name])))
        nodes = placement.available_nodes(manager.store.view())
        keepers = placement.choose_keepers(pin, nodes)
        for node in nodes:
            if node.id in keepers and node.id != own_id:
                self._owner.spawn(self._notify_manager(address_of(node)), name="notify")

    async def _notify_manager(self, address: PeerAddress) -> None:
        try:
            async with asyncio.timeout(NOTIFY_S), self._member.peers.connect(address, SYNC_SERVICE) as stream:
                await stream.receive(ImageAck)
        except (ShoalError, TimeoutError) as error:  # the node also asks periodically
            log.debug("failed to notify a node of a new image node=%s error=%s", address.node_id, error)


def _stored_login(service: Service | None, name: Reference | None) -> str:
    """The service's login must not go to another registry."""
    if service is None or name is None:
        return ""
    present = local_images.parse_name(service.spec.task_template.container_spec.image)
    is_same_registry = present is not None and present.domain == name.domain
    return login_for(service, service.spec.task_template) if is_same_registry else ""


def _pin_of(service: Service | None, image: str) -> PinnedImage | None:
    """The service's pin, if `image` is the name that it has now."""
    if service is None:
        return None
    template = service.spec.task_template
    old = template.container_spec.image
    return (
        template.pinned_image
        if (local_images.parse_name(old) or old) == (local_images.parse_name(image) or image)
        else None
    )
