"""Serves `/swarm/stacks` on any manager: checks requests, reads here, and writes at the leader."""

import hmac
import re
from typing import Any, Final

from api.errors import InvalidArgument
from api.rules.labels.references import KEYED, compute_fingerprint
from api.types.access import VersionKey
from api.types.labels import STACK_LABEL
from api.types.secret import TYPES
from api.types.stacks import (
    LockBody,
    LockView,
    Result,
    ResultBody,
    RevisionBody,
    RevisionNumber,
    RevisionView,
    StackHistory,
)
from api.types.swarm import ServiceSpec
from api.types.values import StackValues
from base.clock import rfc3339nano
from manager import operations as ops
from manager.controlapi.control import Leader
from manager.isolation import list_isolated
from manager.stacks import commits, history, locks, outcome, takeover
from manager.store.store import Store

TEXT_MAX: Final = 200
WARNINGS_MAX: Final = 500
DIGEST_MAX: Final = 16
_REPORTED: Final = tuple(result for result in Result if result is not Result.FOUND)


class StackApi:
    """Satisfies `api.server.routers.stacks.StackBackend`."""

    def __init__(self, store: Store, leader: Leader) -> None:
        self._store, self._leader = store, leader

    async def _execute_on_leader(self, stack: str, operation: ops.Operation) -> Any:
        if not re.fullmatch(rf"[A-Za-z0-9][A-Za-z0-9_.-]{{0,{TEXT_MAX}}}", stack):
            raise InvalidArgument(f"invalid stack name {stack[:TEXT_MAX]!r}")
        return await self._leader.execute(operation)

    async def lock(self, stack: str, body: LockBody) -> None:
        if not body.token or not (body.holder or body.renew):
            raise InvalidArgument("a lock needs a Token and a Holder")
        token, holder = _check_text("Token", body.token), _check_text("Holder", body.holder)
        await self._execute_on_leader(stack, ops.LockStack(stack=stack, token=token, holder=holder, renew=body.renew))

    async def unlock(self, stack: str, token: str) -> None:
        await self._execute_on_leader(stack, ops.UnlockStack(stack=stack, token=token))

    async def begin_revision(self, stack: str, body: RevisionBody) -> RevisionNumber:
        operation = ops.BeginRevision(
            stack=stack,
            token=body.token,
            commit=_check_text("Commit", body.commit),
            rollback_to=body.rollback_to,
            services=history.with_services(history.new_revision(stack, 0, 0, Result.RUNNING), body.services).services,
            removed=body.removed,
            data=body.data,
            allow_closed_ports=body.allow_closed_ports,
            worked=outcome.limit_addresses(body.worked),
            statuses=outcome.limit_statuses(body.statuses),
            http_ports=outcome.limit_ports(body.http_ports),
            ignore_majority=body.ignore_majority,
            origin=outcome.limit_origin(body.origin),
            uses=body.uses,
            builds=outcome.limit_builds(body.builds),
            verdict=body.verdict,
            stopped=body.stopped,
            may_complete=body.may_complete,
        )
        number = int(await self._execute_on_leader(stack, operation))
        # A rollback, a detached deployment and a very large one get no takeover.
        await self._leader.read_barrier()
        revisions = history.revisions_of_stack(self._store.view(), stack)
        has_takeover = any(revision.number == number and revision.pending is not None for revision in revisions)
        return RevisionNumber(number=number, has_takeover=has_takeover)

    async def finish(self, stack: str, body: ResultBody) -> int:
        if body.result not in _REPORTED:
            raise InvalidArgument(f"Result: must be one of {', '.join(_REPORTED)}")
        warnings = body.warnings and [digest[:DIGEST_MAX] for digest in body.warnings[:WARNINGS_MAX]]
        operation = ops.FinishRevision(
            stack=stack,
            token=body.token,
            result=Result(body.result),
            warnings=warnings,
            variables=None if body.variables is None else outcome.limit_variables(body.variables),
            addresses=outcome.limit_addresses(body.addresses),
            failure=None if body.failure is None else outcome.limit_failure(body.failure),
            restoration=body.restoration,
        )
        return int(await self._execute_on_leader(stack, operation))

    async def clear(self, stack: str) -> None:
        await self._execute_on_leader(stack, ops.ClearHistory(stack=stack))

    async def version_key(self, stack: str, *, is_admin: bool) -> VersionKey:
        key = await self._swarm_key()
        if not is_admin:  # with the swarm's key, a client could test guesses of every stack's secrets
            key = hmac.digest(key, f"stack {stack}".encode(), "sha512")
        names = {}
        for kind in TYPES:
            for stored in sorted(self._store.view().list_dependencies(kind), key=lambda stored: stored.meta.created_at):
                if KEYED in stored.spec.labels and stored.spec.labels.get(STACK_LABEL) == stack:
                    names[compute_fingerprint(key, kind, stored.spec)] = stored.spec.name
        return VersionKey(key=key, names=names)

    async def _swarm_key(self) -> bytes:
        await self._leader.read_barrier()
        view = self._store.view()
        cluster = view.cluster()
        if cluster is not None and cluster.version_key:
            return cluster.version_key
        return bytes(await self._leader.execute(ops.CreateVersionKey()))

    async def history(self, stack: str, *, specs: bool) -> StackHistory:
        await self._leader.read_barrier()
        view, stack_history = self._store.view(), StackHistory()
        stack_history.has_values = view.get(StackValues, stack) is not None
        isolated = (service.spec for service in list_isolated(view))
        stack_history.isolated = sorted(spec.name for spec in isolated if spec.labels.get(STACK_LABEL) == stack)
        if not stack_history.has_values and not history.services_of(view, stack):
            stack_history.others_with_values = sorted(record.id for record in view.all(StackValues))
        stack_history.commits = commits.list_by_service(view, stack)
        if specs:
            stack_history.present, stack_history.promoted = (
                history.present_specs(view, stack),
                history.promoted_specs(view, stack),
            )
        now = self._store.clock.now_ns()
        if (lock := locks.find_client_lock(view, stack, now)) is not None:
            stack_history.lock = LockView(
                holder=lock.holder, since=rfc3339nano(lock.since), expires_at=rfc3339nano(lock.expires_at)
            )
        before: list[ServiceSpec] = []
        unpromoted = history.unpromoted_by_revision(view, stack)
        revisions, services = history.revisions_of_stack(view, stack), history.services_of(view, stack)
        for revision in revisions:
            # A deployment that no longer holds the lock will never report its result.
            left = revision.result is Result.RUNNING and (lock is None or lock.revision != revision.number)
            not_deployed = revision.failure.not_deployed if revision.failure is not None else []
            stack_history.revisions.append(
                RevisionView(
                    number=revision.number,
                    time=rfc3339nano(revision.time),
                    user=revision.user,
                    commit=revision.commit,
                    rollback_to=revision.rollback_to,
                    result=Result.INTERRUPTED if left else revision.result,
                    changed=[
                        name
                        for name in history.changed_service_names(before, revision.services)
                        if name not in not_deployed
                    ],
                    unpromoted=unpromoted[revision.number],
                    taken_hosts=history.taken_hosts(view, services, revision) if specs else [],
                    services=revision.services if specs else [],
                    planned=revision.planned,
                    worked=revision.worked,
                    statuses=revision.statuses,
                    http_ports=revision.http_ports,
                    addresses=revision.addresses,
                    failure=revision.failure,
                    origin=revision.origin,
                    other_commits=revision.other_commits,
                    failed_canaries=history.list_failed_canaries(view, revision, is_last=revision is revisions[-1]),
                    judged_by_leader=revision.judged_by_leader,
                    awaits_leader=left and revision is revisions[-1] and takeover.awaits_verdict(revision, now),
                    check_failed=left and revision.pending is not None and bool(revision.pending.error),
                )
            )
            if specs:
                stack_history.builds |= revision.builds
            if specs and left and revision is revisions[-1] and (pending := revision.pending) is not None:
                # A canary that was waiting does not return.
                earlier = {spec.name: spec for spec in (*pending.before, *pending.promoted)}
                stack_history.before_interruption = list(earlier.values())
            if revision.warnings is not None:
                stack_history.warnings = revision.warnings
            # A file that an earlier client has deployed may have had other variables than the last record says.
            if revision.variables is not None or revision.warnings is not None:
                stack_history.variables = revision.variables
            # Changes are shown against the last good revision.
            if revision.result.is_good:
                before = revision.services
        return stack_history


def _check_text(field: str, text: str) -> str:
    if len(text) > TEXT_MAX or not text.isprintable():
        raise InvalidArgument(f"{field}: must be at most {TEXT_MAX} printable characters")
    return text
