"""The names of objects that requests refer to: the docker CLI mostly sends IDs."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from api.errors import ShoalError
from api.server.access.audit import Target
from api.types.objects import Node, Service, SwarmNetwork, Task
from daemon.swarmwide.nodes import name_of
from worker.engine.containers.engine import Containers

if TYPE_CHECKING:
    from manager.store.view import View

_SHORT_ID = 12


def in_engine(containers: Containers, kind: str, ref: str) -> Target | None:
    """The object of an exec is its container."""
    if kind in ("container", "exec"):
        with suppress(ShoalError):
            record = containers.get(containers.execs.inspect(ref).container_id if kind == "exec" else ref).record
            return Target(record.name.removeprefix("/"), record.id)
    return None


def in_swarm(view: View, kind: str, ref: str) -> Target | None:
    if kind == "service" and (service := view.get(Service, ref) or view.service_named(ref)):
        return Target(service.spec.name, service.id)
    if kind == "network" and (network := view.get(SwarmNetwork, ref) or view.network_named(ref)):
        return Target(network.spec.name, network.id)
    if kind == "node" and (node := view.get(Node, ref)):
        return Target(name_of(node), node.id)
    if kind == "task" and (task := view.get(Task, ref)):
        return Target(task.name, task.id, task.node_id)
    if kind == "container" and len(ref) >= _SHORT_ID:  # on another node
        for task in view.all(Task):
            if task.status.container_id.startswith(ref):
                return Target(task.name, task.status.container_id)
    for each in ("secret", "config"):
        if kind == each and (found := view.dependency(each, ref) or view.dependency_named(each, ref)):
            return Target(found.spec.name, found.id)
    return None
