"""The names of objects that requests refer to: the docker CLI mostly sends IDs."""

from contextlib import suppress
from typing import TYPE_CHECKING

from api.errors import ShoalError
from api.server.access.audit import Target
from api.types.labels import STACK_LABEL
from api.types.objects import Service, SwarmNetwork, Task
from api.types.secret import Config, Secret
from worker.engine.containers.engine import Containers

if TYPE_CHECKING:
    from manager.store.view import View

_SHORT_ID = 12


def find_in_engine(containers: Containers, kind: str, ref: str) -> Target | None:
    """The object of an exec is its container."""
    if kind in ("container", "exec"):
        with suppress(ShoalError):
            container_ref = containers.execs.inspect(ref).container_id if kind == "exec" else ref
            record = containers.get(container_ref).record
            labels = record.config.labels or {}
            return Target(record.name.removeprefix("/"), record.id, stack=labels.get(STACK_LABEL, ""))
    return None


def find_in_swarm(view: View, kind: str, ref: str) -> Target | None:
    """Resolves `ref` as the control API does."""
    from manager.controlapi import lookup, networks, secrets  # late: a worker does not load the manager

    with suppress(ShoalError):
        match kind:
            case "service":
                return _to_target(lookup.find_service(view, ref))
            case "network":
                return _to_target(networks.find_network(view, ref))
            case "secret" | "config":
                return _to_target(secrets.find(view, "secret" if kind == "secret" else "config", ref))
            case "node":
                node = lookup.find_node(view, ref)
                return Target(node.shown_name, node.id)
            case "task":
                task = lookup.find_task(view, ref)
                return Target(task.name, task.id, task.node_id, task.labels.get(STACK_LABEL, ""))
    if kind == "container" and len(ref) >= _SHORT_ID:  # on another node
        for task in view.all(Task):
            if task.status.container_id.startswith(ref):
                return Target(task.name, task.status.container_id, stack=task.labels.get(STACK_LABEL, ""))
    return None


def _to_target(swarm_object: Service | SwarmNetwork | Secret | Config) -> Target:
    return Target(swarm_object.spec.name, swarm_object.id, stack=swarm_object.spec.labels.get(STACK_LABEL, ""))
