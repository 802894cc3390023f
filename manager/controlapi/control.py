"""The control API for the HTTP server, on any manager: reads here after a barrier, writes at the leader.

Satisfies `api.server.backends.ControlBackend` structurally.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, Protocol

import msgspec

from api.errors import ShoalError
from api.rules.labels import httplabels
from api.types.ca import Signer
from api.types.httpproxy import HttpReport, HttpSettingsChange
from api.types.levels import Need, level_needed_by
from api.types.logs import LogsMessage, LogsWanted
from api.types.objects import Attachment, Cluster, Node, Service, SwarmNetwork, Task, TaskCounts, Waiting
from api.types.overview import Problem
from api.types.secret import Config, DependencySpec, Kind, Secret
from api.types.servicestatus import ServiceReport
from api.types.swarm import NetworkSpec, NodeSpec, ServiceSpec, SwarmSpec
from api.types.tunnel import TunnelStream
from api.types.wireguard import WireGuardChange, WireGuardStatus
from ca.rotation import find_unrotated_nodes, signers_by_digest
from manager import operations as ops
from manager.controlapi import secrets
from manager.controlapi.counts import count_tasks
from manager.controlapi.featurelevel import check_level
from manager.controlapi.lookup import Filters, find_node, find_service, find_task, list_nodes, list_services, list_tasks
from manager.controlapi.networks import find_network
from manager.controlapi.pendingreasons import list_waiting_tasks
from manager.cron.runs import next_run
from manager.data.locations import location_of
from manager.httpproxy import dnssettings, legoprogram
from manager.httpproxy.checks import find_warnings as route_warnings
from manager.labels import follow
from manager.labels import names as label_names
from manager.labels.misspellings import find_misspellings
from manager.labels.validate import find_warnings, required_level
from manager.spec import runnable
from manager.startup.serving import is_serving
from manager.store.store import Store
from manager.store.view import View
from manager.updates import revisions
from manager.wireguard.plans import status_of as wireguard_status_of


class Leader(Protocol):
    """The way to the leader, which may be this manager."""

    async def execute(self, operation: ops.Operation) -> Any:
        """Run an operation on the leader and return its response. Raises Unavailable without a leader."""
        ...

    async def read_barrier(self) -> None:
        """Bring the local store up to everything acknowledged before the call."""
        ...


class DryRun(Leader, Protocol):
    """Runs operations on a private copy of the store."""

    store: Store


class Logs(Protocol):
    """The tasks' logs, wherever the tasks run."""

    def read(self, wanted: LogsWanted) -> AsyncGenerator[LogsMessage]: ...


class OverviewWatch(Protocol):
    """The swarm at a glance."""

    def read(self) -> AsyncGenerator[bytes]: ...

    async def evaluate_problems(self) -> list[Problem]: ...

    async def report_services(self, services: Sequence[Service]) -> list[ServiceReport]: ...

    async def http_report(self) -> HttpReport: ...

    def with_reasons(self, tasks: Sequence[Task]) -> list[Task]: ...


class Tunnels(Protocol):
    """Ways to the containers of tasks."""

    def open(self, view: View, task: Task) -> AbstractAsyncContextManager[TunnelStream]: ...


class Control:
    """Lives as long as its manager."""

    def __init__(
        self,
        store: Store,
        leader: Leader,
        node_id: str,
        logs: Logs,
        overview_watch: OverviewWatch,
        tunnels: Tunnels,
        new_dry_run: Callable[[Store], DryRun],
    ) -> None:
        self._new_dry_run = new_dry_run
        self._store = store
        self._leader = leader
        self._node_id = node_id
        self._logs = logs
        self._overview_watch = overview_watch
        self._tunnels = tunnels

    async def _store_view(self) -> View:
        await self._leader.read_barrier()
        return self._store.view()

    # --- the swarm ----------------------------------------------------------------------------------------------

    async def get_cluster(self) -> Cluster:
        cluster = (await self._store_view()).cluster()
        assert cluster is not None, "the first manager writes the cluster before it serves"
        return cluster

    def signers(self) -> dict[str, Signer]:
        """Of the nodes' certificates, as last seen here (`ca.rotation.signers_by_digest`)."""
        cluster = self._store.view().cluster()
        return signers_by_digest(cluster) if cluster is not None else {}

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
        self._check_level(level_needed_by(spec))
        await self._leader.execute(
            ops.UpdateCluster(
                spec=spec,
                version=version,
                rotate_worker_token=rotate_worker_token,
                rotate_manager_token=rotate_manager_token,
                worker_token=worker_token,
                manager_token=manager_token,
                rotate_unlock_key=rotate_unlock_key,
            )
        )

    async def rotate_root(self) -> None:
        """Begin to replace the swarm's root. Raises Conflict, InvalidArgument as `ca.rotation.begin_rotation`."""
        await self._leader.execute(ops.RotateRoot())

    async def root_rotation(self) -> tuple[Cluster, list[Node]]:
        """The cluster, and the nodes that delay the replacement of its root."""
        cluster = await self.get_cluster()
        return cluster, find_unrotated_nodes(cluster, self._store.view().all(Node))

    # --- nodes --------------------------------------------------------------------------------------------------

    async def list_nodes(self, filters: Filters) -> list[Node]:
        nodes = list_nodes(await self._store_view(), filters)
        members = await self._fetch_members()
        return [with_reachability(node, members) for node in nodes]

    async def get_node(self, ref: str) -> Node:
        node = find_node(await self._store_view(), self._node_id if ref == "self" else ref)
        return with_reachability(node, await self._fetch_members())

    async def update_node(self, ref: str, spec: NodeSpec, version: int) -> None:
        await self._leader.execute(ops.UpdateNode(ref=ref, spec=spec, version=version))

    async def remove_node(self, ref: str, *, force: bool = False) -> None:
        await self._leader.execute(ops.RemoveNode(ref=ref, force=force))

    async def _fetch_members(self) -> ops.Members:
        """Empty if the leader was lost since the barrier: then nobody knows the members within reach."""
        try:
            members: ops.Members = await self._leader.execute(ops.GetMembers())
        except ShoalError:
            return {}
        return members

    # --- services -----------------------------------------------------------------------------------------------

    async def list_services(self, filters: Filters) -> list[Service]:
        return list_services(await self._store_view(), filters)

    def count_tasks(self, services: Sequence[Service]) -> list[TaskCounts]:
        """For services from the last `list_services`."""
        view = self._store.view()
        return [count_tasks(service, view.tasks_of_service(service.id)) for service in services]

    def next_run(self, service: Service) -> int | None:
        """The time of a service's next scheduled run, ns; None without a cron schedule."""
        return next_run(service, self._store.clock.now_ns())

    def list_waiting_tasks(self, service: Service) -> list[Waiting]:
        """Waiting tasks of a service from the last `get_service`."""
        return list_waiting_tasks(self._store.view().tasks_of_service(service.id))

    async def get_service(self, ref: str) -> Service:
        return find_service(await self._store_view(), ref)

    async def create_service(self, spec: ServiceSpec, auth: str = "", *, command: str = "") -> str:
        self._check_level(max(level_needed_by(spec), required_level(spec.labels)))
        return str(await self._leader.execute(ops.CreateService(spec=spec, auth=auth, command=command)))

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
    ) -> None:
        """The options are as in `ops.UpdateService`."""
        if not roll_back:
            self._check_level(max(level_needed_by(spec), required_level(spec.labels)))
        await self._leader.execute(
            ops.UpdateService(
                ref=ref,
                spec=spec,
                version=version,
                auth=auth,
                roll_back=roll_back,
                keeps_nodes=keeps_nodes,
                command=command,
            )
        )

    async def promote_service(self, ref: str, version: int = 0) -> None:
        """Let the spec of a waiting canary go to all tasks. Raises Conflict if none waits."""
        await self._leader.execute(ops.PromoteService(ref=ref, version=version))

    async def set_stopped(self, ref: str, *, is_stopped: bool) -> None:
        await self._leader.execute(ops.SetStopped(ref=ref, is_stopped=is_stopped))

    def warnings(self, spec: ServiceSpec) -> list[str]:
        """About labels of an accepted spec."""
        location = location_of(self._store.view(), spec.labels)
        return [
            *find_warnings(spec, is_spread=location is not None and not location.shared),
            *label_names.find_warnings(spec),
            *route_warnings(spec),
            *follow.find_warnings(self._store.view(), spec),
        ]

    async def program_warnings(self, spec: ServiceSpec) -> list[str]:
        """About labels that this manager's lego cannot serve. No error, because lego can be installed later."""
        warnings = []
        for secret in sorted({httplabels.dns_secret(route.tls) for route in httplabels.routes(spec.labels)} - {""}):
            try:
                settings = dnssettings.load_settings(self._store.view(), secret)
            except ValueError:  # the checks of the spec report that
                continue
            if obstacle := await legoprogram.why_unusable(settings):
                warnings.append(f"label {httplabels.TLS}=dns:{secret}: {obstacle}")
        return warnings

    async def service_reports(self, ref: str = "") -> list[ServiceReport]:
        """Of one service, or of all by name."""
        view = await self._store_view()
        services = (
            [find_service(view, ref)] if ref else sorted(view.all(Service), key=lambda service: service.spec.name)
        )
        return await self._overview_watch.report_services(services)

    async def dry_run(self) -> Control:
        """The same API on a copy of the present state. Its changes affect nothing else."""
        await self._leader.read_barrier()
        copy = self._new_dry_run(self._store)
        parts = self._logs, self._overview_watch, self._tunnels, self._new_dry_run
        return Control(copy.store, copy, self._node_id, *parts)

    def describe_update_effect(self, before: Service, after: Service) -> str:
        """As `manager.updates.revisions.describe_update_effect`."""
        return revisions.describe_update_effect(self._store.view(), before, after)

    def has_listening_task(self, service: Service) -> bool:
        return any(is_serving(task) and task.status.listens for task in self._store.view().tasks_of_service(service.id))

    def why_no_node(self, spec: ServiceSpec) -> str:
        """As `manager.spec.runnable.why_no_node`."""
        return runnable.why_no_node(self._store.view().all(Node), spec)

    def misspelled_labels(self, spec: ServiceSpec) -> dict[str, str]:
        """As `manager.labels.misspellings.find_misspellings`."""
        return find_misspellings(spec)

    def _check_level(self, needed: Need) -> None:
        """Raises NotSupported for a need above the level of any manager. Checked before the call to the leader, whose
        own level may be too low."""
        check_level(self._store.view(), needed, self._node_id)

    async def remove_service(self, ref: str) -> None:
        await self._leader.execute(ops.RemoveService(ref=ref))

    # --- networks -----------------------------------------------------------------------------------------------

    def addresses_on(self, network_id: str) -> list[str]:
        """The assigned addresses of a network from the last `get_network`."""
        view = self._store.view()
        attached = [network for task in view.all(Task) if not task.status.state.terminal for network in task.networks]
        attached += [attachment for node in view.all(Node) for attachment in node.attachments]
        virtual = [
            virtual_ip
            for service in view.all(Service)
            if service.endpoint
            for virtual_ip in service.endpoint.virtual_ips
        ]
        return [
            *(
                address
                for attachment in attached
                if attachment.network_id == network_id
                for address in attachment.addresses
            ),
            *(virtual_ip.addr for virtual_ip in virtual if virtual_ip.network_id == network_id),
            *(attachment.address for attachment in view.all(Attachment) if attachment.network_id == network_id),
        ]

    def attachments_on(self, network_id: str) -> set[str]:
        """The nodes with users' own containers on a network from the last `get_network`."""
        return {
            attachment.node_id
            for attachment in self._store.view().all(Attachment)
            if attachment.network_id == network_id
        }

    async def list_networks(self) -> list[SwarmNetwork]:
        return (await self._store_view()).all(SwarmNetwork)

    def networks(self) -> dict[str, SwarmNetwork]:
        """By id, as of the read before."""
        return {network.id: network for network in self._store.view().all(SwarmNetwork)}

    async def get_network(self, ref: str) -> SwarmNetwork:
        return find_network(await self._store_view(), ref)

    async def create_network(self, spec: NetworkSpec) -> str:
        self._check_level(level_needed_by(spec))
        return str(await self._leader.execute(ops.CreateNetwork(spec=spec)))

    async def remove_network(self, ref: str) -> None:
        await self._leader.execute(ops.RemoveNetwork(ref=ref))

    # --- secrets and configs ------------------------------------------------------------------------------------

    async def list_dependencies(self, kind: Kind, filters: Filters) -> Sequence[Secret | Config]:
        return secrets.select(await self._store_view(), kind, filters)

    async def get_dependency(self, kind: Kind, ref: str) -> Secret | Config:
        return secrets.find(await self._store_view(), kind, ref)

    async def create_dependency(self, kind: Kind, spec: DependencySpec) -> str:
        return str(await self._leader.execute(ops.CreateDependency(kind=kind, spec=spec)))

    async def update_dependency(self, kind: Kind, ref: str, spec: DependencySpec, version: int) -> None:
        await self._leader.execute(ops.UpdateDependency(kind=kind, ref=ref, spec=spec, version=version))

    async def remove_dependency(self, kind: Kind, ref: str) -> None:
        await self._leader.execute(ops.RemoveDependency(kind=kind, ref=ref))

    # --- tasks --------------------------------------------------------------------------------------------------

    async def list_tasks(self, filters: Filters) -> list[Task]:
        return self._overview_watch.with_reasons(list_tasks(await self._store_view(), filters, self._node_id))

    async def get_task(self, ref: str) -> Task:
        return self._overview_watch.with_reasons([find_task(await self._store_view(), ref)])[0]

    def logs(self, wanted: LogsWanted) -> AsyncGenerator[LogsMessage]:
        """As `manager.logs.ServiceLogs.read`."""
        return self._logs.read(wanted)

    @asynccontextmanager
    async def open_tunnel(self, ref: str) -> AsyncIterator[tuple[str, TunnelStream]]:
        """A task's container by its id, and a connection to its engine's API, as `manager.tunnels.Tunnels.open`."""
        view = await self._store_view()
        task = find_task(view, ref)
        async with self._tunnels.open(view, task) as tunnel:
            yield task.status.container_id, tunnel

    # --- WireGuard ----------------------------------------------------------------------------------------------

    async def wireguard_status(self) -> WireGuardStatus:
        await self._leader.read_barrier()
        return wireguard_status_of(self._store.view())

    async def update_wireguard(self, change: WireGuardChange) -> None:
        await self._leader.execute(ops.UpdateWireGuard(change=change))

    # --- the HTTP proxy -----------------------------------------------------------------------------------------

    async def http_report(self) -> HttpReport:
        await self._leader.read_barrier()
        return await self._overview_watch.http_report()

    async def update_http_settings(self, change: HttpSettingsChange) -> None:
        self._check_level(level_needed_by(change))
        await self._leader.execute(ops.UpdateHttpSettings(change=change))

    async def renew_http_certificate(self, host: str) -> None:
        await self._leader.execute(ops.RenewHttpCertificate(host=host))

    async def internal_ca(self) -> str:
        return str(await self._leader.execute(ops.GetInternalCa()))

    # --- the whole swarm ----------------------------------------------------------------------------------------

    def overview(self) -> AsyncGenerator[bytes]:
        """As `manager.overview.watch.OverviewWatch.read`."""
        return self._overview_watch.read()

    async def problems(self) -> list[Problem]:
        """As `manager.overview.watch.OverviewWatch.evaluate_problems`."""
        return await self._overview_watch.evaluate_problems()


def with_reachability(node: Node, members: ops.Members) -> Node:
    """The node with the leader's facts about its manager. Pure."""
    status = node.manager_status
    if status is None:
        return node
    member = members.get(str(status.raft_id))
    if member is None or not member.votes:  # not part of any majority yet
        reachability = "unknown"
    else:
        reachability = "reachable" if member.reachable else "unreachable"
    leader = member is not None and member.leader
    return msgspec.structs.replace(
        node, manager_status=msgspec.structs.replace(status, leader=leader, reachability=reachability)
    )
