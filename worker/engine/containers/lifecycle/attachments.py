"""The networks of a container: kept in its record, and joined or left at once if the container runs."""

import logging
from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from api.errors import Forbidden, InvalidArgument, NotFound
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings
from worker.engine.containers.deps import Deps
from worker.engine.containers.endpoints import network_ids_of, network_names_of, networks_of, references_to
from worker.engine.containers.lifecycle.namespaces import network_request
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.store import Container
from worker.engine.interfaces import NOT_IN_HOST_MODE, NetworkIdentity

log = logging.getLogger(__name__)

SWARM_LABELS = "com.docker.swarm."
"""A task's networks are the managers' to say."""
SHARED = "container sharing network namespace with another container or host cannot be connected to any other network"


class Attachments:
    def __init__(self, deps: Deps) -> None:
        self._deps = deps

    async def connect(self, ref: str, network: str, settings: EndpointSettings | None, *, network_id: str = "") -> None:
        """A container that does not run and has this network keeps it as it is; on an overlay it gets the aliases and
        the address, as with dockerd. Raises InvalidArgument for a container in the network of the host or of another
        container, and Forbidden if it runs on this network already.

        Args:
            network_id: given with a network's name, if the caller knows it.
        """
        container = self._deps.store.get(ref)
        endpoint_settings = settings or EndpointSettings()
        async with container.lock:
            record = container.record
            mode = record.host_config.network_mode
            if mode.startswith("container:"):
                raise InvalidArgument(SHARED)
            network, identity = self._resolve(network, network_id)
            endpoints = {**record.endpoints, network: endpoint_settings}
            await self._check_endpoint_settings(
                msgspec.structs.replace(record, endpoints=endpoints), network, endpoint_settings
            )
            if present := references_to(identity, record, self._deps.networks):
                is_local = self._deps.networks.is_local(identity.name)
                if not container.running:
                    if not is_local:
                        await self._add_settings(container, present[0], endpoint_settings)
                    return
                exists = f"endpoint with name {record.name} already exists in network {identity.name}"
                if is_local:
                    raise Forbidden(exists)
                raise Forbidden(f"container {record.name} is already attached to network {identity.name}: {exists}")
            names = network_names_of(record, self._deps.networks)
            _check_kinds(identity.name, [names.get(key, key) for key in networks_of(record, None)], mode)
            ids = record.network_ids
            if container.running:
                await self._deps.networks.connect(record.id, network, endpoint_settings)
                ids = network_ids_of(replace(record, endpoints=endpoints), self._deps.networks)
            await self._deps.store.save(container, endpoints=endpoints, network_ids=ids)

    def _resolve(self, network: str, network_id: str) -> tuple[str, NetworkIdentity]:
        """The reference to store and to act on, and the network behind it. A name is preferred, so that the container
        still starts after its network was created again, unless the name could mean another network of this host."""
        known = self._deps.networks.identify(network)
        if not network_id:
            return network, known or NetworkIdentity(network)
        has_namesake = self._deps.networks.is_local(network) and (known is None or known.id != network_id)
        return network_id if has_namesake else network, NetworkIdentity(network, network_id)

    async def _add_settings(self, container: Container, key: str, settings: EndpointSettings) -> None:
        record = container.record
        known = networks_of(record, None)[key]
        aliases = list(dict.fromkeys([*(known.aliases or ()), *(settings.aliases or ())]))
        has_address = settings.ipam_config is not None and settings.ipam_config != EndpointIPAMConfig()
        changed = replace(
            known,
            aliases=aliases or known.aliases,
            ipam_config=settings.ipam_config if has_address else known.ipam_config,
        )
        if changed != known:
            await self._deps.store.save(container, endpoints={**record.endpoints, key: changed})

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

    async def disconnect(self, ref: str, network: str, *, network_id: str = "", force: bool = False) -> None:
        """A stopped container can also leave a network that is gone. Raises NotFound if it is not on the network."""
        container = self._deps.store.get(ref)
        async with container.lock:
            record = container.record
            network, identity = self._resolve(network, network_id)
            # Before the container leaves: the host may forget an overlay with its last container.
            left = references_to(identity, record, self._deps.networks)
            if container.running:
                await self._deps.networks.disconnect(record.id, network, force=force)
            elif not left:
                where = f"container {record.id} is not connected to"
                raise NotFound(f"{where} the network {network}", legacy_message=f"{where} network {network}")
            await self._store_networks(container, networks_of(record, None).keys() - left)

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
        joined = {
            key
            for name, endpoint in sandbox.endpoints.items()
            for key in references_to(NetworkIdentity(name, endpoint.network_id), record, self._deps.networks) or [name]
        }
        if joined != set(networks_of(record, None)):
            log.info("networks taken from what runs container=%s", record.id[:12])
            await self._store_networks(container, joined)

    async def _store_networks(self, container: Container, names: set[str]) -> None:
        """Record exactly these references to networks for the container."""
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
        raise InvalidArgument(NOT_IN_HOST_MODE)
    if "none" in {network, *present} and set(present) - {network}:
        raise InvalidArgument(
            "container cannot be connected to multiple networks with one of the networks in private (none) mode"
        )
