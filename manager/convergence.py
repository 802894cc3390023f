"""Delays a response until the leader's loops have completed the new object.

The loops add addresses, ports and the state of an update. Each addition makes a new version of the object. A client
that read the object too early would fail to change it: "update out of sequence". The delay has a limit, because a
missing address may never become free.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from api.errors import NotFound, ShoalError
from api.types.objects import Node, NodeState, Service, SwarmNetwork
from manager import operations as ops
from manager.allocator.networks import has_virtual_ips, node_local_networks, wanted_networks
from manager.allocator.ports import is_allocated
from manager.controlapi.lookup import find_service
from manager.cron.runs import has_runs
from manager.orchestrator.slots import is_dirty
from manager.store.store import Store
from manager.store.view import View

SETTLE_S = 3.0
"""The limit: enough for several commits, also on a slow link."""


def is_service_settled(view: View, service: Service, before: Service | None = None) -> bool:
    """Whether the service has its ports and addresses, and the update of its tasks has begun. `before`: the service
    before its last change."""
    wanted = wanted_networks(service, _ingress_network_id(view), node_local_networks(view.all(SwarmNetwork)))
    if not is_allocated(service) or not has_virtual_ips(service, wanted):
        return False
    if service.job is not None or has_runs(service):  # their tasks keep their spec
        return True
    if before is not None and _was_only_scaled(before, service):
        return True
    return service.update_status is not None or not any(
        is_dirty(task, service) for task in view.tasks_of_service(service.id) if task.wanted
    )


def _was_only_scaled(before: Service, after: Service) -> bool:
    """Another number of replicas starts no update, unless an earlier update has left old tasks behind."""
    same = replace(before.spec, mode=after.spec.mode) == after.spec and before.endpoint == after.endpoint
    return same and before.id == after.id and before.update_status is None


def is_node_settled(view: View, node: Node) -> bool:
    """Whether the node is ready and has its ingress endpoint."""
    return node.status.state is NodeState.READY and _has_ingress_endpoint(view, node)


def _has_ingress_endpoint(view: View, node: Node) -> bool:
    """Whether the node's ingress endpoint is on the present ingress network, or removed if there is no such network."""
    ingress_endpoints = [attachment.network_id for attachment in node.attachments]
    return ingress_endpoints == [_ingress_network_id(view)] or (view.is_without_mesh and not ingress_endpoints)


def _ingress_network_id(view: View) -> str:
    network = view.ingress()
    return network.id if network is not None else ""


class Convergence:
    """Wraps operations on the leader."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def handlers(self, inner: ops.Handlers) -> ops.Handlers:
        """The same operations. Those whose object the loops complete answer later."""

        async def create_service(operation: ops.CreateService) -> Any:
            service_id = await inner[ops.CreateService](operation)
            await self._wait_until(lambda view: self._is_service_settled_or_gone(view, service_id))
            return service_id

        async def update_service(operation: ops.UpdateService) -> None:
            before = None
            with suppress(ShoalError):  # the operation reports it
                before = find_service(self._store.view(), operation.ref)
            await inner[ops.UpdateService](operation)
            with suppress(NotFound):  # removed since
                service_id = find_service(self._store.view(), operation.ref).id
                await self._wait_until(lambda view: self._is_service_settled_or_gone(view, service_id, before))

        async def create_network(operation: ops.CreateNetwork) -> Any:
            network_id = await inner[ops.CreateNetwork](operation)

            def has_all_endpoints(view: View) -> bool:
                network = view.get(SwarmNetwork, network_id)
                if network is None or not network.spec.ingress:
                    return network is None or network.allocated
                return all(_has_ingress_endpoint(view, node) for node in view.all(Node))

            await self._wait_until(has_all_endpoints)
            return network_id

        async def remove_network(operation: ops.RemoveNetwork) -> None:
            await inner[ops.RemoveNetwork](operation)
            await self._wait_until(
                lambda view: not (view.is_without_mesh and any(node.attachments for node in view.all(Node)))
            )

        return {
            **inner,
            ops.CreateService: create_service,
            ops.UpdateService: update_service,
            ops.CreateNetwork: create_network,
            ops.RemoveNetwork: remove_network,
        }

    async def node(self, node_id: str) -> None:
        """Wait for a new node."""

        def is_settled(view: View) -> bool:
            node = view.get(Node, node_id)
            return node is None or is_node_settled(view, node)

        await self._wait_until(is_settled)

    @staticmethod
    def _is_service_settled_or_gone(view: View, service_id: str, before: Service | None = None) -> bool:
        service = view.get(Service, service_id)
        return service is None or is_service_settled(view, service, before)

    async def _wait_until(self, settled: Callable[[View], bool]) -> None:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + SETTLE_S
        async with self._store.watch(("services", "networks", "nodes", "tasks")) as watch:
            while not settled(self._store.view()) and (left := deadline - loop.time()) > 0:
                await watch.next(left)
