"""The one function that decides what a deployment may do to data. Pure.

It runs for the plan, with what the nodes have, and again in the transaction that begins the deployment.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from api.errors import Conflict
from api.types.dataplan import DataPlan, DataRequest, RefusalCode
from api.types.datarecords import DataRecord
from api.types.objects import Node, NodeState
from api.types.stacks import Result, StackRevision
from api.types.swarm import ServiceSpec
from api.types.volumesets import VolumeSet
from api.types.volumeviews import SwarmVolume
from manager.data.places import is_path, of_slot, replicas_of
from manager.data.plan import changes, sharing
from manager.data.plan.placement import Placer
from manager.data.plan.state import Plan, Planned, Survey
from manager.store.view import View


class Admission(NamedTuple):
    plan: DataPlan
    records: dict[str, DataRecord]
    """By service: what to store if the deployment goes on."""
    declared: dict[str, int]
    """As `StackRevision.declared`."""


def admit(
    view: View, survey: Survey, stack: str, request: DataRequest, this_node: str = "", *, has_file: bool = True
) -> Admission:
    """Raises InvalidArgument for a wrong constraint.

    Args:
        this_node: the manager that has the project's directory.
        has_file: False for a client before 0.5.0, which sends only the specs that it changes.
    """
    plan = Plan(view, survey, stack, request)
    specs, counts = _declared(view, stack, request)
    nodes = Placer(plan, this_node).assign_nodes()
    changes.check(plan)
    sharing.check(plan, specs if has_file else None, nodes)
    stored = {}
    for service in plan.services:
        # Such a client sends the present count, which may be from scaling, if its file has none.
        is_known = has_file or service.before is None or service.replicas != replicas_of(service.before.spec)
        record = _declared_record(service, counts.get(service.name) if is_known else None)
        if record.mounts or record.accepted:
            stored[service.name] = record
    for name, earlier in plan.result.replaces.items():
        plan.result.lines.append(f"{name} continues with the data of {earlier}")
    return Admission(plan.result, stored, counts if has_file else {})


def _declared(view: View, stack: str, request: DataRequest) -> tuple[dict[str, ServiceSpec], dict[str, int]]:
    """The services of the file, and their counts there. A rollback has the file of its revision."""
    if not request.is_rollback:
        specs = {spec.name: spec for spec in (*(service.spec for service in request.services), *request.unselected)}
        return specs, {name: replicas_of(spec) for name, spec in specs.items()}
    # A revision also lists services that its file did not have, and counts that a user has set.
    deployments = [
        revision
        for revision in view.all(StackRevision)
        if revision.stack == stack and revision.result not in (Result.FOUND, Result.RUNNING)
        if request.is_restore or revision.number <= request.rollback_to
    ]
    if not deployments:
        return {}, {}
    revision = max(deployments, key=lambda revision: revision.number)
    counts = revision.declared or {spec.name: replicas_of(spec) for spec in revision.services}
    return {spec.name: spec for spec in revision.services if spec.name in counts}, counts


def _declared_record(service: Planned, replicas: int | None) -> DataRecord:
    record = replace(service.record, is_from_file=True)
    if replicas is not None:
        record = replace(record, replicas=replicas)
    is_unchanged = all(mount in record.mounts for mount in record.accepted or ()) and all(
        mount in (record.accepted or ()) or mount.left for mount in record.mounts
    )
    return replace(record, accepted=None) if is_unchanged else record


def begin(view: View, stack: str, request: DataRequest, *, has_file: bool) -> Admission:
    """Raises Conflict if a service would return to a volume that it has left.

    A transaction cannot ask the nodes, so only that rule, which the store alone decides, is enforced again. It is also
    the one that clients before 0.5.0 do not check.
    """
    copies = [
        SwarmVolume(name=name, node_id=volume_set.node_id, node="")
        for volume_set in view.all(VolumeSet)
        for name in volume_set.identities
    ]
    left = {
        of_slot(place, 1)
        for record in Plan(view, Survey(), stack, request).records.values()
        for mount in record.mounts
        for place in mount.left
    }
    copies += [SwarmVolume(name=name, node_id="", node="") for name in sorted(left) if not is_path(name)]
    down = [node.id for node in view.all(Node) if node.status.state is not NodeState.READY]
    admission = admit(view, Survey(copies, down), stack, request, has_file=has_file)
    refusals = admission.plan.refusals
    if not has_file and (successors := _successors(view, stack, request)):
        # Such a client does not say which services its file lacks. A file with a service's earlier name is older.
        older = replace(request, leaving=sorted({*request.leaving, *successors}))
        refusals = refusals + admit(view, Survey(copies, down), stack, older, has_file=False).plan.refusals
    for refusal in refusals:
        if refusal.code is RefusalCode.LEFT_DATA:
            way = f"pass --allow-empty-volumes={refusal.place}"
            if not has_file:  # such a client does not send its flag
                way += (
                    " to a client of release 0.5.0, or mount it with docker service update, and run shoal volume adopt"
                )
            raise Conflict(f"nothing was deployed: {refusal.text}. To use that volume, {way}")
    return admission


def _successors(view: View, stack: str, request: DataRequest) -> set[str]:
    """The services outside the request that have replaced one which it creates again, in any number of renames."""
    sent = {service.spec.name for service in request.services}
    names = {name for name in sent if view.service_named(name) is None}
    revisions = [revision for revision in view.all(StackRevision) if revision.stack == stack]
    for revision in sorted(revisions, key=lambda revision: revision.number):
        names |= {new for new, old in revision.replaces.items() if old in names}
    return {name for name in names - sent if view.service_named(name) is not None}
