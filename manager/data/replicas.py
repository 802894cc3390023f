"""Whether the replicas of one service may write to the same data. `writers.py` has that for two services. Pure."""

from collections.abc import Iterable

from api.rules.labels import httplabels
from api.types.datarecords import DataRecord
from api.types.labels import BACKUP, SCALE
from api.types.lease import is_exclusive
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL
from manager.labels.definitions import is_replicated
from manager.labels.volumelabels import has_move_policy


def allows_sharing(spec: ServiceSpec) -> bool:
    return spec.labels.get(SHARE_LABEL) == "true"


def replicas_may_share(spec: ServiceSpec, record: DataRecord, nodes: Iterable[str]) -> bool:
    """Return whether a further replica may start on the data of another one. The plan and the scheduler both ask here.

    Args:
        nodes: the node of each replica so far. Replicas that already share a node may go on doing so.
    """
    if is_replicated(spec.labels):
        return False
    if allows_sharing(spec) or record.replicas_share or has_shared_node(nodes):
        return True
    if has_move_policy(spec.labels) or is_exclusive(spec.labels):
        return False
    # Without a label they share as in Docker. A web application's uploads are backed up as well as databases.
    return BACKUP not in spec.labels or httplabels.HOST in spec.labels


def has_shared_node(nodes: Iterable[str]) -> bool:
    """Return whether two replicas have the same node. It is empty for a replica that has not started."""
    known = [node_id for node_id in nodes if node_id]
    return len(set(known)) < len(known)


def has_declared_replicas(spec: ServiceSpec, record: DataRecord) -> bool:
    """Return whether the user has said that the program runs in several replicas, so that those are no fault."""
    return record.replicas > 1 or allows_sharing(spec) or SCALE in spec.labels or is_replicated(spec.labels)
