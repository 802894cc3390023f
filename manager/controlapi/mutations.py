"""The operations on services, nodes and the swarm, each a single store transaction. Run on the leader.

Each `_x` function gets the batch and the operation: it checks against the state, puts, and returns the response.
"""

from collections.abc import Callable
from typing import Protocol

import msgspec

from api.errors import Conflict, InvalidArgument, NotSupported, OutOfSequence
from api.rules.labels.origin import keep_origin
from api.types.ca import JoinTokens
from api.types.labels import STACK_LABEL
from api.types.objects import Cluster, Node, NodeState, Service, SwarmNetwork
from api.types.stacks import StackLock, StackRevision
from api.types.swarm import ServiceSpec
from base.ids import swarm_id
from ca.tokens import parse_token
from manager import operations as ops
from manager import suspension
from manager.autoscaler.decide import keep_replica_count
from manager.controlapi import networks, ports, secrets, validate
from manager.controlapi.capacity import Capacity, check_size
from manager.controlapi.defaults import with_defaults
from manager.controlapi.featurelevel import check_joiner
from manager.controlapi.hostclaims import check_hosts
from manager.controlapi.lookup import find_node, find_service
from manager.controlapi.names import random_name
from manager.controlapi.swarmspec import with_spec
from manager.data import hostnames, records
from manager.httpproxy.checks import check_service as check_routes
from manager.labels import volumelabels
from manager.replication.reboots import check_reservation
from manager.spec.logins import with_login
from manager.startup.exemptions import record_exemption
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from manager.updates import revisions
from manager.wireguard.plans import check_promotion


class RaftMembers(Protocol):
    """Raft's membership, as seen by changes of nodes."""

    def is_safe_to_remove(self, raft_id: int) -> bool:
        """Whether a quorum of reachable members stays without this member."""
        ...

    async def remove(self, raft_id: int) -> None: ...


class Mutations:
    """Runs the control API's operations."""

    def __init__(self, store: Store, members: RaftMembers, new_token: Callable[[bytes], str]) -> None:
        self._store = store
        self._capacity = Capacity()
        self._members = members
        self._new_token = new_token

    def handlers(self) -> ops.Handlers:
        return {
            ops.CreateService: self.create_service,
            ops.UpdateService: self.update_service,
            ops.PromoteService: self.promote_service,
            ops.SetStopped: self.set_stopped,
            ops.RemoveService: self.remove_service,
            ops.CreateNetwork: self.create_network,
            ops.RemoveNetwork: self.remove_network,
            ops.UpdateNode: self.update_node,
            ops.RemoveNode: self.remove_node,
            ops.UpdateCluster: self.update_cluster,
        }

    async def _update_store[T](self, change: Callable[[Batch], T]) -> T:
        return await self._store.update(Component.CONTROL_API, change)

    # --- services -----------------------------------------------------------------------------------------------

    async def create_service(self, operation: ops.CreateService) -> str:
        spec = _service_spec(keep_replica_count(operation.spec, None), operation.spec.name or random_name())

        def change(batch: Batch) -> str:
            if batch.view.service_named(spec.name) is not None:
                raise Conflict(f"name conflicts with an existing object: service {spec.name} already exists")
            resolved_spec = secrets.with_variables(batch.view, networks.with_networks(batch.view, spec))
            self._capacity.check(batch.view, resolved_spec, None)
            networks.check_ingress(batch.view, resolved_spec)
            secrets.check_references(batch.view, resolved_spec)
            ports.check_free(batch.view.all(Service), resolved_spec, "")
            ports.check_not_reserved(batch.view, resolved_spec, None)
            check_routes(batch.view, resolved_spec, "", batch.now)
            check_hosts(batch.view, resolved_spec, None)
            volumelabels.check_repository(batch.view, resolved_spec.labels)
            service = Service(id=swarm_id(), spec=resolved_spec, registry_auth=operation.auth)
            service = revisions.prepare_new_service(batch.view, service, batch.now)
            service = records.admit_service(batch.view, None, service, operation.command)
            if _was_stopped_before_removal(batch, spec):
                service = suspension.stop_service(service, batch.now)
            batch.put(hostnames.with_unique_hostname(batch.view, service))
            return service.id

        return await self._update_store(change)

    async def update_service(self, operation: ops.UpdateService) -> None:
        def change(batch: Batch) -> None:
            service = find_service(batch.view, operation.ref)
            service = msgspec.structs.replace(service, returns_since=batch.now if operation.keeps_nodes else 0)
            if operation.roll_back:
                _check_service_version(service, operation.version)
                before = revisions.rolled_back(batch.view, service, batch.now)
                self._capacity.check(batch.view, before.spec, service)
                networks.check_ingress(batch.view, before.spec)
                secrets.check_references(batch.view, before.spec)
                check_routes(batch.view, before.spec, service.id, batch.now)
                check_hosts(batch.view, before.spec, service)
                batch.put(records.admit_service(batch.view, service, before, operation.command))
                return
            name = operation.spec.name or service.spec.name
            spec = _service_spec(
                keep_replica_count(keep_origin(operation.spec, service.spec), service.spec), name, service.spec
            )
            _check_service_version(service, operation.version)
            if spec.name != service.spec.name:
                raise NotSupported("renaming services is not supported")
            if spec.mode.name != service.spec.mode.name:
                raise NotSupported("service mode change is not allowed")
            spec = secrets.with_variables(batch.view, networks.with_networks(batch.view, spec))
            self._capacity.check(batch.view, spec, service)
            networks.check_ingress(batch.view, spec)
            secrets.check_references(batch.view, spec)
            ports.check_free(batch.view.all(Service), spec, service.id)
            ports.check_not_reserved(batch.view, spec, service.spec)
            check_routes(batch.view, spec, service.id, batch.now)
            check_hosts(batch.view, spec, service)
            volumelabels.check_repository(batch.view, spec.labels)
            updated = revisions.apply_update(batch.view, service, spec, batch.now)
            updated = records.admit_service(batch.view, service, updated, operation.command)
            updated = record_exemption(batch.view, service, updated, batch.now)
            batch.put(with_login(service, updated, operation.auth))

        await self._update_store(change)

    async def promote_service(self, operation: ops.PromoteService) -> None:
        def change(batch: Batch) -> None:
            service = find_service(batch.view, operation.ref)
            if operation.version:
                _check_service_version(service, operation.version)
            batch.put(revisions.promote_canary(batch.view, service))

        await self._update_store(change)

    async def set_stopped(self, operation: ops.SetStopped) -> None:
        def change(batch: Batch) -> None:
            service = find_service(batch.view, operation.ref)
            transition = suspension.stop_service if operation.is_stopped else suspension.start_service
            if (after := transition(service, batch.now)) is not service:
                batch.put_state(after)

        await self._update_store(change)

    async def remove_service(self, operation: ops.RemoveService) -> None:
        def change(batch: Batch) -> None:
            service = find_service(batch.view, operation.ref)
            batch.delete(service)
            if (row := records.record_after_removal(batch.view, service)) is not None:
                batch.put(row)

        await self._update_store(change)

    # --- networks -----------------------------------------------------------------------------------------------

    async def create_network(self, operation: ops.CreateNetwork) -> str:
        spec = networks.network_spec(operation.spec)

        def change(batch: Batch) -> str:
            networks.check_new(batch.view, spec)
            network = SwarmNetwork(id=swarm_id(), spec=spec, checks_gateway=True)
            batch.put(network)
            return network.id

        return await self._update_store(change)

    async def remove_network(self, operation: ops.RemoveNetwork) -> None:
        def change(batch: Batch) -> None:
            network = networks.find_network(batch.view, operation.ref)
            networks.check_unused(batch.view, network)
            if network.spec.ingress:
                batch.put(msgspec.structs.replace(_get_cluster(batch.view), ingress_removed=network.vni or 1))
            batch.delete(network)

        await self._update_store(change)

    # --- nodes --------------------------------------------------------------------------------------------------

    async def update_node(self, operation: ops.UpdateNode) -> None:
        validate.node_spec(operation.spec)

        def change(batch: Batch) -> None:
            node = find_node(batch.view, operation.ref)
            _check_version(node.meta.version, operation.version)
            if node.spec.role == "manager" and operation.spec.role == "worker":
                self._check_demotion(batch.view, node)
            if node.spec.role == "worker" and operation.spec.role == "manager":
                check_joiner(batch.view, node.description.level if node.description is not None else 0)
                check_promotion(node)
            updated = msgspec.structs.replace(node, spec=operation.spec)
            check_reservation(batch.view, node, updated, self._store.clock.now_ns())
            batch.put(updated)

        await self._update_store(change)

    async def remove_node(self, operation: ops.RemoveNode) -> None:
        raft_id = self._check_removable(find_node(self._store.view(), operation.ref), force=operation.force)
        if raft_id:
            await self._members.remove(raft_id)

        def change(batch: Batch) -> None:
            node = find_node(batch.view, operation.ref)
            cluster = batch.view.cluster()
            if cluster is not None:
                batch.put(msgspec.structs.replace(cluster, removed_nodes=[*cluster.removed_nodes, node.id]))
            batch.delete(node)
            for attachment in batch.view.attachments_on_node(node.id):
                batch.delete(attachment)

        await self._update_store(change)

    def _check_removable(self, node: Node, *, force: bool) -> int:
        """The Raft id to remove first, 0 for none. Raises when the node may not be removed (now)."""
        if node.manager_status is not None:
            raft_id = node.manager_status.raft_id
            if not force or node.status.state is NodeState.READY:
                raise InvalidArgument(
                    f"node {node.id} is a cluster manager and is a member of the raft cluster. It must be demoted to "
                    "worker before removal"
                )
            if not self._members.is_safe_to_remove(raft_id):
                raise InvalidArgument("can't remove member from the raft: this would result in a loss of quorum")
            return raft_id
        if not force and node.status.state is NodeState.READY:
            raise InvalidArgument(f"node {node.id} is not down and can't be removed")
        return 0

    def _check_demotion(self, view: View, node: Node) -> None:
        managers = [
            other for other in view.all(Node) if other.spec.role == "manager" and other.manager_status is not None
        ]
        if node.manager_status is not None and len(managers) <= 1:
            raise InvalidArgument("attempting to demote the last manager of the swarm")
        if node.manager_status is not None and not self._members.is_safe_to_remove(node.manager_status.raft_id):
            raise InvalidArgument("can't remove member from the raft: this would result in a loss of quorum")

    # --- the swarm ----------------------------------------------------------------------------------------------

    async def update_cluster(self, operation: ops.UpdateCluster) -> None:
        def change(batch: Batch) -> None:
            cluster = _get_cluster(batch.view)
            validate.swarm_spec(with_defaults(operation.spec))  # a wrong spec is reported before an old version
            _check_version(cluster.meta.version, operation.version)
            cluster = msgspec.structs.replace(cluster, join_tokens=self._update_join_tokens(cluster, operation))
            batch.put(with_spec(cluster, operation.spec, batch.now, rotate_unlock_key=operation.rotate_unlock_key))

        await self._update_store(change)

    def _update_join_tokens(self, cluster: Cluster, operation: ops.UpdateCluster) -> JoinTokens:
        root = cluster.root_ca.certificate_pem
        tokens = cluster.join_tokens
        worker = _check_user_token("Worker", operation.worker_token, tokens.worker)
        manager = _check_user_token("Manager", operation.manager_token, tokens.manager)
        if worker == manager:
            raise InvalidArgument("JoinTokens: the worker's and the manager's token must differ")
        return JoinTokens(
            worker=str(self._new_token(root)) if operation.rotate_worker_token else worker,
            manager=str(self._new_token(root)) if operation.rotate_manager_token else manager,
        )


def _check_user_token(role: str, requested: str, present: str) -> str:
    """A user's token must name this swarm's root, as the present token does. No error repeats the token."""
    if not requested or requested == present:
        return present
    try:
        token = parse_token(requested)
    except InvalidArgument:
        raise InvalidArgument(f"JoinTokens.{role}: not a join token") from None
    if token.digest != parse_token(present).digest:
        raise InvalidArgument(f"JoinTokens.{role}: the token belongs to another swarm")
    return requested


def _get_cluster(view: View) -> Cluster:
    cluster = view.cluster()
    assert cluster is not None, "the first manager writes the cluster before it serves"
    return cluster


def _service_spec(requested: ServiceSpec, name: str, before: ServiceSpec | None = None) -> ServiceSpec:
    """In canonical form, under this name. Raises InvalidArgument."""
    check_size(requested)  # first, because the other checks take a time that grows with the size
    return validate.service_spec(msgspec.structs.replace(requested, name=name), before)


def _check_service_version(service: Service, named: int) -> None:
    if not 0 < service.spec_unchanged_since <= named < service.meta.version:
        _check_version(service.meta.version, named)


def _check_version(current: int, named: int) -> None:
    if current != named:
        raise OutOfSequence("update out of sequence")


def _was_stopped_before_removal(batch: Batch, spec: ServiceSpec) -> bool:
    """Whether a failed deployment is restoring a stopped service that it has removed. No task of it may start."""
    lock = batch.view.get(StackLock, spec.labels.get(STACK_LABEL, ""))
    if lock is None or not lock.is_live(batch.now):
        return False
    revision = batch.view.get(StackRevision, f"{lock.id}/{lock.revision}")
    return revision is not None and spec.name in revision.removed_stopped
