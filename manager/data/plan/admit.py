"""The one function that decides what a deployment, a rollback or `shoal scale` may do to data. Pure.

It asks one question: does this give a path other data than it has, or give data another writer? If so, the command
needs the user's word, unless the data that it leaves is known to be empty. So a plan without refusals ensures that:

1. Each service runs on the node that has its data (`placement`).
2. Each path keeps its recorded volume or directory (`changes`, `paths`).
3. No further replica gets an empty volume, or writes to data without a label that allows it (`replicas`).
4. No other service writes to the data, unless a file or a label declares that (`sharing`).

It never gives consent on the user's behalf, and the record owns the data at any count, also at 0. It runs for the plan,
with what the nodes have, and again in the transaction that begins a deployment.
"""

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
from manager.data import records
from manager.data.locations import location_of
from manager.data.places import is_path, name_for_slot, replicas_of
from manager.data.plan import changes, copies, members, replicas, sharing, unprotected
from manager.data.plan.placement.placer import assign_nodes
from manager.data.plan.state import Plan, Planned, Survey
from manager.labels.definitions import stays_with_data
from manager.store.view import View


class Admission(NamedTuple):
    plan: DataPlan
    records: dict[str, DataRecord]
    """By service: what to store if the deployment goes on."""
    declared: dict[str, int]
    """As `StackRevision.declared`."""


def admit(view: View, survey: Survey, stack: str, request: DataRequest, this_node: str = "") -> Admission:
    """`this_node`: the manager that has the project's directory. Raises InvalidArgument for a wrong constraint."""
    plan = Plan(view, survey, stack, request)
    if request.counts:
        _check_scaling(plan)
        return Admission(plan.result, {}, {})
    specs, counts = _declared_services(view, stack, request)
    for service in plan.services:  # the rules ask what is data
        service.record = unprotected.with_project_paths(plan, service, service.record)
    nodes = assign_nodes(plan, this_node)
    changes.check(plan)
    sharing.check(plan, specs, nodes)
    unprotected.check(plan)
    stored = {}
    for service in plan.services:
        record = _declared_record(service, counts.get(service.name))
        record = unprotected.with_project_paths(plan, service, record)  # it may have got another service's record
        record = _with_given_up_paths(plan, service, record)
        if record.mounts or record.accepted:
            stored[service.name] = record
    for name, earlier in plan.result.replaces.items():
        plan.result.lines.append(f"{name} continues with the data of {earlier}")
    return Admission(plan.result, stored, counts)


def _check_scaling(plan: Plan) -> None:
    """Only the counts change, so each service keeps its mounts and its location."""
    nodes = {}
    for service in plan.services:
        stored = location_of(plan.view, service.spec.labels)
        replicas.check(plan, service, copies.as_location(stored) if stored is not None else None)
        members.check_scaling(plan, service)
        homes = set(service.homes) if stays_with_data(service.spec.labels) else set()
        nodes[service.name] = homes or copies.find_allowed_nodes(plan, [service])
    sharing.check(plan, {}, nodes)


def _declared_services(view: View, stack: str, request: DataRequest) -> tuple[dict[str, ServiceSpec], dict[str, int]]:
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


def _declared_record(service: Planned, count: int | None) -> DataRecord:
    record = replace(service.record, is_from_file=True)
    if count:  # a file that only stops the service says nothing about its replicas
        record = replace(record, replicas=count)
    accepted = {mount.target: mount for mount in record.accepted or ()}
    lasting = {mount.target for mount in records.select_lasting_mounts(record)}
    remaining = {mount.target: mount for mount in record.mounts if mount.target not in lasting}
    return replace(record, accepted=None) if remaining == accepted else record


def _with_given_up_paths(plan: Plan, service: Planned, record: DataRecord) -> DataRecord:
    """A node starts no task without a path that has had files, until the user names it."""
    paths = [mount.place for mount in service.mounts if is_path(mount.place)]
    counts = {path: record.given_up.get(path, 0) + int(plan.is_named([path])) for path in paths}
    return replace(record, given_up={path: count for path, count in counts.items() if count})


def begin(view: View, stack: str, request: DataRequest) -> Admission:
    """Raises Conflict if a service would return to a volume that it has left.

    A transaction cannot ask the nodes, so only that rule, which the store alone decides, is enforced again.
    """
    request = replace(request, counts={})  # scaling begins no revision
    admission = admit(view, _survey_of_store(view, stack, request), stack, request)
    for refusal in admission.plan.refusals:
        if refusal.code is RefusalCode.LEFT_DATA:
            flag = f"--return-to-data={refusal.place}"
            raise Conflict(f"nothing was deployed: {refusal.text}. To use that volume, pass {flag}")
    return admission


def _survey_of_store(view: View, stack: str, request: DataRequest) -> Survey:
    volumes = [
        SwarmVolume(name=name, node_id=volume_set.node_id, node="")
        for volume_set in view.all(VolumeSet)
        for name in volume_set.identities
    ]
    left = {
        name_for_slot(place, 1)
        for record in Plan(view, Survey(), stack, request).records.values()
        for mount in record.mounts
        for place in mount.left
    }
    volumes += [SwarmVolume(name=name, node_id="", node="") for name in sorted(left) if not is_path(name)]
    return Survey(volumes, [node.id for node in view.all(Node) if node.status.state is not NodeState.READY])
