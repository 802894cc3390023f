"""The leader's operations on locks and revisions. A client may repeat each one after a lost response."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from api.errors import Conflict
from api.types.dataplan import DataRequest
from api.types.datarecords import DataRecord
from api.types.levels import CLIENT_TOO_OLD
from api.types.objects import Service
from api.types.stacks import ONE_OFF_LABEL, Result, StackLock, StackRevision
from api.types.values import StackValues
from manager import isolation
from manager import operations as ops
from manager.controlapi import validate
from manager.cron import runs
from manager.data import records
from manager.data.plan import admit
from manager.spec import updatestatus
from manager.spec.versionkey import initial_key
from manager.stacks import commits, history, locks, sources, takeover
from manager.stacks.values import revisions as value_revisions
from manager.stacks.values import uses as value_uses
from manager.store.store import Batch, Store
from manager.store.tables import encode
from manager.store.transitions import Component
from manager.updates import canary

REMOVALS_MAX: Final = 200
"""In one transaction. The next deployments remove the rest."""


def handlers(store: Store) -> ops.Handlers:
    async def run(change: Callable[[Any, Batch], object], operation: ops.Operation) -> object:
        return await store.update(Component.CONTROL_API, partial(change, operation))

    return {
        ops.LockStack: partial(run, _lock_stack),
        ops.UnlockStack: partial(run, _unlock_stack),
        ops.BeginRevision: partial(run, _begin_revision),
        ops.FinishRevision: partial(run, _finish_revision),
        ops.ClearHistory: partial(run, _clear_history),
        ops.CreateVersionKey: partial(run, _create_version_key),
    }


def _create_version_key(operation: ops.CreateVersionKey, batch: Batch) -> bytes:
    cluster = batch.view.cluster()
    assert cluster is not None
    if not cluster.version_key:
        cluster = replace(cluster, version_key=initial_key(cluster))
        batch.put(cluster)
    return cluster.version_key


def _lock_stack(operation: ops.LockStack, batch: Batch) -> None:
    if operation.renew:
        batch.put(locks.renew_lock(batch.view, operation.stack, operation.token, batch.now))
        return
    batch.put(locks.acquire_lock(batch.view, operation.stack, operation.token, operation.holder, batch.now))
    for lock in locks.find_abandoned(batch.view, batch.now)[:REMOVALS_MAX]:
        if lock.id != operation.stack:
            batch.delete(lock)


def _unlock_stack(operation: ops.UnlockStack, batch: Batch) -> None:
    lock = batch.view.get(StackLock, operation.stack)
    if lock is None or lock.token != operation.token:
        return
    batch.delete(lock)
    for revision in history.revisions_of_stack(batch.view, operation.stack)[-1:]:
        if revision.is_unreleased and revision.number == lock.revision and not lock.is_leaders:
            batch.put(replace(revision, is_unreleased=False))


def _begin_revision(operation: ops.BeginRevision, batch: Batch) -> int:
    stack, now = operation.stack, batch.now
    lock = locks.renew_lock(batch.view, stack, operation.token, now)
    if lock.revision:
        return lock.revision  # a repeated request
    values = batch.view.get(StackValues, stack)
    data = _require_current_client(values, operation)
    _require_known_stops(operation, batch)
    _validate_revision(operation, batch)
    revisions, present = history.revisions_of_stack(batch.view, stack), history.present_specs(batch.view, stack)
    number = revisions[-1].number + 1 if revisions else 1
    added = []
    if history.is_unrecorded(present, revisions):
        new_revision = history.with_services(history.new_revision(stack, number, now, Result.FOUND), present)
        new_revision = replace(new_revision, other_commits=commits.of_found(new_revision, revisions))
        if values is not None:
            new_revision = replace(new_revision, uses=value_uses.of_present(values, revisions, present))
        added.append(replace(new_revision, unpromoted=history.waiting_canaries(batch.view, stack)))
        number += 1
    planned = {spec.name: spec for spec in (*present, *operation.services) if spec.name not in operation.removed}
    revision = history.with_services(history.new_revision(stack, number, now, Result.RUNNING), list(planned.values()))
    admission = admit.begin(batch.view, stack, data)
    revision = replace(revision, declared=admission.declared, replaces=admission.plan.replaces)
    touched = {*(spec.name for spec in operation.services), *operation.removed}
    revision = replace(revision, planned=sorted(touched & {*planned, *(spec.name for spec in present)}))
    revision = replace(revision, worked=operation.worked, origin=operation.origin)
    revision = replace(revision, statuses=operation.statuses, http_ports=operation.http_ports)
    revision = replace(revision, builds=sources.list_builds(revision, revisions, operation))
    revision = replace(revision, other_commits=commits.of_new(revision, revisions, present, operation))
    if values is not None:
        revision = replace(revision, uses=value_revisions.uses_of_new(values, revisions, present, operation))
    revision = replace(revision, user=lock.holder, commit=operation.commit, rollback_to=operation.rollback_to)
    revision = replace(
        revision, is_unreleased=True, removed_stopped=sorted({*operation.stopped} & {*operation.removed})
    )
    accepting = [name for name, record in admission.records.items() if record.accepted is not None]
    added.append(takeover.with_pending_verdict(batch.view, revision, operation, accepting, now))
    # After this deployment, the services no longer show which earlier canaries were promoted. A revision that does not
    # fit into the transaction stays marked, so a rollback goes back too far rather than to a version that nobody chose.
    room = 2 * history.REVISION_BYTES_MAX - sum(len(encode(written)) for written in added)
    unpromoted = history.unpromoted_by_revision(batch.view, stack)
    for earlier in reversed(revisions):
        failed = history.list_failed_canaries(batch.view, earlier, is_last=earlier is revisions[-1])
        updated = replace(earlier, unpromoted=unpromoted[earlier.number], failed_canaries=failed)
        if updated != earlier and (size := len(encode(earlier))) <= room:
            added.append(updated)
            room -= size
    lock = replace(lock, allows_closed_ports=operation.allow_closed_ports, ignores_majority=operation.ignore_majority)
    may_complete = None if operation.may_complete is None else sorted(planned.keys() & operation.may_complete)
    lock = replace(lock, may_complete=may_complete)
    new_records = _store_records(batch, admission, _find_undone_failures(operation, batch))
    batch.put(replace(lock, revision=number, records=new_records, accepting=accepting))
    _store_and_prune_revisions(batch, added)
    _begin_trials(operation, data, batch)
    return number


def _begin_trials(operation: ops.BeginRevision, data: DataRequest, batch: Batch) -> None:
    """In a rehearsal, only a file is the user's choice of settings for this copy. A rollback has those of the site."""
    restore = batch.view.site_restore()
    if restore is None or not operation.origin.files or operation.rollback_to or operation.origin.changed_values:
        return
    # An unchanged job is selected, but not updated.
    selected = filter(None, (batch.view.service_named(service.spec.name) for service in data.services))
    specs = [*(service.spec for service in selected if _has_only_runs(service)), *operation.services]
    if (begun := isolation.begin_trials(batch.view, restore, specs)) != restore:
        batch.put(begun)


def _end_trials(revision: StackRevision, batch: Batch) -> None:
    """Those of a client that has not waited go on, because the swarm may still roll its update back."""
    restore = batch.view.site_restore()
    if restore is None or (revision.result is Result.SUBMITTED and revision.failure is None):
        return
    present = history.services_of(batch.view, revision.stack)
    services = [service for service in present if service.spec.name in revision.planned or _has_only_runs(service)]
    if (ended := isolation.end_trials(restore, services, has_succeeded=revision.result is Result.SUCCEEDED)) != restore:
        batch.put(ended)


def _has_only_runs(service: Service) -> bool:
    return service.spec.mode.is_job or runs.has_runs(service)


def _require_current_client(values: StackValues | None, operation: ops.BeginRevision) -> DataRequest:
    """Clients up to 0.9.0 do not name their release, but an outdated one shows by what it leaves out. It would skip
    the checks of data, or replace stored values with local ones.

    Raises Conflict, because after an InvalidArgument such a client would deploy without a revision."""
    ignores_values = values is not None and not operation.origin.has_stored_values
    if operation.data is None or ignores_values or any(found.unstored is None for found in operation.uses.values()):
        raise Conflict(f"nothing was deployed: {CLIENT_TOO_OLD}")
    return operation.data


def _require_known_stops(operation: ops.BeginRevision, batch: Batch) -> None:
    """A client that knows of no stop would take a stopped service for deployed, and start others on its data."""
    specs = (service.spec for service in history.services_of(batch.view, operation.stack) if service.stopped_at)
    if unknown := sorted({spec.name for spec in specs if ONE_OFF_LABEL not in spec.labels} - {*operation.stopped}):
        raise Conflict(
            f"nothing was deployed: {unknown[0]} is stopped, and this client's plan does not allow for that. Upgrade "
            f"shoal, or run shoal start {operation.stack} first"
        )


def _validate_revision(operation: ops.BeginRevision, batch: Batch) -> None:
    """Raises InvalidArgument. An invalid spec in the history would stop a restore of the whole site."""
    for spec in operation.services:
        present = batch.view.service_named(spec.name)
        validate.service_spec(spec, present.spec if present is not None else None)


def _find_undone_failures(operation: ops.BeginRevision, batch: Batch) -> list[Service]:
    """The services whose failed update was rolled back, and that the user now wants just as they run. No update will
    end the report of that failure, because nothing changes."""
    services = history.services_of(batch.view, operation.stack)
    if not operation.rollback_to:  # a deployment says nothing about the services that it has not selected
        selected = {service.spec.name for service in operation.data.services} if operation.data is not None else set()
        services = [service for service in services if service.spec.name in selected]
    touched = {*(spec.name for spec in operation.services), *operation.removed}
    return [
        service
        for service in services
        if (status := service.update_status) is not None
        and status.state == updatestatus.ROLLED_BACK
        and status.failure
        and service.spec.name not in touched
    ]


def _store_records(batch: Batch, admission: admit.Admission, undone: list[Service]) -> dict[str, DataRecord]:
    """Returns those of the services that do not exist yet. Also removes the failure from the `undone` services, because
    a transaction writes a service only once."""
    new = {}
    changed = {service.id: _without_failure(service) for service in undone}
    for name, record in admission.records.items():
        service = batch.view.service_named(name)
        if service is None:
            new[name] = record
        elif service.data != record:
            changed[service.id] = replace(changed.get(service.id, service), data=record)
    for service in changed.values():
        batch.put_state(service)
    return new


def _without_failure(service: Service) -> Service:
    assert service.update_status is not None
    return replace(service, update_status=replace(service.update_status, failure=""))


def _finish_revision(operation: ops.FinishRevision, batch: Batch) -> int:
    """A good revision gets the specs as the swarm has stored them. A failed one keeps those that were planned."""
    lock = locks.renew_lock(batch.view, operation.stack, operation.token, batch.now)
    if not lock.revision:
        raise Conflict(f"this deployment of {operation.stack} has begun no revision")
    revisions = history.revisions_of_stack(batch.view, operation.stack)
    if not revisions or revisions[-1].number != lock.revision:
        return 0  # a repeated request, after the first one has deleted the revision below
    *earlier, revision = revisions
    revision = replace(revision, addresses=operation.addresses, failure=operation.failure)
    if operation.result in (Result.RUNNING, Result.INTERRUPTED):
        batch.put(_without_result(revision, operation, lock))
        return revision.number
    revision = replace(
        revision, result=operation.result, pending=None, judged_by_leader=lock.is_leaders, is_unreleased=False
    )
    broken = {} if operation.result.is_good else operation.addresses
    revision = replace(revision, worked={name: owner for name, owner in revision.worked.items() if name in broken})
    revision = replace(revision, statuses={name: code for name, code in revision.statuses.items() if name in broken})
    for service in history.services_of(batch.view, operation.stack):
        # At once, because the next deployment may begin before the volumes' loop looks.
        has_run = operation.result is Result.SUCCEEDED and service.spec.name in lock.accepting
        if (settled := records.settle_after_update(batch.view, service, has_run=has_run)) != service:
            batch.put_state(settled)
    if operation.result is Result.SUBMITTED and operation.failure is None:
        # An update can fail before a client that does not wait has reported. The swarm then has the earlier spec again,
        # which must not be recorded as that of this commit.
        services = history.services_of(batch.view, operation.stack)
        if any(updatestatus.has_turned_back(service, revision.time) for service in services):
            revision = replace(revision, result=Result.FAILED)
    _end_trials(revision, batch)
    if revision.result.is_good:
        revision = history.with_services(revision, history.present_specs(batch.view, operation.stack))
        unpromoted = history.waiting_canaries(batch.view, operation.stack)
        revision = replace(revision, unpromoted=unpromoted, warnings=operation.warnings, variables=operation.variables)
        if earlier and earlier[-1].result.is_good and history.is_same_release(earlier[-1].services, revision.services):
            batch.delete(revision)  # the deployment has changed nothing
            if (updated := _with_facts_of_file(commits.with_commits_of(earlier[-1], revision), revision)) != earlier[
                -1
            ]:
                batch.put(updated)
            values = batch.view.get(StackValues, operation.stack)
            if values is not None and (kept := value_revisions.without_revision(values, revision)) != values:
                batch.put(kept)
            return 0
    _store_and_prune_revisions(batch, [revision])
    return revision.number


def _without_result(revision: StackRevision, operation: ops.FinishRevision, lock: StackLock) -> StackRevision:
    """The revision stays `running`, which without a client's lock means interrupted, also to earlier releases."""
    if operation.result is Result.INTERRUPTED and lock.is_leaders:
        return replace(revision, pending=None, judged_by_leader=True)
    if revision.pending is None or operation.restoration is None:
        return revision
    return replace(revision, pending=takeover.with_restoration(revision.pending, operation.restoration))


def _with_facts_of_file(kept: StackRevision, repeated: StackRevision) -> StackRevision:
    """Returns the kept revision with what a deployment that has changed nothing has learned about the file."""
    is_repaired = kept.failure is not None and repeated.result is Result.SUCCEEDED and not repeated.rollback_to
    if is_repaired or (repeated.failure is not None and kept.result is not Result.FOUND):  # or live but broken
        kept = replace(kept, result=repeated.result, failure=repeated.failure, addresses=repeated.addresses)
    if repeated.http_ports:
        kept = replace(kept, http_ports=repeated.http_ports)
    if repeated.warnings is not None:
        learned = repeated.origin
        origin = replace(kept.origin, files=learned.files, empty_variables=learned.empty_variables)
        kept = replace(
            kept, warnings=repeated.warnings, origin=replace(origin, writable_copies=learned.writable_copies)
        )
    # Release 0.9.0 has recorded no files. Uncommitted changes may have added what no file has.
    if not kept.origin.committed_files and kept.commit and not kept.commit.endswith("+"):
        kept = replace(kept, origin=replace(kept.origin, committed_files=repeated.origin.committed_files))
    if repeated.variables is not None:
        kept = replace(kept, variables=repeated.variables)
    return replace(kept, uses=repeated.uses, builds=repeated.builds)


def _store_and_prune_revisions(batch: Batch, revisions: list[StackRevision]) -> None:
    """Writes revisions of one stack, and removes those of any stack that are no longer kept."""
    stored = batch.view.by_id(StackRevision)
    after = {**stored, **{revision.id: revision for revision in revisions}}
    existing = history.existing_stacks(batch.view) | {lock.id for lock in batch.view.all(StackLock)}
    written = {revision.id for revision in revisions}
    # A certificate for previews can create any number of stacks, which must not displace the history of others.
    groups: dict[frozenset[str], list[StackRevision]] = {}
    for revision in after.values():
        groups.setdefault(batch.view.confining_patterns(revision.stack), []).append(revision)
    expired = [revision for group in groups.values() for revision in history.find_expired(group, existing, batch.now)]
    for revision in expired[:REMOVALS_MAX]:
        if revision.id not in written:
            batch.delete(revision)
    for revision in revisions:
        batch.put(revision)


def _clear_history(operation: ops.ClearHistory, batch: Batch) -> None:
    """Includes the services' previous specs, except those that an unfinished update or a canary may return to."""
    locks.refuse_if_locked(batch.view, operation.stack, batch.now)
    revisions = history.revisions_of_stack(batch.view, operation.stack)
    for revision in revisions:
        batch.delete(revision)
    if (values := batch.view.get(StackValues, operation.stack)) is not None:
        present = history.present_specs(batch.view, operation.stack)
        batch.put(value_revisions.without_history(values, revisions, present))
    if (lock := batch.view.get(StackLock, operation.stack)) is not None:
        batch.delete(lock)
    if not history.services_of(batch.view, operation.stack):  # as after `shoal rm --volumes`
        for row in records.removed_records(batch.view, operation.stack).values():
            batch.delete(row)
    for service in history.services_of(batch.view, operation.stack):
        paused = service.update_status is not None and service.update_status.state in updatestatus.PAUSES
        needed = paused or updatestatus.is_under_way(service) or canary.promoted_spec(service) is not None
        if service.previous_spec is not None and not needed:
            batch.put(replace(service, previous_spec=None))
