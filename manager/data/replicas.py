"""Whether the replicas of one service may write to the same data. `writers.py` has that for two services. Pure."""

from collections.abc import Iterable

from api.rules.labels import httplabels
from api.rules.volumes.datamounts import is_data
from api.types.datarecords import DataRecord
from api.types.labels import BACKUP, DEPLOYED_BY, SCALE, SCHEDULE
from api.types.lease import is_exclusive
from api.types.mountsharing import is_adopted
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL
from manager.data.places import Place, written_places
from manager.labels import disposable
from manager.labels.definitions import is_replicated, stays_with_data
from manager.labels.volumelabels import has_move_policy


def allows_sharing(spec: ServiceSpec) -> bool:
    return spec.labels.get(SHARE_LABEL) == "true"


def list_common_data(spec: ServiceSpec, record: DataRecord) -> list[Place]:
    """Return the data to which all replicas write under one name, unless it may be lost or split."""
    places = [place for place in written_places(spec) if is_data(place.mount, record.ignored_paths)]
    places = [place for place in places if ".Task." not in place.mount.source and not is_adopted(place.mount)]
    # The scheduler keeps replicas off labelled data in any case.
    is_limited = not replicas_may_share(spec, DataRecord(), ())
    return [
        place
        for place in places
        if (place.is_labelled and is_limited) or not disposable.covers_path(spec.labels, place.target)
    ]


def shares_one_copy(spec: ServiceSpec, record: DataRecord) -> bool:
    """Return whether new replicas run on the node of the others, as under Compose."""
    if DEPLOYED_BY not in spec.labels or spec.mode.replicated is None or SCHEDULE in spec.labels:
        return False
    return allows_sharing(spec) and stays_with_data(spec.labels) and bool(list_common_data(spec, record))


def replicas_may_share(spec: ServiceSpec, record: DataRecord, nodes: Iterable[str]) -> bool:
    """Return whether the scheduler may start a further replica on the data of another one. The plan is stricter.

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
