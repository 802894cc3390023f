"""Deployments whose client has gone, so that no command has told anybody their result. Pure."""

from collections.abc import Iterator, Sequence

from api.rules.labels import httplabels
from api.rules.specs.versiondigest import version_digest
from api.rules.wording.descriptions import hide_quotation
from api.types.labels import STACK_LABEL
from api.types.objects import Service, SwarmNetwork
from api.types.overview import Problem
from api.types.stacks import Result, StackRevision
from manager.spec.checks import swarm_problem
from manager.stacks import history, locks, takeover
from manager.store.view import View


def deployment_problems(view: View, now: int) -> Iterator[Problem]:
    """Each lasts until the stack's next deployment or rollback."""
    for stack in sorted({revision.stack for revision in view.all(StackRevision) if _may_be_reported(revision)}):
        *earlier, last = history.revisions_of_stack(view, stack)
        lock = locks.find_live_lock(view, stack, now)
        is_under_way = last.result is Result.RUNNING and lock is not None and lock.revision == last.number
        if not _may_be_reported(last) or not _has_stack(view, stack):
            continue
        # The leader keeps trying, and the fault must not end and return with each attempt.
        if last.result is Result.RUNNING and (lock is None or lock.is_leaders):
            yield from _report_missing_check(last, now)
        if is_under_way:
            continue
        if last.result is not Result.RUNNING:
            yield _describe_failure(last)
        else:
            yield from (
                list(_check_removals(view, last, earlier))
                or list(_check_abandonment(view, last))
                or _check_completeness(last)
            )


def _may_be_reported(revision: StackRevision) -> bool:
    return revision.result is Result.RUNNING or (revision.judged_by_leader and revision.result is not Result.SUCCEEDED)


def _describe_failure(last: StackRevision) -> Problem:
    """Only Shoal's own words go into an alert, because a stack's certificate may have recorded the reason."""
    restored = ", and has restored the stack" if last.result is Result.REVERTED else ""
    why = f"its client had gone, so the leader has checked revision {last.number}{restored}"
    if last.failure is not None and last.failure.public_reason[1:]:
        why += f". {hide_quotation(last.failure.public_reason[1])}"
    hint = f"read the reason with shoal history {last.stack} {last.number}, and deploy a fix"
    if last.result is not Result.REVERTED:
        hint += f", or run shoal rollback {last.stack}"
    return swarm_problem("deployment-failed", f"The deployment of {last.stack} has failed", why, hint, part=last.stack)


def _report_missing_check(last: StackRevision, now: int) -> Iterator[Problem]:
    """A broken version may be live, and its user expects the leader to roll it back."""
    if last.pending is None or last.judged_by_leader:
        return
    if last.pending.error:
        why = f"the leader could not run the check of revision {last.number}: {last.pending.error}"
    elif not takeover.awaits_verdict(last, now):
        why = f"the leader could not check revision {last.number} in time"
    else:
        return
    what = f"The interrupted deployment of {last.stack} is not checked"
    hint = f"check the site, and deploy again or run shoal rollback {last.stack}"
    yield swarm_problem("deployment-unchecked", what, why, hint, part=last.stack)


def _check_abandonment(view: View, last: StackRevision) -> Iterator[Problem]:
    """Whoever cancels a deployment knows what it leaves. After a crash, nobody may."""
    if not last.is_unreleased or last.pending is not None:
        return
    if last.judged_by_leader:
        unsent = set(last.failure.not_deployed if last.failure is not None else ()) & set(last.planned)
    else:  # a rollback, or a deployment with --detach
        planned = {spec.name: version_digest(spec) for spec in last.services}
        present = {spec.name: version_digest(spec) for spec in history.present_specs(view, last.stack)}
        unsent = {name for name in last.planned if planned.get(name) != present.get(name)}
    if not unsent or unsent == set(last.planned):
        return
    why = f"its client was lost, and revision {last.number} has not deployed {', '.join(sorted(unsent))}"
    hint = f"deploy again, or run shoal rollback {last.stack}"
    if last.rollback_to:
        hint = f"run shoal rollback {last.stack} {last.rollback_to} again"
    what = f"The {'rollback' if last.rollback_to else 'deployment'} of {last.stack} is half done"
    yield swarm_problem("deployment-abandoned", what, why, hint, part=last.stack)


def _check_completeness(last: StackRevision) -> Iterator[Problem]:
    if last.judged_by_leader and last.failure is not None and last.failure.not_deployed:
        names = sorted(set(last.failure.not_deployed) & set(last.planned))
        why = f"revision {last.number} has not deployed {', '.join(names) or 'all of its changes'}"
    elif last.judged_by_leader:
        why = f"revision {last.number} was not checked, because another command has changed the stack"
    else:
        return
    hint = f"deploy again, or run shoal rollback {last.stack}"
    what = f"The deployment of {last.stack} is incomplete"
    yield swarm_problem("deployment-incomplete", what, why, hint, part=last.stack)


def _has_stack(view: View, stack: str) -> bool:
    """The deployment may have removed the only service. The removal of a stack also removes its networks."""
    has_network = any(network.spec.labels.get(STACK_LABEL) == stack for network in view.all(SwarmNetwork))
    return has_network or bool(history.services_of(view, stack))


def _check_removals(view: View, last: StackRevision, earlier: Sequence[StackRevision]) -> Iterator[Problem]:
    """No other check sees a service that was removed for a successor, because it no longer exists."""
    present = {service.spec.name for service in view.all(Service)}
    planned = {spec.name for spec in last.services}
    last_good = max((revision.number for revision in earlier if revision.result.is_good), default=0)
    before = {spec.name: spec for revision in earlier if revision.number >= last_good for spec in revision.services}
    removed, missing = sorted(before.keys() - planned - present), sorted(planned - present)
    if not removed or not missing:
        return
    why = f"it has removed {', '.join(removed)}, and has not created {', '.join(missing)}"
    hosts = {host for name in removed for route in httplabels.routes(before[name].labels) for host in route.hosts}
    if hosts:
        why += f". That affects {', '.join(sorted(hosts))}"
    hint = f"deploy again, or run shoal rollback {last.stack}"
    yield swarm_problem("deployment", f"The deployment of {last.stack} was interrupted", why, hint, part=last.stack)
