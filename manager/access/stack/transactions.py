"""Runs an operation for a stack's certificate on the leader, and checks what its transaction is about to write."""

from collections.abc import Collection

import msgspec

from api.rules.access.grants import Need
from api.types.objects import Service, SwarmNetwork
from api.types.secret import Config, Secret
from api.types.stacks import StackLock, StackRevision
from api.types.values import StackValues
from api.types.volumelocations import DataLocation
from base import decoding
from manager import operations as ops
from manager.access.stack import sizes, specs
from manager.access.stack.fields import needs_of
from manager.access.stack.ownership import ImageUse, Ownership, stack_of
from manager.controlapi import networks, secrets
from manager.controlapi.lookup import find_service
from manager.spec import protection
from manager.store.store import Batch, Store, check_transactions
from manager.store.tables import TABLES
from manager.updates import canary


def with_scoped(store: Store, handlers: ops.Handlers) -> ops.Handlers:
    """`handlers`, and the one that runs them for such a client."""

    async def run(scoped: ops.Scoped) -> bytes:
        operation = decoding.from_msgpack(scoped.arguments, ops.BY_NAME[scoped.method])
        if isinstance(operation, ops.WriteValues | ops.ClearValues | ops.BeginRevision):
            # Other clients must know which values they cannot trust.
            operation = msgspec.structs.replace(operation, certificate=scoped.client)
        if isinstance(operation, ops.BackUpVolumes):
            operation = msgspec.structs.replace(operation, by_certificate=True)
        images = {ImageUse(*image) for image in scoped.images}

        def check(batch: Batch) -> None:
            owner = Ownership.of_client(batch.view, scoped.client)
            check_request(owner, operation, images)
            _check_writes(owner, batch, images)

        # Also beforehand, because a handler's own errors tell about other stacks, as when it compares secret data.
        owner = Ownership.of_client(store.view(), scoped.client)
        check_request(owner, operation, images)
        if isinstance(operation, ops.BeginRevision) and not _may_restore(owner, operation):
            operation = msgspec.structs.replace(operation, verdict=None)
        with check_transactions(check):
            return msgspec.msgpack.encode(await handlers[type(operation)](operation))

    return {**handlers, ops.Scoped: run}


def check_request(owner: Ownership, operation: ops.Operation, images: Collection[ImageUse]) -> None:
    """Raises Forbidden, NotFound."""
    view = owner.view
    match operation:
        case ops.CreateService():
            specs.check_service(owner, operation.spec, None, images)
        case ops.UpdateService(roll_back=False):
            specs.check_service(owner, operation.spec, find_service(view, operation.ref), images)
        case ops.UpdateService():
            owner.require_stack(stack_of(find_service(view, operation.ref).spec.labels))
        case ops.RemoveService():
            service = find_service(view, operation.ref)
            owner.require_stack(stack_of(service.spec.labels))
            # Otherwise the client could replace its configs and mounts, and wait for an administrator to bring it back.
            needs = specs.needs_of_tasks(owner, specs.specs_of_tasks(owner, service))
            owner.scope.require(f"the removal of service {service.spec.name}", needs)
        case ops.PromoteService() | ops.SetStopped():
            spec = find_service(view, operation.ref).spec
            owner.require_stack(stack_of(spec.labels))
            owner.scope.require(f"service {spec.name}", needs_of(owner, spec))
        case ops.BackUpVolumes(new_repository=False):
            service = find_service(view, operation.ref)
            owner.require_stack(stack_of(service.spec.labels))
            # It freezes all containers that use the service's data, and runs the service's backup command.
            needs = specs.needs_of_tasks(owner, specs.specs_of_tasks(owner, service))
            owner.scope.require(f"a backup of service {service.spec.name}", needs)
        case ops.CreateNetwork():
            specs.check_object(owner, "network", operation.spec)
        case ops.RemoveNetwork():
            owner.require_stack(stack_of(networks.find_network(view, operation.ref).spec.labels))
        case ops.CreateDependency():
            specs.check_new_dependency(owner, operation.kind, operation.spec)
            # The grant is for the settings that an administrator has stored, because the leader acts on them.
            if any(grant.lower().endswith(f"=dns:{operation.spec.name.lower()}") for grant in owner.scope.grants):
                raise owner.scope.refusal(f"new settings of a DNS provider in {operation.spec.name}")
        case ops.UpdateDependency() | ops.RemoveDependency():
            owner.require_stack(stack_of(secrets.find(view, operation.kind, operation.ref).spec.labels))
        case ops.LockStack() | ops.UnlockStack() | ops.FinishRevision() | ops.ClearHistory():
            owner.require_stack(operation.stack)
        case ops.WriteValues() | ops.ClearValues():
            owner.require_stack(operation.stack)
        case ops.RecordLocations():
            owner.require_stack(operation.request.stack)
        case ops.BeginRevision():
            _check_revision(owner, operation, images)
        case _:
            raise owner.scope.refusal(f"the operation {type(operation).__name__}")


def _check_revision(owner: Ownership, operation: ops.BeginRevision, images: Collection[ImageUse]) -> None:
    """An administrator's rollback may apply its specs."""
    owner.require_stack(operation.stack)
    specs.check_names(owner, operation.removed)
    for spec in operation.services:
        present = owner.view.service_named(spec.name)
        specs.check_service(owner, spec, present, images)
    if operation.data is not None:
        specs.check_data_request(owner, operation.stack, operation.data)


def _may_restore(owner: Ownership, operation: ops.BeginRevision) -> bool:
    """Whether the client could deploy each spec to which the leader may return for it. The leader has all rights."""
    names = {*(spec.name for spec in operation.services), *operation.removed}
    services = filter(None, map(owner.view.service_named, sorted(names)))
    earlier = [spec for service in services for spec in canary.specs_in_use(service)]
    earlier += owner.list_restorable(operation.stack)  # the new revision may continue the last one
    return owner.scope.allows(needs_of(owner, earlier))


def _check_writes(owner: Ownership, batch: Batch, images: Collection[ImageUse]) -> None:
    """The objects in their final form, whatever the handler has derived from the request."""
    for action, after in batch.decoded:
        kind = TABLES[action.table].kind
        before = batch.view.get(kind, action.id)
        if after is None and kind in (StackLock, StackRevision, DataLocation):
            continue  # each deployment also removes the expired rows of other stacks
        for row in filter(None, (before, after)):
            owner.require_stack(_stack_of_row(row))
        if isinstance(after, StackRevision) and after.pending is not None and before is None:
            # In case a service has changed since `_may_restore`.
            owner.scope.require(f"the earlier services of {after.stack}", needs_of(owner, after.pending.restorable))
        if isinstance(after, Service):
            specs.check_service(owner, after.spec, before, images)
            if before is not None:
                owner.scope.require(
                    f"the earlier version of service {after.spec.name}", _needs_of_previous(owner, before, after)
                )
            if before is not None and after.spec.labels != before.spec.labels:
                earlier = protection.earlier_labels(after, batch.view.tasks_of_service(after.id))
                owner.scope.require(f"service {after.spec.name}", sizes.needs_of_routes([after.spec.labels, *earlier]))
        elif isinstance(after, SwarmNetwork | Secret | Config):
            specs.check_object(owner, action.table.removesuffix("s"), after.spec)


def _needs_of_previous(owner: Ownership, before: Service, after: Service) -> list[Need]:
    """Nobody checks an automatic rollback when it happens."""
    previous = after.previous_spec
    if previous is None:
        return []
    # Without its status, a paused update or rollback begins again as an update.
    is_resumed = before.update_status is not None and after.update_status is None
    enables_rollback = _rolls_back(after) and (is_resumed or not _rolls_back(before)) and previous != before.spec
    if specs.is_unchanged(owner, before.spec, after.spec) and not enables_rollback:
        return []
    # During a rollback, the client's tasks get the earlier host names and ports too.
    return list(needs_of(owner, previous)) if _rolls_back(after) else specs.needs_of_tasks(owner, [previous])


def _rolls_back(service: Service) -> bool:
    config = service.spec.update_config
    return canary.promoted_spec(service) is not None or (config is not None and config.failure_action == "rollback")


def _stack_of_row(row: object) -> str:
    if isinstance(row, Service | SwarmNetwork | Secret | Config):
        return stack_of(row.spec.labels)
    if isinstance(row, StackRevision | DataLocation):
        return row.stack
    return row.id if isinstance(row, StackLock | StackValues) else ""
