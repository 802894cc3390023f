"""The Swarm part of `docker info`, for a node with a membership."""

import msgspec

from api.server.convert.swarm import cluster_info
from api.types.system import RemoteManager, SwarmInfo
from base.hostport import host_of
from ca.rotation import signers_by_digest
from daemon.swarm.node import SwarmMember


def swarm_info(member: SwarmMember, state: str, error: str) -> SwarmInfo:
    """`state` is for `LocalNodeState`."""
    info = SwarmInfo(
        node_id=member.identity.node_id,
        node_addr=host_of(member.state.advertise_addr),
        local_node_state=state,
        error=error,
        remote_managers=[RemoteManager(node_id=node_id, addr=addr) for node_id, addr in member.remote_managers()],
    )
    if member.manager is not None:
        info.control_available = True
        info.nodes, info.managers = member.manager.counts()
        info.warnings = warn_about_manager_count(info.managers) or msgspec.UNSET
        cluster = member.manager.store.view().cluster()
        info.cluster = cluster_info(cluster, signers_by_digest(cluster)) if cluster is not None else None
    return info


def warn_about_manager_count(managers: int) -> list[str]:
    """The warnings of `docker info` about the number of managers."""
    if managers == 2:
        return [
            "WARNING: Running Swarm in a two-manager configuration. If one is lost, the swarm loses its quorum: use "
            "one manager, or three."
        ]
    if managers > 2 and managers % 2 == 0:
        return [
            f"WARNING: Running Swarm with {managers} managers, which tolerate no more failures than {managers - 1}."
        ]
    return []
