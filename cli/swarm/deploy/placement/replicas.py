"""Services with several replicas and a volume of the same name in each. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.types.lease import is_exclusive
from api.types.mountsharing import is_adopted, volumes_of_all_replicas
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.placement.specs import is_protected, moves
from cli.swarm.deploy.placement.state import State
from cli.swarm.deploy.sources import is_path, mounts_of
from cli.swarm.deploy.swarm import replicas_of


def file_shares_volumes(state: State, service: StackService) -> bool:
    """Whether the file asks for several replicas on one node, which the scheduler would otherwise keep apart. That
    another service or a directory keeps a service on its node says nothing about its replicas."""
    spec = service.spec
    if state.stack.is_rollback or state.cluster.locations is None or spec.mode.replicated is None:
        return False
    if replicas_of(spec, None) < 2 or not volumes_of_all_replicas(mounts_of(spec)):
        return False
    if not is_protected(spec) or is_exclusive(spec.labels):
        return False
    if len(state.allowed([service])) == 1:
        return True
    tie = state.ties.get(spec.name)
    return tie is not None and tie.shared and not moves(service)


def check_replicas(state: State, service: StackService) -> None:
    """Under Compose, all replicas share a named volume, and each has its own anonymous ones."""
    spec, current = service.spec, state.current.get(service.spec.name)
    mounts = volumes_of_all_replicas(mounts_of(spec))
    if not mounts or spec.mode.on_each_node or state.replicas(service) < 2:
        return
    grows = current is not None and state.replicas(service) > replicas_of(current.spec, current)
    adopted = [mount for mount in mounts if is_adopted(mount)]
    if grows and adopted:
        state.risk(
            [service],
            f"volume {adopted[0].source} has {adopted[0].target} of the first replica, so new replicas need other "
            "nodes, and start empty there. To share it, mount it as an external volume",
        )
        return
    tie, allowed, homes = state.ties.get(spec.name), state.allowed([service]), state.homes(service)
    if tie is None and len(allowed) == 1 and is_protected(spec) and state.cluster.locations is not None:
        state.tie(service, *allowed)  # otherwise the scheduler keeps new replicas off the volume
    if len(allowed) < 2:
        return
    if tie is not None:
        had_one_replica = current is not None and replicas_of(current.spec, current) == 1
        if is_path(tie.name) or service.shared_volume or not (had_one_replica and is_protected(spec)):
            return
        state.ties[spec.name] = replace(tie, shared=False)  # the file has never said that its replicas share it
    volume = mounts[0].source
    if grows and len(homes) == 1:
        state.risk(
            [service],
            f"volume {volume} is on {state.names(homes)}, and new replicas may run on other nodes",
            "To share the volume, constrain the service to that node",
        )
    else:
        state.note(service, f"each node has its own volume {volume}. To share it, constrain the replicas to one node")
