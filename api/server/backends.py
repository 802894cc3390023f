"""The swarm routers' needs, as Protocols: `daemon` joins them with the manager's control API.

Every method raises error kinds of `api.errors`; `ClusterBackend.control` raises NotInSwarm on a node that is no
manager.
"""

from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from api.types.ca import Signer
from api.types.cluster import SwarmInit, SwarmJoin
from api.types.httpproxy import HttpReport, HttpSettingsChange
from api.types.logs import LogsMessage, LogsWanted
from api.types.objects import Cluster, Node, Service, SwarmNetwork, Task, TaskCounts, Waiting
from api.types.overview import Problem
from api.types.secret import Config, DependencySpec, Kind, Secret
from api.types.servicestatus import ServiceReport
from api.types.swarm import NetworkSpec, NodeSpec, ServiceSpec, SwarmSpec
from api.types.tunnel import TunnelStream
from api.types.wireguard import WireGuardChange, WireGuardStatus

NOT_A_MANAGER = (
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm '
    "and try again."
)
WORKER_NOT_A_MANAGER = (
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this "
    "command on a manager node or promote the current node to a manager."
)
ALREADY_IN_SWARM = (
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.'
)

Filters = Mapping[str, Sequence[str]]
"""Filter name -> wanted values. Values of a name are alternatives, names must all match."""


class ControlBackend(Protocol):
    """The control API of a manager. Reads are linearizable; writes are durable on a majority before they return.

    `ref` is an id, a unique prefix of an id, or a name. Raises NotFound, InvalidArgument (ambiguous prefix),
    OutOfSequence (an outdated `version`) and Unavailable (no leader).
    """

    async def get_cluster(self) -> Cluster: ...

    def signers(self) -> Mapping[str, Signer]:
        """Signers of the nodes' certificates, by the digest of their root; under "" the present signer."""
        ...

    async def update_cluster(
        self,
        spec: SwarmSpec,
        version: int,
        *,
        rotate_worker_token: bool = False,
        rotate_manager_token: bool = False,
        worker_token: str = "",
        manager_token: str = "",
        rotate_unlock_key: bool = False,
    ) -> None:
        """A given token replaces the present token; a rotated token is new whatever was given."""
        ...

    async def list_nodes(self, filters: Filters) -> list[Node]: ...

    async def get_node(self, ref: str) -> Node: ...

    async def update_node(self, ref: str, spec: NodeSpec, version: int) -> None: ...

    async def remove_node(self, ref: str, *, force: bool = False) -> None: ...

    async def list_services(self, filters: Filters) -> list[Service]: ...

    def count_tasks(self, services: Sequence[Service]) -> list[TaskCounts]:
        """For services from the last `list_services`."""
        ...

    def next_run(self, service: Service) -> int | None:
        """The time of the next scheduled run, ns; None without a cron schedule."""
        ...

    def list_waiting_tasks(self, service: Service) -> list[Waiting]:
        """Waiting tasks of a service from the last `get_service`."""
        ...

    async def get_service(self, ref: str) -> Service: ...

    async def create_service(self, spec: ServiceSpec, auth: str = "", *, command: str = "") -> str:
        """Returns the new service's id. `auth` is the X-Registry-Auth header, unchanged. `command` identifies the
        client's connection."""
        ...

    async def update_service(
        self,
        ref: str,
        spec: ServiceSpec,
        version: int,
        auth: str = "",
        *,
        roll_back: bool = False,
        keeps_nodes: bool = False,
        command: str = "",
    ) -> None: ...

    async def promote_service(self, ref: str, version: int = 0) -> None:
        """Raises Conflict unless a canary waits, and OutOfSequence if the spec has changed since `version`."""
        ...

    async def set_stopped(self, ref: str, *, is_stopped: bool) -> None:
        """Raises NotSupported while a manager runs a release that would start the service again."""
        ...

    async def program_warnings(self, spec: ServiceSpec) -> list[str]:
        """About labels that need a program on the managers."""

    def warnings(self, spec: ServiceSpec) -> list[str]:
        """About labels of an accepted spec."""
        ...

    async def service_reports(self, ref: str = "") -> list[ServiceReport]:
        """Of one service, or of all."""
        ...

    async def dry_run(self) -> ControlBackend:
        """The same API on a copy of the present state. Its changes affect nothing else."""
        ...

    def describe_update_effect(self, before: Service, after: Service) -> str:
        """What an update does to the service's tasks; empty if nothing."""
        ...

    def has_listening_task(self, service: Service) -> bool: ...

    def why_no_node(self, spec: ServiceSpec) -> str:
        """Empty if a node could run the tasks of this valid spec."""
        ...

    def misspelled_labels(self, spec: ServiceSpec) -> dict[str, str]:
        """For each label that is a near miss of one of Shoal's, that one."""
        ...

    async def remove_service(self, ref: str) -> None: ...

    def addresses_on(self, network_id: str) -> list[str]:
        """The addresses that the swarm has assigned on a network."""
        ...

    def attachments_on(self, network_id: str) -> set[str]:
        """The nodes with users' own containers on a network from the last `get_network`."""
        ...

    async def list_networks(self) -> list[SwarmNetwork]: ...

    def networks(self) -> Mapping[str, SwarmNetwork]:
        """By id, as of the read before, which waited for the leader's word."""
        ...

    async def get_network(self, ref: str) -> SwarmNetwork: ...

    async def create_network(self, spec: NetworkSpec) -> str:
        """Returns the new network's id."""
        ...

    async def remove_network(self, ref: str) -> None: ...

    async def list_dependencies(self, kind: Kind, filters: Filters) -> Sequence[Secret | Config]: ...

    async def get_dependency(self, kind: Kind, ref: str) -> Secret | Config: ...

    async def create_dependency(self, kind: Kind, spec: DependencySpec) -> str:
        """Returns the id of the new secret or config."""
        ...

    async def update_dependency(self, kind: Kind, ref: str, spec: DependencySpec, version: int) -> None: ...

    async def remove_dependency(self, kind: Kind, ref: str) -> None: ...

    async def list_tasks(self, filters: Filters) -> list[Task]: ...

    async def get_task(self, ref: str) -> Task: ...

    def logs(self, wanted: LogsWanted) -> AsyncGenerator[LogsMessage]:
        """The first message is empty, and comes when the nodes are being asked."""
        ...

    def open_tunnel(self, ref: str) -> AbstractAsyncContextManager[tuple[str, TunnelStream]]:
        """The id of a task's container, and a connection to the API of its engine. Raises Conflict for a task without a
        container, Unavailable for a silent node."""
        ...

    def overview(self) -> AsyncGenerator[bytes]:
        """The swarm as known to this manager, then all changes: each a `OverviewMessage` in JSON."""
        ...

    async def problems(self) -> Sequence[Problem]:
        """All that is wrong now."""
        ...

    async def http_report(self) -> HttpReport: ...

    async def wireguard_status(self) -> WireGuardStatus: ...

    async def update_wireguard(self, change: WireGuardChange) -> None: ...

    async def update_http_settings(self, change: HttpSettingsChange) -> None: ...

    async def renew_http_certificate(self, host: str) -> None: ...

    async def internal_ca(self) -> str:
        """The certificate of the HTTP proxy's internal CA, which is created on first use."""
        ...


class ImagePinner(Protocol):
    """Pins services to images that were built or loaded on this manager."""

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
        """The spec to store, and warnings for the client.

        Args:
            before: the service that is updated.
            local: this manager's image is meant, even if a registry or another node has one of that name.
            read_back: the client has read the spec from the API, and changed it.
            scaling: the request is that of `docker service scale`.
        """
        ...

    async def on_spec_stored(self, spec: ServiceSpec) -> None:
        """The spec is stored: have its image copied to a second node now."""
        ...


class ClusterBackend(Protocol):
    """This node's membership in a swarm."""

    def control(self) -> ControlBackend:
        """The control API. Raises NotInSwarm on a node that is no manager."""
        ...

    async def init(self, request: SwarmInit) -> str:
        """Create a swarm of this node; returns the node's id. Raises NotInSwarm (406) on a node already in a swarm."""
        ...

    async def join(self, request: SwarmJoin) -> None: ...

    async def leave(self, *, force: bool) -> None: ...

    async def unlock(self, unlock_key: str) -> None:
        """Come back to a swarm with autolock. Raises Conflict when nothing is locked, Unauthorized for a wrong key."""
        ...

    async def store_lock(self) -> None:
        """Returns once this manager's files are locked or unlocked as the swarm's spec says."""
        ...
