"""The networks of a container: kept in its record, and joined or left at once if the container runs."""

from __future__ import annotations

import logging
from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from api.errors import Forbidden, InvalidArgument, NotFound
from api.types.endpoint import EndpointSettings
from worker.engine.containers.deps import Deps
from worker.engine.containers.endpoints import networks_of
from worker.engine.containers.lifecycle.namespaces import network_request
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.store import Container

log = logging.getLogger(__name__)

SWARM_LABELS = "com.docker.swarm."
"""A task's networks are the managers' to say."""
SHARED = "container sharing network namespace with another container or host cannot be connected to any other network"


class Attachments:
    def __init__(self, deps: Deps) -> None:
        self._deps = deps

    async def connect(self, ref: str, network: str, settings: EndpointSettings | None) -> None:
        """A container that does not run and has this network keeps it as it is; on an overlay it gets the aliases, as
        with dockerd. Raises InvalidArgument for a container in the network of the host or of another container, and
        Forbidden if it runs on this network already."""
        container = self._deps.store.get(ref)
        endpoint_settings = settings or EndpointSettings()
        async with container.lock:
            record = container.record
            mode = record.host_config.network_mode
            if mode.startswith("container:"):
                raise InvalidArgument(SHARED)
            endpoints = {**record.endpoints, network: endpoint_settings}
            await self._check_endpoint_settings(
                msgspec.structs.replace(record, endpoints=endpoints), network, endpoint_settings
            )
            present = networks_of(record, None)
            if network in present:
                if not container.running:
                    await self._add_aliases(container, network, endpoint_settings)
                    return
                exists = f"endpoint with name {record.name} already exists in network {network}"
                if self._deps.networks.is_local(network):
                    raise Forbidden(exists)
                raise Forbidden(f"container {record.name} is already attached to network {network}: {exists}")
            _check_kinds(network, present, mode)
            if container.running:
                await self._deps.networks.connect(record.id, network, endpoint_settings)
            await self._deps.store.save(container, endpoints=endpoints)

    async def _add_aliases(self, container: Container, network: str, settings: EndpointSettings) -> None:
        record = container.record
        known = networks_of(record, None)[network]
        aliases = list(dict.fromkeys([*(known.aliases or ()), *(settings.aliases or ())]))
        if settings.aliases and not self._deps.networks.is_local(network):
            await self._deps.store.save(
                container, endpoints={**record.endpoints, network: replace(known, aliases=aliases)}
            )

    async def _check_endpoint_settings(self, record: ContainerRecord, network: str, settings: EndpointSettings) -> None:
        """Whether the network can have a container with these settings. The container's other networks may be gone, and
        its ports are checked already."""
        request = network_request(self._deps, record, checking=True)
        requested = replace(request, mode=network, endpoints={network: settings}, ports={}, exposed=[])
        try:
            await self._deps.networks.check(requested)
        except InvalidArgument as error:
            words = error.message.removeprefix(f"invalid config for network {network}: ")
            raise InvalidArgument(words, legacy_message=error.legacy_message) from None

    async def disconnect(self, ref: str, network: str, *, force: bool = False) -> None:
        """A stopped container can also leave a network that is gone. Raises NotFound if it is not on the network."""
        container = self._deps.store.get(ref)
        async with container.lock:
            record = container.record
            if container.running:
                await self._deps.networks.disconnect(record.id, network, force=force)
            elif network not in networks_of(record, None):
                where = f"container {record.id} is not connected to"
                raise NotFound(f"{where} the network {network}", legacy_message=f"{where} network {network}")
            await self._store_networks(container, {name for name in networks_of(record, None) if name != network})

    async def reconcile_after_restart(self, container: Container) -> None:
        """For a container that ran while the daemon was away. A crash may have come between the change of the network
        and the change of the record, or, in a rename, the other way round."""
        record = container.record
        await self._deps.networks.rename(record.id, record.name)
        mode = record.host_config.network_mode
        if mode == "host" or mode.startswith("container:") or (mode == "none" and not record.left_mode):
            return
        sandbox = await self._deps.networks.sandbox_of(record.id)
        if sandbox is None or any(label.startswith(SWARM_LABELS) for label in record.config.labels or {}):
            return
        if set(sandbox.endpoints) != set(networks_of(record, None)):
            log.info("networks taken from what runs container=%s", record.id[:12])
            await self._store_networks(container, set(sandbox.endpoints))

    async def _store_networks(self, container: Container, names: set[str]) -> None:
        """Record exactly these networks for the container."""
        record, mode = container.record, container.record.host_config.network_mode
        endpoints = {name: settings for name, settings in networks_of(record, None).items() if name in names}
        endpoints |= {name: EndpointSettings() for name in sorted(names - set(endpoints))}
        left = ("bridge" if mode == "default" else mode) not in names
        await self._deps.store.save(container, endpoints=endpoints, left_mode=left)


def _check_kinds(network: str, present: Iterable[str], mode: str) -> None:
    """The host's network is for containers that were made in it, and they have no other; without a network there is no
    other beside."""
    if mode == "host":
        raise InvalidArgument(SHARED)
    if network == "host":
        raise InvalidArgument(
            "cannot connect container to host network - container must be created in host network mode"
        )
    if "none" in {network, *present} and set(present) - {network}:
        raise InvalidArgument(
            "container cannot be connected to multiple networks with one of the networks in private (none) mode"
        )
