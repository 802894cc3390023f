"""Which deployments wait for the leader's verdict, and what the managers record for it. Pure."""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.specs.versiondigest import version_digest
from api.types.stacks import LOCK_S, Result, StackLock, StackRevision
from api.types.swarm import ServiceSpec
from api.types.takeover import PendingVerdict, Restoration
from base.clock import NS
from manager import operations as ops
from manager.controlapi.pendingreasons import list_waiting_tasks
from manager.stacks import history, locks
from manager.startup.serving import is_serving
from manager.store.tables import encode
from manager.store.view import View

HOLDER: Final = "the leader"
TIMEOUT_MAX_S: Final = 24 * 3600
PHASES: Final = 3
"""The rollout, the addresses and the restoration. Each may take the command's time limit."""
SPARE_S: Final = 300
"""For an election, and for the lock to expire."""


def with_pending_verdict(
    view: View, revision: StackRevision, operation: ops.BeginRevision, accepting: list[str], now: int
) -> StackRevision:
    """Returns a new revision with the state before it. A rollback gets none, because to undo it would bring back the
    version that a user has rejected."""
    if operation.verdict is None or operation.rollback_to:
        return revision
    present = {spec.name: spec for spec in history.present_specs(view, revision.stack)}
    tasks = {
        service.spec.name: view.tasks_of_service(service.id) for service in history.services_of(view, revision.stack)
    }
    serving = {name: list(filter(is_serving, service_tasks)) for name, service_tasks in tasks.items()}
    missing = {name: [waiting.slot for waiting in list_waiting_tasks(tasks[name]) if waiting.slot] for name in tasks}
    declared = [service.spec.name for service in operation.data.services] if operation.data is not None else []
    timeout_s = min(max(operation.verdict.timeout_s, 1), TIMEOUT_MAX_S)
    pending = PendingVerdict(
        options=replace(operation.verdict, timeout_s=timeout_s),
        allows_closed_ports=operation.allow_closed_ports,
        ignores_majority=operation.ignore_majority,
        accepting=accepting,
        certificate=operation.certificate,
        since=now,
        selected=sorted(present.keys() & set(declared)),
        changed=revision.planned,
        before=[spec for name, spec in present.items() if name in revision.planned],
        promoted=[spec for spec in history.promoted_specs(view, revision.stack) if spec.name in revision.planned],
        found={name: version_digest(spec) for name, spec in present.items()},
        missing_slots={name: slots for name, slots in missing.items() if slots},
        listening=[name for name in serving if serving[name] and all(task.status.listens for task in serving[name])],
    )
    earlier = history.revisions_of_stack(view, revision.stack)
    if earlier and awaits_verdict(earlier[-1], now):
        pending = _continue_interrupted(pending, earlier[-1])
    with_verdict = replace(revision, pending=pending)
    return with_verdict if len(encode(with_verdict)) <= history.REVISION_BYTES_MAX else revision


def _continue_interrupted(pending: PendingVerdict, interrupted: StackRevision) -> PendingVerdict:
    """A CI job often cancels the one before it. That one's version has no verdict, so nothing returns to it."""
    earlier = interrupted.pending
    assert earlier is not None
    planned = {spec.name: version_digest(spec) for spec in interrupted.services}
    # The others were never sent, or another command has changed them since.
    sent = {name for name in earlier.changed if planned.get(name) == pending.found.get(name)}
    if not sent:
        return pending

    def merge(own: Sequence[ServiceSpec], inherited: Sequence[ServiceSpec]) -> list[ServiceSpec]:
        return [*(spec for spec in own if spec.name not in sent), *(spec for spec in inherited if spec.name in sent)]

    return replace(
        pending,
        since=earlier.since,
        changed=sorted({*pending.changed, *sent}),
        before=merge(pending.before, earlier.before),
        promoted=merge(pending.promoted, earlier.promoted),
        listening=sorted({*pending.listening, *earlier.listening}),
    )


def with_restoration(pending: PendingVerdict, restoration: Restoration) -> PendingVerdict:
    """Keeps only the names of the stack's services, because a client's lists go into the Raft log."""
    known = {*pending.found, *pending.changed}

    def select(names: Iterable[str]) -> list[str]:
        return sorted(known.intersection(names))

    limited = Restoration(
        returning=None if restoration.returning is None else select(restoration.returning),
        left_starting=select(restoration.left_starting),
        serving=select(restoration.serving),
        ready=select(restoration.ready),
    )
    return replace(pending, restoration=limited)


def awaits_verdict(last: StackRevision, now: int) -> bool:
    """For a stack's last revision. Once its client would have ended, the version is what users know as the site."""
    if last.result is not Result.RUNNING or last.pending is None:
        return False
    return now < last.time + (PHASES * last.pending.options.timeout_s + SPARE_S) * NS


def find_abandoned(view: View, now: int) -> list[StackRevision]:
    """Returns the revisions that wait for a verdict, of the stacks that no client has locked."""
    abandoned = []
    for stack in sorted({revision.stack for revision in view.all(StackRevision) if awaits_verdict(revision, now)}):
        last = history.revisions_of_stack(view, stack)[-1]
        if awaits_verdict(last, now) and locks.find_client_lock(view, stack, now) is None:
            abandoned.append(last)
    return abandoned


def lock_for_leader(view: View, revision: StackRevision, token: str, now: int) -> StackLock:
    """Returns the lock with which the leader continues an abandoned revision. It replaces that of an earlier leader."""
    pending, old = revision.pending, view.get(StackLock, revision.stack)
    assert pending is not None
    lock = StackLock(
        id=revision.stack,
        token=token,
        holder=HOLDER,
        since=now,
        expires_at=now + LOCK_S * NS,
        revision=revision.number,
        accepting=pending.accepting,
        allows_closed_ports=pending.allows_closed_ports,
        ignores_majority=pending.ignores_majority,
        is_leaders=True,
    )
    return lock if old is None else replace(lock, meta=old.meta)
