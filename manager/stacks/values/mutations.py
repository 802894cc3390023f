"""The leader's operations on a stack's values. Each needs the stack's lock, and can be repeated."""

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec.structs import replace

from api.errors import Conflict, Forbidden, NotFound
from api.types.stacks import StackLock
from api.types.values import ALL_NAMES, StackValues
from manager import operations as ops
from manager.stacks import history, locks
from manager.stacks.values import files, uses, versions
from manager.store.store import Batch, Store
from manager.store.transitions import Component


def handlers(store: Store) -> ops.Handlers:
    async def run(change: Callable[[Any, Batch], None], operation: ops.Operation) -> None:
        await store.update(Component.CONTROL_API, partial(change, operation))

    return {ops.WriteValues: partial(run, _write_values), ops.ClearValues: partial(run, _clear_values)}


def _write_values(operation: ops.WriteValues, batch: Batch) -> None:
    lock = locks.renew_lock(batch.view, operation.stack, operation.token, batch.now)
    stored = batch.view.get(StackValues, operation.stack)
    if stored is None and operation.layout is None:
        raise NotFound(f"the stack {operation.stack} stores no values: run shoal env import first")
    record = stored or StackValues(id=operation.stack)
    if operation.layout is not None:
        record = versions.with_layout(record, operation.layout, operation.certificate)
    if operation.uses is not None:
        record = _with_imported_uses(record, operation, batch)
    if operation.move is not None:
        revisions = history.revisions_of_stack(batch.view, operation.stack)
        record = files.with_moved_file(
            record, operation.move, revisions, token=operation.token, certificate=operation.certificate
        )
    record = _with_written_values(record, operation, lock, batch.now)
    record = files.without_env_files(record, operation.removed_files)
    versions.check_size(record)
    if record != stored:
        batch.put(record)


def _with_imported_uses(record: StackValues, operation: ops.WriteValues, batch: Batch) -> StackValues:
    """Only for services without any. An import may come from any checkout, whereas a deployment's uses are those of
    the specs that run."""
    assert operation.uses is not None
    revisions = history.revisions_of_stack(batch.view, operation.stack)
    if not record.meta.version and revisions:  # their uses are from before `shoal env clear`
        record = replace(record, uses_until=revisions[-1].number)
    known = {name for name, found in record.uses.items() if ALL_NAMES not in found.deferred}
    imported = {name: found for name, found in operation.uses.items() if name not in known}
    return replace(record, uses=uses.merge(record.uses, imported, operation.certificate))


def _with_written_values(record: StackValues, operation: ops.WriteValues, lock: StackLock, now: int) -> StackValues:
    env_files = {*record.env_files, *operation.env_files, *(value.file for value in operation.values if value.name)}
    values = []
    for value in operation.values:
        # An administrator who only restores an earlier version does not confirm it, and so sends its author.
        certificate = operation.certificate or value.certificate
        values.append(replace(value, user=lock.holder, certificate=certificate, time=now, revision=lock.revision))
    record = versions.with_values(replace(record, env_files=sorted(env_files)), values)
    for value in record.values:
        if not value.name and value.file in env_files:
            raise Conflict(f"nothing was stored: {value.file} would be both an env file and a secret file")
    return record


def _clear_values(operation: ops.ClearValues, batch: Batch) -> None:
    locks.renew_lock(batch.view, operation.stack, operation.token, batch.now)
    record = batch.view.get(StackValues, operation.stack)
    if record is None:
        return
    # With a new import, it could replace what it may not change: the Compose files, and who has unset a variable.
    if operation.certificate and not record.layout.certificate and history.services_of(batch.view, operation.stack):
        raise Forbidden(f"access denied: an administrator has imported the values of {record.id}, and must clear them")
    batch.delete(record)
