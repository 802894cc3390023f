"""Network attachments: addresses on the swarm's networks for standalone containers. The managers assign them.

An attachment is requested before the container's sandbox is planned, and released when no sandbox uses it any more.
Attachments to release are found by comparing the managers' state with the sandboxes of this host, so a crash loses
none.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Protocol

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument, ShoalError, Unavailable
from api.rules.network.ipam import parse_address6
from api.types.dispatch import AttachRequest, AttachResponse
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings
from api.types.swarm import NetworkSpec
from base.ids import short_id
from base.supervise import OnFailure, TaskOwner
from worker.engine.interfaces import NetworkRequest
from worker.engine.networks import model
from worker.engine.networks.model import BRIDGE, EndpointRecord, SandboxRecord
from worker.engine.networks.overlay.state import OverlayState
from worker.engine.networks.sandbox.plan import kind_of
from worker.engine.networks.store import NetworkStore

log = logging.getLogger(__name__)

UPDATE_S = 20.0
"""Time until a new attachment must be part of the managers' state."""
RETRY_S = 5.0
"""Pause after a failed attempt to release attachments."""


class Managers(Protocol):
    """The way to the swarm's leader."""

    @property
    def in_swarm(self) -> bool: ...

    @property
    def connected(self) -> bool: ...

    async def attach(self, request: AttachRequest) -> AttachResponse: ...

    async def detach(self, ids: Sequence[str]) -> None: ...


class NodeNetworkFactory(Protocol):
    """Makes networks of the swarm that are the node's own."""

    async def make_for_swarm(self, network_id: str, spec: NetworkSpec) -> None: ...

    async def unmake(self, network_id: str) -> None: ...


class Attachments:
    """One per daemon."""

    def __init__(
        self,
        catalog: NetworkStore,
        state: OverlayState,
        sandboxes: Callable[[], Collection[SandboxRecord]],
        maker: NodeNetworkFactory,
    ) -> None:
        self.managers: Managers | None = None
        """Set by the daemon's swarm part. Without managers, only networks of this host exist."""
        self._catalog = catalog
        self._state = state
        self._sandboxes = sandboxes
        self._maker = maker
        self._made: set[str] = set()
        """The ids of networks that this node made for such containers."""
        self._notified = asyncio.Event()
        self._turn = asyncio.Lock()
        """Keeps a container from using an attachment that is being released."""
        self._coming: set[str] = set()
        """Containers that will have a sandbox soon."""
        self._returned: set[str] = set()
        """Released; the managers have not confirmed it yet."""
        self._owner = TaskOwner("guests")
        self._returning: asyncio.Task[None] | None = None

    async def close(self) -> None:
        await self._owner.close()

    @property
    def in_swarm(self) -> bool:
        return self.managers is not None and self.managers.in_swarm

    # --- places -----------------------------------------------------------------------------------------------

    def without_unknown_networks(self, request: NetworkRequest) -> NetworkRequest:
        """The request without networks that only the managers may know, for checks before a start."""
        if not self.in_swarm:
            return request
        unknown = {ref for ref in _network_refs(request) if self._catalog.find(ref) is None}
        endpoints = {ref: settings for ref, settings in request.endpoints.items() if ref not in unknown}
        return replace(request, mode="" if request.mode in unknown else request.mode, endpoints=endpoints)

    async def attach(self, request: NetworkRequest) -> NetworkRequest:
        """The request with the addresses that the managers assign. Raises the managers' errors, and Unavailable without
        a response.

        `finish_start` must follow, even if the container does not start.
        """
        endpoints, mode = dict(request.endpoints), request.mode
        for ref in _network_refs(request):
            settings = endpoints.get(ref) or EndpointSettings()
            if not self._is_for_managers(ref, settings, request):
                continue
            self._coming.add(request.container_id)
            attachment = await self._request_attachment(
                ref, request.container_id, request.container_name, settings, request.hostname
            )
            endpoints.pop(ref, None)
            endpoints[attachment.network_name] = _with_assigned_address(settings, attachment)
            mode = attachment.network_name if mode == ref else mode
        return replace(request, mode=mode, endpoints=endpoints)

    async def attach_one(self, ref: str, record: SandboxRecord, settings: EndpointSettings) -> EndpointSettings:
        """Like `attach`, for one network that a running container joins."""
        here = self._catalog.find(ref)
        if self.managers is None or not self.managers.in_swarm or (here is not None and not here.is_overlay):
            return settings
        self._coming.add(record.container_id)
        attachment = await self._request_attachment(
            ref, record.container_id, record.container_name, settings, record.hostname
        )
        return _with_assigned_address(settings, attachment)

    def report_rename(self, record: SandboxRecord) -> None:
        """Report a running container's new name to the managers, so that other hosts find the container by this
        name."""
        mine = self._attachments_of(record.container_id)
        for endpoint in record.endpoints:
            if endpoint.overlay and any(self._state.services[key].network_id == endpoint.network_id for key in mine):
                self._owner.spawn(self._report_name(record, endpoint), name="name")

    async def _report_name(self, record: SandboxRecord, endpoint: EndpointRecord) -> None:
        address = EndpointIPAMConfig(ipv4_address=endpoint.address)
        settings = EndpointSettings(aliases=list(endpoint.aliases), ipam_config=address)
        try:
            await self._request_attachment(
                endpoint.network_id, record.container_id, record.container_name, settings, record.hostname
            )
        except ShoalError as error:
            log.warning(
                "failed to report a container's new name to the swarm container=%s error=%s", record.container_id, error
            )

    def finish_start(self, container_id: str) -> None:
        """The container's sandbox exists now, or the start has failed."""
        self._coming.discard(container_id)
        self.tidy()

    def _is_for_managers(self, ref: str, settings: EndpointSettings, request: NetworkRequest) -> bool:
        """Whether the container needs an attachment to this network: true for networks of the swarm, unless the
        container is a task, which has one already."""
        if self.managers is None or not self.managers.in_swarm or request.container_id == model.INGRESS_SANDBOX:
            return False
        record = self._catalog.find(ref)
        if record is None or not record.is_overlay:
            return record is None
        address = settings.ipam_config.ipv4_address if settings.ipam_config is not None else ""
        held = self._state.find_assigned_task(record.id, request.container_name.lstrip("/"), address)
        return held is None or f"{record.id}/{held.id}" in self._attachments_of(request.container_id)

    async def _request_attachment(
        self, ref: str, container_id: str, name: str, settings: EndpointSettings, hostname: str
    ) -> AttachResponse:
        assert self.managers is not None
        chosen = () if hostname == short_id(container_id) else (hostname,)
        ipam = settings.ipam_config
        request = AttachRequest(
            network=ref,
            container_id=container_id,
            name=name.lstrip("/"),
            aliases=list(dict.fromkeys(alias for alias in (*(settings.aliases or ()), *chosen) if alias)),
            address=ipam.ipv4_address if ipam is not None else "",
        )
        async with self._turn:
            attachment = await self.managers.attach(request)
        if attachment.made is not None:
            await self._maker.make_for_swarm(attachment.network_id, attachment.made)
            self._made.add(attachment.network_id)
            return attachment
        try:
            async with asyncio.timeout(UPDATE_S):
                while not self._has_arrived(request, attachment):
                    await self._notified.wait()
        except TimeoutError:
            raise Unavailable(f"network {attachment.network_name} did not reach this node in time") from None
        if ipam is not None and ipam.ipv6_address:
            self._check_ipv6_address(attachment, request.name, ipam.ipv6_address)
        return attachment

    def _has_arrived(self, request: AttachRequest, attachment: AttachResponse) -> bool:
        """A released attachment with the same address does not count: its removal may take the network along."""
        if self._state.find_assigned_task(attachment.network_id, request.name, attachment.address) is None:
            return False
        own = (self._state.services[key] for key in self._attachments_of(request.container_id))
        return not any(service.network_id == attachment.network_id and service.id in self._returned for service in own)

    def _check_ipv6_address(self, attachment: AttachResponse, name: str, requested: str) -> None:
        """Raises InvalidArgument, with the reason, if the assigned IPv6 address is not the requested address."""
        held = self._state.find_assigned_task(attachment.network_id, name, attachment.address)
        assigned = held.address6 if held is not None else ""
        if str(parse_address6("IPv6Address", requested)) != assigned:
            why = (
                f"the one that goes with {attachment.address} is {assigned}" if assigned else "the network has no IPv6"
            )
            raise InvalidArgument(f"invalid IPv6Address {requested} on network {attachment.network_name}: {why}")

    # --- the managers' state ----------------------------------------------------------------------------------

    def on_update(self) -> None:
        """The managers have said something new."""
        event, self._notified = self._notified, asyncio.Event()
        event.set()
        self._returned &= {service.id for service in self._state.standalone.values()}
        self.tidy()

    def tidy(self) -> None:
        """Release all unused attachments, and remove unused networks, in the background."""
        if self._made and not self._coming and (idle := self._made - self._used_network_ids()):
            self._made -= idle
            self._owner.spawn(self._remove_networks(idle), name="networks")
        if self._find_surplus() and self._returning is None:
            self._returning = self._owner.supervise(self._release_unused, name="places", on_failure=OnFailure.RESTART)

    def _used_network_ids(self) -> set[str]:
        return {endpoint.network_id for box in self._sandboxes() for endpoint in box.endpoints}

    async def _remove_networks(self, network_ids: Iterable[str]) -> None:
        for network_id in network_ids:
            await self._maker.unmake(network_id)

    async def _release_unused(self) -> None:
        while surplus := self._find_surplus():
            try:
                async with self._turn:
                    if self.managers is not None and (surplus := self._find_surplus()):
                        await self.managers.detach(surplus)
                        self._returned |= set(surplus)
            except ShoalError as error:
                log.info("failed to release network attachments, retrying reason=%s", error)
                await asyncio.sleep(RETRY_S)
        self._returning = None

    def _find_surplus(self) -> list[str]:
        if not self._state.standalone:
            return []
        held = {(endpoint.network_id, box.container_id) for box in self._sandboxes() for endpoint in box.endpoints}
        return [
            service.id
            for service in self._state.standalone.values()
            for task in service.tasks
            if service.id not in self._returned
            and task.node == self._state.networks[service.network_id].local
            and (service.network_id, task.container_id) not in held
            and task.container_id not in self._coming
        ]

    def _attachments_of(self, container_id: str) -> list[str]:
        """Keys of the container's attachments."""
        return [key for key, one in self._state.standalone.items() if one.tasks[0].container_id == container_id]


def _network_refs(request: NetworkRequest) -> Iterable[str]:
    """The networks in the request, each once."""
    if kind_of(request.mode) != BRIDGE:
        return ()
    return dict.fromkeys(ref for ref in (request.mode, *request.endpoints) if ref not in ("", "default", BRIDGE))


def _with_assigned_address(settings: EndpointSettings, attachment: AttachResponse) -> EndpointSettings:
    """The endpoint settings with the managers' address, if they gave any."""
    if attachment.made is not None:
        return settings
    return msgspec.structs.replace(settings, ipam_config=EndpointIPAMConfig(ipv4_address=attachment.address))
