"""Removing a container. The container is marked first, so the next start of the daemon finishes an interrupted
removal."""

import logging
from collections.abc import Awaitable, Callable

import msgspec

from api.errors import Conflict, InvalidArgument, NotFound, ShoalError
from base import faultpoint
from base.supervise import to_its_end
from worker.engine.containers.config.links import parse_link
from worker.engine.containers.deps import Deps
from worker.engine.containers.lifecycle.execs import Execs
from worker.engine.containers.lifecycle.logshipper import LogShipper
from worker.engine.containers.lifecycle.operations import Lifecycle
from worker.engine.containers.lifecycle.populate import VolumePopulator
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.states import Status
from worker.engine.containers.store import Container

log = logging.getLogger(__name__)


class Remover:
    """DELETE /containers/{id}."""

    def __init__(
        self,
        deps: Deps,
        rootfs: Rootfs,
        lifecycle: Lifecycle,
        execs: Execs,
        log_shipper: LogShipper,
        populator: VolumePopulator,
    ) -> None:
        self._deps = deps
        self._populator = populator
        self._log_shipper = log_shipper
        self._rootfs = rootfs
        self._lifecycle = lifecycle
        self._execs = execs

    async def remove(
        self,
        ref: str,
        *,
        force: bool = False,
        volumes: bool = False,
        link: bool = False,
        respond: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Raises Conflict if the container runs and `force` is not set, or if its removal is under way.

        `volumes` removes its anonymous volumes, too. `respond` is called after the removal and before the destroy
        event: a client that leaves on the event (`docker run --rm` does) would else cut off its own request.
        """
        if link:
            await self._remove_legacy_link(ref)
            if respond is not None:
                await respond()
            return
        container = self._deps.store.get(ref)
        if container.record.status is Status.REMOVING:
            raise Conflict(f"removal of container {ref} is already in progress")
        if force and container.live:
            await self._force_down(container)
        async with container.lock:
            if self._deps.store.find(container.id) is not container:
                raise NotFound(f"No such container: {ref}")
            self._check_down(container, ref)
            await container.settled.wait()
            if any(mount.copy_up and not mount.anonymous for mount in container.record.mounts):
                await self._populator.try_to_fill(container)  # the volume stays, and its user counts on the files
            await to_its_end(self._remove(container, volumes=volumes))  # a container half removed blocks its name
        try:
            if respond is not None:
                await respond()
        finally:
            self._on_destroyed(container)

    def remove_after_end(self, container: Container) -> None:
        """Remove an ended container with `--rm`, and its anonymous volumes."""
        record = container.record
        if record.host_config.auto_remove and not container.live and record.status is not Status.REMOVING:
            self._deps.owner.spawn(self._auto_remove(container), name=f"remove {container.id[:12]}")

    async def _auto_remove(self, container: Container) -> None:
        self._lifecycle.keep_exit_code(container)
        try:
            await self.remove(container.id, volumes=True)
        except Conflict, NotFound:
            pass  # another request removes the container, or has started it again
        except (ShoalError, OSError) as error:
            log.error("a container stays that was to go container=%s error=%s", container.id[:12], error)

    async def _remove_legacy_link(self, ref: str) -> None:
        """Take the link `container/alias` out of the container's settings. The change counts from the next start on."""
        parent, _, alias = ref.strip("/").rpartition("/")
        if not parent:
            self._deps.store.get(alias)
            raise InvalidArgument("Conflict, cannot remove the default link name of the container")
        container = self._deps.store.get(parent)
        async with container.lock:
            host = container.record.host_config
            rest = [link for link in host.links or [] if parse_link(link)[1] != alias]
            if len(rest) == len(host.links or []):
                raise NotFound(f"No such link: {ref}")
            await self._deps.store.save(container, host_config=msgspec.structs.replace(host, links=rest or None))

    async def _force_down(self, container: Container) -> None:
        container.going = True
        try:
            await self._lifecycle.kill(container.id)
        except Conflict:
            if container.live:
                raise
        finally:
            container.going = False

    def _check_down(self, container: Container, ref: str) -> None:
        if not container.live:
            return
        state = container.record.status.value
        if container.record.status is Status.PAUSED:
            way, legacy_advice = " and must be unpaused first", "Unpause and then stop the container before"
        else:
            way, legacy_advice = ": stop the container before removing or force remove", "Stop the container before"
        raise Conflict(
            f'cannot remove container "{ref}": container is {state}{way}',
            legacy_message=f"You cannot remove a {state} container {container.id}. "
            f"{legacy_advice} attempting removal or force remove",
        )

    async def _remove(self, container: Container, *, volumes: bool) -> None:
        await self._deps.store.save(container, status=Status.REMOVING, remove_volumes=volumes)
        try:
            await self._finish_removal(container, volumes=volumes)
        except (ShoalError, OSError) as error:
            await self._deps.store.save(container, status=Status.DEAD)
            container.leave(str(error))
            raise

    async def finish_interrupted(self, container: Container) -> None:
        """Finish a removal that a crash of the daemon interrupted."""
        await self._finish_removal(container, volumes=container.record.remove_volumes)
        self._on_destroyed(container)

    async def _finish_removal(self, container: Container, *, volumes: bool) -> None:
        """Take away everything of a marked container. Every step may be taken twice."""
        deps, record = self._deps, container.record
        for future in container.pending:
            if not future.done():
                future.set_exception(NotFound(f"No such container: {record.id}"))
        await deps.runtime.delete(record.id)
        faultpoint.reach("removal.process")
        await self._log_shipper.finish(record.id)
        await deps.networks.detach(record.id)
        faultpoint.reach("removal.network")
        for mount in record.mounts:
            if mount.type == "volume":
                await deps.volumes.release(mount.name, record.id)
            elif mount.type == "image":
                await deps.images.release(mount.source, record.id)
        if volumes:
            await self._remove_volumes(container)
        faultpoint.reach("removal.volumes")
        if deps.keep_log is not None:
            await deps.keep_log(record, deps.layout.log(record.id))
        await self._rootfs.remove(record.id)
        faultpoint.reach("removal.root")
        await deps.images.release(record.image_id, record.id)
        await deps.store.forget(container)
        await self._execs.forget(container)
        container.finish()

    async def clear_layer(self, ref: str) -> bool:
        """Remove the files that an exited container has written, but not its log and its volumes. Returns whether that
        was possible. Raises NotFound."""
        container = self._deps.store.get(ref)
        async with container.lock:
            await container.settled.wait()
            return container.record.status is Status.EXITED and await self._rootfs.clear(container.id)

    def _on_destroyed(self, container: Container) -> None:
        self._deps.events.publish("container", "destroy", container.id, container.attributes())
        self._deps.events.unmute(container.id)

    async def _remove_volumes(self, container: Container) -> None:
        """Remove the container's anonymous volumes, unless another container uses them."""
        for mount in container.record.mounts:
            if mount.type == "volume" and mount.anonymous:
                try:
                    await self._deps.volumes.remove(mount.name, keep_claimed=True)
                except (Conflict, NotFound) as error:
                    log.info("volume stays volume=%s reason=%s", mount.name, error.message)
